//! Builders for the document and its operations.

use dml_compute::table::ReadOptions;
use dml_net_protocol::view::{Annotated, Page, RetainedResource};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::content::{Content, JSON, strings, text};

/// Builder for the paths of the document and the schemas that they refer to.
pub(super) struct DocumentBuilder {
    pub(super) schemas: SchemaGenerator,
    pub(super) paths: Map<String, Value>,
}

impl DocumentBuilder {
    /// Returns a JSON body with the schema of `T`.
    pub(super) fn json_body<T: JsonSchema>(&mut self) -> Content {
        (JSON, self.schemas.subschema_for::<T>().to_value())
    }

    pub(super) fn list<T: JsonSchema>(&mut self, path: &'static str, resources: &str) {
        let page = self.json_body::<Page<T>>();
        self.operation("get", path, &format!("Lists {resources}, newest first"))
            .paging()
            .query(
                "search",
                json!({ "type": "string" }),
                "Return only items whose name contains this string, ignoring case.",
            )
            .response("200", "One page of results.", [page]);
    }

    /// Like [`Self::list`], for resources that can have a description and tags.
    pub(super) fn annotated_list<T: JsonSchema>(&mut self, path: &'static str, resources: &str) {
        self.list::<Annotated<T>>(path, resources);
    }

    pub(super) fn show<T: JsonSchema>(&mut self, path: &'static str, resource: &str) {
        let view = self.json_body::<T>();
        self.operation("get", path, &format!("Shows {resource}")).response("200", "The resource.", [view]);
    }

    pub(super) fn events(&mut self, path: &'static str, event: &str) {
        self.operation("get", path, &format!("Streams the events of a {event}"))
            .header("Last-Event-ID", "ID of the last event received. An unchanged state is not sent again.")
            .other_response("204", "The resource has ended, and the client already has its final state.")
            .response(
                "200",
                &format!("Server-sent events: one `{event}` event for each change."),
                [("text/event-stream", text())],
            );
    }

    pub(super) fn delete(&mut self, path: &'static str, resource: &str) {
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

    pub(super) fn operation(
        &mut self,
        method: &'static str,
        path: &'static str,
        summary: &str,
    ) -> OperationBuilder<'_> {
        let path_item = self.paths.entry(path).or_insert_with(|| json!({}));
        let mut parameters = Vec::new();
        if path.contains("{id}") {
            let description = if path.starts_with("/v1/models/") {
                "An ID, an ID prefix of at least eight hex digits, a name, or a registered model as \
                 `[OWNER:]NAME@VERSION`, `NAME@ALIAS` or `NAME@latest`."
            } else if path.starts_with("/v1/tasks/") {
                "The task's ID."
            } else {
                "An ID, an ID prefix of at least eight hex digits, or a name."
            };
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
pub(super) struct OperationBuilder<'a>(&'a mut Value);

impl OperationBuilder<'_> {
    pub(super) fn description(self, text: &str) -> Self {
        self.0["description"] = text.into();
        self
    }

    pub(super) fn query(self, name: &str, schema: Value, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            parameters.push(parameter("query", name, schema, description));
        }
        self
    }

