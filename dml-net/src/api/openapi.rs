//! The OpenAPI 3.1 description of the REST API (OpenAPI Initiative 2021). Schemas are generated from the
//! server's request and response types.

use std::sync::LazyLock;

use dml_compute::{
    Algorithm,
    metrics::Report,
    table::{OutputFormat, ReadOptions},
};
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::upload::INPUT_MEDIA_TYPES;
use crate::{
    protocol::{
        json::Json,
        problem::Problem,
        view::{
            Created, DatasetView, EnsemblePredictions, EnsembleView, ModelView, NewEvaluation, NewFit,
            NewPrediction, NewRevocation, NewStudy, NewToken, NewTraining, NodeDetails, NoteList, Page,
            PredictedRows, PredictionView, RetainedResource, RevocationView, RoutingDetails, RowsToPredict,
            RowsView, StudyView, TokenView, TrainingView, TrialsView, WithNotes, WithRequirements,
        },
    },
    telemetry::{
        log_search::{LogQuery, LogResults},
        logs::LogLine,
    },
};

pub(super) async fn document() -> Json<&'static Value> {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(build);
    Json(&DOCUMENT)
}

const CSV: &str = "text/csv";
const FILE: &str = "application/octet-stream";
const JSON: &str = "application/json";

const KEEP: &str = "An input column to copy in front of the predictions. Repeatable.";
const WARNINGS: &str = "The warnings that a JSON response has in `notes`. Set only for other formats.";

fn build() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut api = DocumentBuilder { schemas: settings.into_generator(), paths: Map::new() };
    api.datasets();
    api.trainings();
    api.studies();
    api.models();
    api.ensembles();
    api.predictions();
    api.tokens();
    api.cluster();
    let problem = api.schemas.subschema_for::<Problem>();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "DML",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Every worker serves this API. A name works wherever an ID does. Resources are \
                            content-addressed, so a repeated request does its work only once.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "paths": api.paths,
        // The empty requirement is for clusters without certificates, which need no token.
        "security": [{ "token": [] }, {}],
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": api.schemas.take_definitions(true),
            "headers": { "RequestId": {
                "description": "The request's trace ID, for searching the logs.",
                "schema": text(),
            } },
            "responses": { "Problem": {
                "description": "Problem details (RFC 9457): the error, its location and how to fix it.",
                "headers": common_headers(),
                "content": { "application/problem+json": { "schema": problem } },
            } },
        },
    })
}

struct DocumentBuilder {
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
}

