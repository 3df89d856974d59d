//! The operations for online inference on deployments.

use dml_net_protocol::{
    inference::{InferRequest, InferResponse, InferenceError, ModelConfig, ModelMetadata, ServerMetadata},
    view::{PredictedRows, RowsToPredict, WithModelVersion, WithNotes},
};
use serde_json::{Value, json};

use crate::api::operations::{
    Operation, Operations,
    content::{CSV, Content, FILE, JSON, binary, input_formats, row_array, strings, table_formats, text},
};

/// The paths of a model in the Open Inference Protocol: metadata, readiness, configuration and inference.
const MODEL_PATHS: [[&str; 4]; 2] = [
    ["/v2/models/{name}", "/v2/models/{name}/ready", "/v2/models/{name}/config", "/v2/models/{name}/infer"],
    [
        "/v2/models/{name}/versions/{version}",
        "/v2/models/{name}/versions/{version}/ready",
        "/v2/models/{name}/versions/{version}/config",
        "/v2/models/{name}/versions/{version}/infer",
    ],
];

const JSON_LENGTH: &str = "The length in bytes of the JSON document, if binary tensors follow it.";

pub(super) fn declare(api: &mut Operations) {
    describe_predict(api);
    describe_mlflow(api);
    describe_open_inference(api);
}

/// Starts an operation, with the path parameters that it has.
fn operation<'a>(
    api: &'a mut Operations,
    method: &'static str,
    path: &'static str,
    summary: &str,
) -> Operation<'a> {
    let error = api.json_body::<InferenceError>();
    let mut operation = api.operation(method, path, summary);
    if path.contains("{name}") {
        operation = operation.path("name", text(), "The deployment's name, or `OWNER:NAME`.");
    }
    if path.contains("{version}") {
        let number = json!({ "type": "integer", "minimum": 1 });
        operation = operation.path("version", number, "The number of the serving version or of the canary.");
    }
    if path.starts_with("/v2") {
        operation = operation.default_response("Problem details, with the message also in `error`.", error);
    }
    operation
}

fn describe_predict(api: &mut Operations) {
    let (_, rows) = api.json_body::<RowsToPredict>();
    let images = json!({ "type": "object", "required": ["images"], "properties": { "images": strings() } });
    let matrix = json!({ "type": "array", "items": { "type": "array" } });
    let by_position = json!({ "type": "object", "required": ["rows"], "properties": { "rows": matrix } });
    let json_bodies = (JSON, json!({ "anyOf": [rows, row_array(), by_position, matrix, images] }));
    let predicted = api.json_body::<WithNotes<WithModelVersion<PredictedRows>>>();
    operation(api, "post", "/v1/deployments/{name}/predict", "Predicts rows or images with a deployment")
        .description(
            "Takes the bodies and options of `POST /v1/models/{id}/predict`. An imported model also takes rows as \
             arrays. An image model takes one JPEG or PNG file, or base64 strings in `images`.",
        )
        .read_options()
        .escape_option()
        .output_options()
        .request_body(input_formats().chain([json_bodies, ("image/jpeg", binary()), ("image/png", binary())]))
        .warnings_header()
        .model_header("200")
        .response(
            "200",
            "One prediction per query. A classifier also returns the probability of each class.",
            table_formats().chain([predicted]),
        );
}

fn describe_mlflow(api: &mut Operations) {
    let method = json!({ "type": "string", "enum": ["predict", "predict_proba"] });
    let split = json!({
        "type": ["object", "null"],
        "required": ["data"],
        "properties": { "columns": { "type": ["array", "null"] }, "data": { "type": "array" } },
    });
    let invocation = json!({
        "type": "object",
        "properties": {
            "dataframe_split": split,
            "dataframe_records": { "type": ["array", "null"], "items": { "type": "object" } },
            "instances": { "description": "Rows, as objects or arrays." },
            "inputs": { "description": "An array, or an object with an array for each column or input." },
            "params": { "type": ["object", "null"], "description": "May set `predict_method`." },
        },
    });
    let predictions = json!({
        "type": "object",
        "required": ["predictions"],
        "properties": { "predictions": { "type": ["array", "object"] }, "classes": { "type": "array" } },
    });
    operation(api, "post", "/v1/deployments/{name}/invocations", "Predicts with MLflow's scoring protocol")
        .description("A JSON body has exactly one of `dataframe_split`, `dataframe_records`, `instances` and `inputs`.")
        .query("predict_method", method, "`predict_proba` returns class probabilities instead of labels.")
        .request_body([(JSON, invocation), (CSV, text()), ("application/vnd.apache.parquet", binary())])
        .model_header("200")
        .response("200", "One prediction per row, or each output tensor by name.", [(JSON, predictions)]);
    for (path, summary, response) in [
        ("/v1/deployments/{name}/ping", "Checks that a deployment is serving", "It is serving."),
        ("/v1/deployments/{name}/health", "Checks that a deployment is serving", "It is serving."),
        ("/v1/deployments/{name}/version", "Returns the server's version", "The version of DML."),
    ] {
        operation(api, "get", path, summary).response("200", response, [("text/plain", text())]);
    }
}

fn flag(name: &str) -> Content {
    (JSON, json!({ "type": "object", "required": [name], "properties": { name: { "const": true } } }))
}

fn describe_open_inference(api: &mut Operations) {
    let server = api.json_body::<ServerMetadata>();
    operation(api, "get", "/v2", "Describes the server in the Open Inference Protocol").response(
        "200",
        "The server's name, version and extensions.",
        [server],
    );
    operation(api, "get", "/v2/health/live", "Checks that the worker is running").response(
        "200",
        "It is running.",
        [flag("live")],
    );
    operation(api, "get", "/v2/health/ready", "Checks that the worker accepts inference requests")
        .description("Unlike `/readyz`, this does not depend on the db nodes.")
        .response("200", "It accepts them.", [flag("ready")]);
    for [metadata_path, ready_path, config_path, infer_path] in MODEL_PATHS {
        let metadata = api.json_body::<ModelMetadata>();
        operation(api, "get", metadata_path, "Describes the inputs and outputs of a deployment").response(
            "200",
            "The metadata.",
            [metadata],
        );
        operation(api, "get", ready_path, "Checks that a deployment is serving").response(
            "200",
            "It is serving.",
            [flag("ready")],
        );
        let config = api.json_body::<ModelConfig>();
        operation(api, "get", config_path, "Describes a deployment as a Triton model configuration")
            .response("200", "The configuration.", [config]);
        let request = api.json_body::<InferRequest<Value>>();
        let response = api.json_body::<InferResponse<Value>>();
        operation(api, "post", infer_path, "Runs a deployment on tensors")
            .description("The body may be up to 32 MiB, and may be compressed with gzip, zstd or deflate.")
            .header("Inference-Header-Content-Length", JSON_LENGTH)
            .request_body([request, (FILE, binary())])
            .model_header("200")
            .response_header("Inference-Header-Content-Length", JSON_LENGTH)
            .response("200", "The output tensors.", [response, (FILE, binary())]);
    }
}