    /// Describes a path parameter other than `{id}`.
    pub(super) fn path(self, name: &str, schema: Value, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            parameters.push(parameter("path", name, schema, description));
        }
        self
    }

    pub(super) fn required_query(self, name: &str, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            let mut required = parameter("query", name, text(), description);
            required["required"] = true.into();
            parameters.push(required);
        }
        self
    }

    /// Adds a query parameter for each reading option.
    pub(super) fn read_options(self) -> Self {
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

    pub(super) fn escape_option(self) -> Self {
        self.query(
            "escape",
            json!({ "type": "string", "enum": ["none", "formulas"] }),
            "`formulas` puts an apostrophe before each string that a spreadsheet would evaluate.",
        )
    }

    /// Describes the parameters of an online prediction that request explanations or set a threshold.
    pub(super) fn output_options(self) -> Self {
        self.query(
            "explain",
            json!({ "type": "boolean" }),
            "Adds each feature's contribution to each row. A request is then limited to 10,000 rows and a million \
             contributions, and to fewer rows for a large model.",
        )
        .query(
            "threshold",
            json!({ "type": "number", "minimum": 0, "maximum": 1 }),
            "Predicts the positive class of a binary classifier if its probability is at least this.",
        )
        .query("positive", text(), "The class that `threshold` applies to; the model's positive class by default.")
    }

    pub(super) fn header(self, name: &str, description: &str) -> Self {
        if let Some(parameters) = self.0["parameters"].as_array_mut() {
            parameters.push(parameter("header", name, text(), description));
        }
        self
    }

    /// Adds the `Idempotency-Key` header.
    pub(super) fn idempotency_key(self) -> Self {
        self.header(
            "Idempotency-Key",
            "A unique key for each resource to create. Reusing it with a different request is rejected.",
        )
    }

    /// Adds the headers and responses for range requests and conditional requests.
    pub(super) fn supports_ranges(self) -> Self {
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
    pub(super) fn other_response(self, status: &str, description: &str) -> Self {
        self.0["responses"][status] = json!({ "description": description, "headers": common_headers() });
        self
    }

    /// Adds an error response.
    pub(super) fn error_response(self, status: &str) -> Self {
        self.0["responses"][status] = json!({ "$ref": "#/components/responses/Problem" });
        self
    }

    /// Replaces the description of all errors.
    pub(super) fn default_response(self, description: &str, body: Content) -> Self {
        self.0["responses"]["default"] =
            json!({ "description": description, "headers": common_headers(), "content": content([body]) });
        self
    }

    /// Marks the request body as optional.
    pub(super) fn optional_body(self) -> Self {
        self.0["requestBody"]["required"] = false.into();
        self
    }

    /// Adds a header to the 200 response.
    pub(super) fn response_header(self, name: &str, description: &str) -> Self {
        self.status_header("200", name, description)
    }

    pub(super) fn status_header(self, status: &str, name: &str, description: &str) -> Self {
        let header = json!({ "description": description, "schema": text() });
        self.0["responses"][status]["headers"][name] = header;
        self
    }

    /// Adds the `DML-Model` header to a response.
    pub(super) fn model_header(self, status: &str) -> Self {
        let description = "The registered version that predicts, as `[OWNER:]NAME@NUMBER` with the owner and the name \
                           percent-encoded. Set only if the request named a registered model.";
        self.status_header(status, "DML-Model", description)
    }

    /// Adds the `DML-Warnings` header to the 200 response.
    pub(super) fn warnings_header(self) -> Self {
        let description = "The warnings that a JSON response has in `notes`. Set only for other formats.";
        self.response_header("DML-Warnings", description)
    }

    /// Adds the parameters and the `Link` header of a paged list.
    pub(super) fn paging(self) -> Self {
        let limit = json!({ "type": "integer", "minimum": 1, "maximum": 1000 });
        let link = "The next page, if there is one (RFC 8288): `<?limit=…&cursor=…>; rel=\"next\"`.";
        self.query("limit", limit, "Maximum number of items; 50 by default.")
            .query("cursor", text(), "`next_cursor` from the previous page.")
            .response_header("Link", link)
    }

    /// Adds the parameters that select names in the ledger.
    pub(super) fn name_filter(self) -> Self {
        let all_owners = "Include, for an administrator, the names that other owners have not shared.";
        self.query("prefix", text(), "The start of the names. `OWNER:PREFIX` selects one owner's names.")
            .query("all_owners", json!({ "type": "boolean" }), all_owners)
    }

    /// Adds the parameter that lets a read of the ledger succeed without a quorum.
    pub(super) fn stale_option(self) -> Self {
        let description =
            "Read from any db node. This works without a majority, but the result may be out of date.";
        self.query("stale", json!({ "type": "boolean" }), description)
    }

    pub(super) fn request_body(self, bodies: impl IntoIterator<Item = Content>) -> Self {
        self.0["requestBody"] = json!({ "required": true, "content": content(bodies) });
        self
    }

    pub(super) fn optional_request_body(self, bodies: impl IntoIterator<Item = Content>) -> Self {
        self.0["requestBody"] = json!({ "required": false, "content": content(bodies) });
        self
    }

    pub(super) fn response(self, status: &str, description: &str, bodies: impl IntoIterator<Item = Content>) {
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
pub(super) fn common_headers() -> Value {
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