/// A request or response body: its media type and schema.
type Content = (&'static str, Value);

impl DocumentBuilder {
    fn datasets(&mut self) {
        let created = self.json_body::<WithNotes<DatasetView>>();
        self.operation("post", "/v1/datasets", "Uploads a table")
            .description(
                "The body is streamed. Its format is detected from the content, and column types are inferred from \
                 the whole table. `Content-Encoding` may be gzip or zstd. In a form, reading options are fields \
                 named `read.OPTION` that precede the file.",
            )
            .query("name", json!({ "type": "string", "maxLength": 200 }), "Name of the dataset.")
            .query("model", text(), "A model that will predict the rows. Its features are read as in training.")
            .read_options()
            .idempotency_key()
            .request_body(input_formats().chain([(JSON, row_array()), ("multipart/form-data", upload_form())]))
            .response("201", "The dataset.", [created]);
        self.list::<DatasetView>("/v1/datasets", "datasets");
        self.show::<WithNotes<DatasetView>>(
            "/v1/datasets/{id}",
            "a dataset: its columns with types, missing-value counts and statistics, and notes on how it was read",
        );
        self.delete(
            "/v1/datasets/{id}",
            "a dataset, unless an unfinished training, study or prediction uses it",
        );
        let rows = self.json_body::<RowsView>();
        self.operation("get", "/v1/datasets/{id}/rows", "Shows a range of rows")
            .query("offset", json!({ "type": "integer", "minimum": 0 }), "Index of the first row, from 0.")
            .query(
                "limit",
                json!({ "type": "integer", "minimum": 0, "maximum": 10_000 }),
                "Maximum number of rows; 20 by default.",
            )
            .response("200", "The rows, one object per row.", [rows]);
        self.operation("get", "/v1/datasets/{id}/content", "Downloads the table")
            .escape_option()
            .supports_ranges()
            .response("200", "The whole table.", download_formats());
        let notes = self.json_body::<NoteList>();
        self.operation("put", "/v1/datasets/{id}/notes", "Replaces the notes of a dataset")
            .description("Restoring a snapshot uses this. The notes may take up to 32 KiB.")
            .request_body([notes.clone()])
            .response("200", "The notes.", [notes]);
    }

    fn trainings(&mut self) {
        let new = self.json_body::<WithRequirements<NewTraining>>();
        let created = self.json_body::<WithNotes<Created<TrainingView>>>();
        let view = self.json_body::<TrainingView>();
        self.operation("post", "/v1/trainings", "Trains models")
            .description(
                "Identical requests create one training. Without `models`, all default algorithms \
                          for the task are trained.",
            )
            .idempotency_key()
            .request_body([new])
            .response("202", "The training, which runs in the background.", [created]);
        self.list::<TrainingView>("/v1/trainings", "trainings");
        self.operation("get", "/v1/trainings/{id}", "Shows a training")
            .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
            .response("200", "The training, with its models ordered best first.", [view.clone()]);
        self.delete("/v1/trainings/{id}", "a training and its models");
        self.events("/v1/trainings/{id}/events", "training");
        self.operation("post", "/v1/trainings/{id}/cancel", "Cancels a training's remaining work")
            .description("Creating it again resumes it.")
            .response("200", "The training.", [view]);
    }

    fn studies(&mut self) {
        let new = self.json_body::<WithRequirements<NewStudy>>();
        let created = self.json_body::<WithNotes<Created<StudyView>>>();
        let view = self.json_body::<StudyView>();
        self.operation("post", "/v1/studies", "Starts a hyperparameter search")
            .description(
                "Identical requests create one study, which runs the same trials on any number of workers. \
                 The best trials are fitted and stored as a training with the study's name.",
            )
            .idempotency_key()
            .request_body([new])
            .response("202", "The study, which runs in the background.", [created]);
        self.list::<StudyView>("/v1/studies", "studies");
        self.operation("get", "/v1/studies/{id}", "Shows a study")
            .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
            .response("200", "The study with its best trials so far.", [view.clone()]);
        self.delete("/v1/studies/{id}", "a study, but not the training of its best models");
        self.events("/v1/studies/{id}/events", "study");
        let trials = self.json_body::<TrialsView>();
        self.operation("get", "/v1/studies/{id}/trials", "Shows all trials of a study").response(
            "200",
            "The trials so far, best first.",
            [trials, (CSV, text())],
        );
        self.operation("post", "/v1/studies/{id}/cancel", "Cancels a study's remaining work")
            .description("Creating it again resumes it.")
            .response("200", "The study.", [view]);
    }

    fn models(&mut self) {
        // Algorithms are only ever serialized, so their schema describes the serialized form.
        let algorithms = self.json_body::<Page<Algorithm>>();
        self.operation("get", "/v1/kinds", "Lists the algorithms and their hyperparameters").response(
            "200",
            "The algorithms.",
            [algorithms],
        );
        self.list::<ModelView>("/v1/models", "models");
        self.show::<ModelView>("/v1/models/{id}", "a model; a training's name selects its best model");
        self.operation("get", "/v1/models/{id}/download", "Downloads a model with its preprocessing")
            .query(
                "format",
                json!({ "type": "string", "enum": ["native", "onnx", "json"] }),
                "File format; `native` by default.",
            )
            .supports_ranges()
            .response("200", "The file.", [(FILE, binary()), (JSON, json!({ "type": "object" }))]);
        let new = self.json_body::<NewEvaluation>();
        let report = self.json_body::<Report>();
        self.operation(
            "post",
            "/v1/models/{id}/evaluate",
            "Evaluates a model on a dataset that contains its target",
        )
        .description("All rows are used, so choose a dataset that the model was not trained on.")
        .request_body([new])
        .response("200", "The evaluation report.", [report]);
        let notes = self.json_body::<NoteList>();
        self.operation(
            "get",
            "/v1/models/{id}/check",
            "Counts the categories of a dataset that a model has not seen",
        )
        .required_query("dataset", "The ID or name of the dataset.")
        .response("200", "One note for each affected column.", [notes]);
        let rows = self.json_body::<RowsToPredict>();
        let predicted = self.json_body::<WithNotes<PredictedRows>>();
        self.operation("post", "/v1/models/{id}/predict", "Predicts rows synchronously")
            .description(
                "The body may be up to 32 MiB. Columns that the model does not use are not parsed. In JSON, an absent \
                 key is a missing value. `Accept` selects the response format.",
            )
            .read_options()
            .escape_option()
            .request_body(input_formats().chain([rows]))
            .response_header("DML-Warnings", WARNINGS)
            .response(
                "200",
                "One prediction per row. A classifier also returns the probability of each class.",
                table_formats().chain([predicted]),
            );
    }

    fn ensembles(&mut self) {
        let name_schema = json!({ "type": "string" });
        let name = "Name of the ensemble; `ml-distributed` by default.";
        let degraded = "Members used and total members, such as `3/5`. Set only if members are missing.";
        let new = self.json_body::<NewFit>();
        let view = self.json_body::<EnsembleView>();
        self.operation("post", "/v1/ml-distributed/fit", "Fits an ensemble and waits for it")
            .description(
                "Identical requests create one training. Without a body, five models are trained on the \
                 built-in house price dataset.",
            )
            .query(
                "wait",
                wait(),
                "Respond after this duration with the members fitted so far; `300s` by default.",
            )
            .idempotency_key()
            .request_body([new])
            .optional_body()
            .response_header("DML-Degraded", degraded)
            .response("200", "The ensemble, its quality and any errors.", [view.clone()]);
        self.operation("post", "/v1/ml-distributed/evaluate", "Evaluates an ensemble")
            .description(
                "The available members are evaluated together on rows that none of them was trained on.",
            )
            .query("name", name_schema.clone(), name)
            .response_header("DML-Degraded", degraded)
            .response("200", "The ensemble, its quality and any errors.", [view]);
        let rows = self.json_body::<RowsToPredict>();
        let predicted = self.json_body::<WithNotes<EnsemblePredictions>>();
        let dataset = "A dataset to predict in full instead of the rows in the body. The response is CSV by \
                       default, and all rows use the same members.";
        self.operation("post", "/v1/ml-distributed/predict", "Predicts rows with an ensemble")
            .query("dataset", json!({ "type": "string" }), dataset)
            .description(
                "A JSON body may also be a single row, `{COLUMN: VALUE, …}`, or an array of rows. \
                          The body may be up to 32 MiB. `Accept` selects the response format; table formats \
                          contain only the predictions.",
            )
            .query("name", name_schema, name)
            .read_options()
            .escape_option()
            .request_body(input_formats().chain([rows]))
            .response_header("DML-Warnings", WARNINGS)
            .response_header("DML-Degraded", degraded)
            .response(
                "200",
                "The predictions, the members used, their combined quality and any errors.",
                table_formats().chain([predicted]),
            );
    }

    fn predictions(&mut self) {
        let new = self.json_body::<WithRequirements<NewPrediction>>();
        let created = self.json_body::<Created<PredictionView>>();
        let view = self.json_body::<PredictionView>();
        self.operation("post", "/v1/predictions", "Predicts a whole dataset")
            .idempotency_key()
            .request_body([new])
            .response("202", "The prediction, which runs in the background.", [created]);
        self.list::<PredictionView>("/v1/predictions", "predictions");
        self.operation("get", "/v1/predictions/{id}", "Shows a prediction")
            .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
            .response("200", "The prediction.", [view]);
        self.events("/v1/predictions/{id}/events", "prediction");
        self.delete("/v1/predictions/{id}", "a prediction");
        self.operation("get", "/v1/predictions/{id}/results", "Downloads the results of a prediction")
            .description(
                "Results are readable from the first batch on. The `dml-complete` header reports \
                          whether they are complete.",
            )
            .query("keep", strings(), KEEP)
            .escape_option()
            .supports_ranges()
            .response("200", "The rows predicted so far.", download_formats());
        let notes = self.json_body::<NoteList>();
        self.operation(
            "get",
            "/v1/predictions/{id}/notes",
            "Counts the categories that a prediction's model has not seen",
        )
        .response("200", "One note for each affected column.", [notes]);
    }

    fn tokens(&mut self) {
        let new = self.json_body::<NewToken>();
        let created = self.json_body::<TokenView>();
        self.operation("post", "/v1/tokens", "Creates an access token")
            .idempotency_key()
            .request_body([new])
            .response("201", "The token and its secret, which is shown only once.", [created]);
        self.list::<TokenView>("/v1/tokens", "tokens");
        self.operation("delete", "/v1/tokens/{id}", "Deletes a token, which revokes it").response(
            "204",
            "The resource was deleted.",
            [],
        );
        let new = self.json_body::<NewRevocation>();
        let created = self.json_body::<NewRevocation>();
        self.operation(
            "post",
            "/v1/revocations",
            "Permanently revokes the certificate of a node or an administrator",
        )
        .request_body([new])
        .response(
            "201",
            "The revocation. Each node rejects the certificate once it learns of the revocation.",
            [created],
        );
        self.list::<RevocationView>("/v1/revocations", "revoked certificates");
    }

    fn cluster(&mut self) {
        let nodes = self.json_body::<Page<NodeDetails>>();
        self.operation("get", "/v1/nodes", "Lists all known nodes, including those that failed or left")
            .response("200", "The nodes.", [nodes]);
        self.show::<RoutingDetails>("/v1/routing/{id}", "a resource's replicas, owner and leases");
        let lines = self.json_body::<Page<LogLine>>();
        self.operation("get", "/v1/logs", "Lists this worker's recent log entries, newest first")
            .description(
                "Requires an administrator if the cluster uses authentication. Entries are lost \
                          when the worker restarts.",
            )
            .query(
                "level",
                json!({ "type": "string", "enum": ["error", "warn", "info", "debug"] }),
                "Minimum severity; `info` by default.",
            )
            .query(
                "limit",
                json!({ "type": "integer", "minimum": 1, "maximum": 2000 }),
                "Maximum number of entries; 200 by default.",
            )
            .response("200", "The log entries.", [lines]);
        let query = self.json_body::<LogQuery>();
        let results = self.json_body::<LogResults>();
        self.operation("post", "/v1/logs/search", "Searches the logs of all nodes")
            .description(
                "Requires an administrator if the cluster uses authentication. To follow the logs, repeat the \
                 request with the `cursor` of the previous response.",
            )
            .request_body([query])
            .response("200", "The matching lines, and the outcome on each node.", [results]);
        for (path, description) in [
            ("/healthz", "Checks that the worker is alive"),
            ("/readyz", "Checks that the worker can reach a db node and is not shutting down"),
            ("/metrics", "Shows metrics in the Prometheus format"),
        ] {
            self.operation("get", path, description).response("200", "Success.", [("text/plain", text())]);
        }
    }

    /// Returns a JSON body with the schema of `T`.
    fn json_body<T: JsonSchema>(&mut self) -> Content {
        (JSON, self.schemas.subschema_for::<T>().to_value())
    }

    fn list<T: JsonSchema>(&mut self, path: &'static str, resources: &str) {
        let page = self.json_body::<Page<T>>();
        self.operation("get", path, &format!("Lists {resources}, newest first"))
            .query(
                "limit",
                json!({ "type": "integer", "minimum": 1, "maximum": 1000 }),
                "Maximum number of items; 50 by default.",
            )
            .query("cursor", json!({ "type": "string" }), "`next_cursor` from the previous page.")
            .query(
                "search",
                json!({ "type": "string" }),
                "Return only items whose name contains this string, ignoring case.",
            )
            .link_header("The next page, if there is one (RFC 8288): `<?limit=…&cursor=…>; rel=\"next\"`.")
            .response("200", "One page of results.", [page]);
    }

    fn show<T: JsonSchema>(&mut self, path: &'static str, resource: &str) {
        let view = self.json_body::<T>();
        self.operation("get", path, &format!("Shows {resource}")).response("200", "The resource.", [view]);
    }

    fn events(&mut self, path: &'static str, event: &str) {
        self.operation("get", path, &format!("Streams the events of a {event}"))
            .header("Last-Event-ID", "ID of the last event received. An unchanged state is not sent again.")
            .other_response("204", "The resource has ended, and the client already has its final state.")
            .response(
                "200",
                &format!("Server-sent events: one `{event}` event for each change."),
                [("text/event-stream", text())],
            );
    }

    fn delete(&mut self, path: &'static str, resource: &str) {
        let retained = self.json_body::<RetainedResource>();
        self.operation("delete", path, &format!("Deletes {resource}"))
            .description(
                "If the resource has several names, deleting by name removes only that name, because the \
                 others may belong to other users.",
            )
            .query("name", json!({ "type": "string" }), "The name to delete, if the path contains the ID.")
            .other_response("204", "The resource was deleted.")
            .response("200", "Only the name was removed, because the resource has other names.", [retained]);
    }

    fn operation(&mut self, method: &'static str, path: &'static str, summary: &str) -> OperationBuilder<'_> {
        let path_item = self.paths.entry(path).or_insert_with(|| json!({}));
        let mut parameters = Vec::new();
        if path.contains("{id}") {
            let description = "An ID, an ID prefix of at least eight hex digits, or a name.";
            parameters.push(parameter("path", "id", json!({ "type": "string" }), description));
        }
        let name = |part: &str| part.trim_matches(['{', '}']).replace(|c: char| !c.is_alphanumeric(), "_");
        let id: Vec<String> = path.split('/').filter(|part| !matches!(*part, "" | "v1")).map(name).collect();
        path_item[method] = json!({
            "operationId": format!("{method}_{}", id.join("_")),
            "summary": summary,
            "parameters": parameters,
            "responses": { "default": { "$ref": "#/components/responses/Problem" } },
        });
        OperationBuilder(&mut path_item[method])
    }
}

/// Builder for one operation.
struct OperationBuilder<'a>(&'a mut Value);

impl OperationBuilder<'_> {
    fn description(self, text: &str) -> Self {
        self.0["description"] = text.into();
        self
    }

    fn query(self, name: &str, schema: Value, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            parameters.push(parameter("query", name, schema, description));
        }
        self
    }

    fn required_query(self, name: &str, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            let mut required = parameter("query", name, text(), description);
            required["required"] = true.into();
            parameters.push(required);
        }
        self
    }

    /// Adds a query parameter for each reading option.
    fn read_options(self) -> Self {
        ReadOptions::NAMES.into_iter().fold(self, |operation, (name, description)| {
            let schema = match name {
                "type" | "missing" | "keep" => strings(),
                "header" => json!({ "type": "boolean" }),
                "skip_rows" | "skip_footer" => json!({ "type": "integer", "minimum": 0 }),
                _ => text(),
            };
            operation.query(name, schema, description)
        })
    }

    fn escape_option(self) -> Self {
        self.query(
            "escape",
            json!({ "type": "string", "enum": ["none", "formulas"] }),
            "`formulas` puts an apostrophe before each string that a spreadsheet would evaluate.",
        )
    }

    fn header(self, name: &str, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            parameters.push(parameter("header", name, text(), description));
        }
        self
    }

    /// Adds the `Idempotency-Key` header.
    fn idempotency_key(self) -> Self {
        self.header(
            "Idempotency-Key",
            "A unique key for each resource to create. Reusing it with a different request is rejected.",
        )
    }

    /// Adds the headers and responses for range requests and conditional requests.
    fn supports_ranges(self) -> Self {
        self.header("Range", "A single byte range, such as `bytes=1000-`.")
            .header(
                "If-Range",
                "The `ETag` of the client's partial download. If it does not match, the whole body is \
                 returned.",
            )
            .header("If-None-Match", "The `ETag` of the client's cached copy.")
            .other_response("206", "The requested byte range.")
            .other_response("304", "The client's cached copy is current.")
            .error_response("416")
    }

    /// Adds a response without a described body.
    fn other_response(self, status: &str, description: &str) -> Self {
        self.0["responses"][status] = json!({ "description": description, "headers": common_headers() });
        self
    }

    /// Adds an error response.
    fn error_response(self, status: &str) -> Self {
        self.0["responses"][status] = json!({ "$ref": "#/components/responses/Problem" });
        self
    }

    /// Marks the request body as optional.
    fn optional_body(self) -> Self {
        self.0["requestBody"]["required"] = false.into();
        self
    }

    /// Adds a header to the 200 response.
    fn response_header(self, name: &str, description: &str) -> Self {
        let header = json!({ "description": description, "schema": text() });
        self.0["responses"]["200"]["headers"][name] = header;
        self
    }

    /// Adds the `Link` header to the 200 response.
    fn link_header(self, description: &str) -> Self {
        self.response_header("Link", description)
    }

    fn request_body(self, bodies: impl IntoIterator<Item = Content>) -> Self {
        self.0["requestBody"] = json!({ "required": true, "content": content(bodies) });
        self
    }

    fn response(self, status: &str, description: &str, bodies: impl IntoIterator<Item = Content>) {
        self.0["responses"][status]["description"] = description.into();
        self.0["responses"][status]["headers"][REQUEST_ID] = common_headers()[REQUEST_ID].take();
        let content = content(bodies);
        if content != json!({}) {
            self.0["responses"][status]["content"] = content;
        }
    }
}

const REQUEST_ID: &str = "X-Request-Id";

/// Returns the headers that every response has.
fn common_headers() -> Value {
    json!({ REQUEST_ID: { "$ref": "#/components/headers/RequestId" } })
}

fn content(bodies: impl IntoIterator<Item = Content>) -> Value {
    bodies
        .into_iter()
        .map(|(media_type, schema)| (media_type.to_string(), json!({ "schema": schema })))
        .collect::<Map<_, _>>()
        .into()
}

fn parameter(location: &str, name: &str, schema: Value, description: &str) -> Value {
    json!({
        "in": location,
        "name": name,
        "required": location == "path",
        "schema": schema,
        "description": description,
    })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn binary() -> Value {
    json!({ "type": "string", "format": "binary" })
}

fn strings() -> Value {
    json!({ "type": "array", "items": text() })
}

fn row_array() -> Value {
    json!({ "type": "array", "items": { "type": "object" } })
}

/// Returns the formats of tables in responses, apart from JSON.
fn table_formats() -> impl Iterator<Item = Content> {
    OutputFormat::ALL.into_iter().filter(|format| *format != OutputFormat::Json).map(|format| {
        let is_binary = format == OutputFormat::Arrow || format.has_footer_index();
        (format.media_type(), if is_binary { binary() } else { text() })
    })
}

/// Returns the formats of tables in requests, apart from JSON.
fn input_formats() -> impl Iterator<Item = Content> {
    table_formats().chain(INPUT_MEDIA_TYPES.map(|media_type| (media_type, binary())))
}

/// Returns the download formats: the table formats and a JSON array.
fn download_formats() -> impl Iterator<Item = Content> {
    table_formats().chain([(JSON, row_array())])
}

fn upload_form() -> Value {
    json!({ "type": "object", "required": ["file"], "properties": { "file": binary() } })
}

fn wait() -> Value {
    json!({ "type": "string", "pattern": "^[0-9]{1,9}(ms|s)?$" })
}
