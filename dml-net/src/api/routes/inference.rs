//! The operations for online inference on deployments.

use dml_net_protocol::{
    inference::{InferRequest, InferResponse, InferenceError, ModelConfig, ModelMetadata, ServerMetadata},
    permission::Permission::{Online, Public},
    view::{Note, OnlinePredictions, RowsToPredict},
};
use serde_json::{Value, json};

use crate::api::{
    online::{
        kserve, mlflow,
        oip::{self, metadata},
        predict,
    },
    operations::{
        Operations,
        content::{CSV, Content, FILE, JSON, binary, input_formats, row_array, strings, table_formats, text},
    },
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

const ERROR: &str = "Problem details, with the message also in `error`.";
const JSON_LENGTH: &str = "The length in bytes of the JSON document, if binary tensors follow it.";

pub(super) fn declare(api: &mut Operations) {
    api.path_parameter("name", text(), "The deployment's name, or `OWNER:NAME`.");
    let number = json!({ "type": "integer", "minimum": 1 });
    api.path_parameter("version", number, "The number of the serving version or of the canary.");
    declare_predict(api);
    declare_mlflow(api);
    declare_open_inference(api);
    declare_kserve(api);
}

fn declare_predict(api: &mut Operations) {
    let (_, rows) = api.json_body::<RowsToPredict>();
    let images = json!({ "type": "object", "required": ["images"], "properties": { "images": strings() } });
    let matrix = json!({ "type": "array", "items": { "type": "array" } });
    let by_position = json!({ "type": "object", "required": ["rows"], "properties": { "rows": matrix } });
    let json_bodies = (JSON, json!({ "anyOf": [rows, row_array(), by_position, matrix, images] }));
    let predicted = api.json_body::<OnlinePredictions>();
    let summary = "Predicts rows or images with a deployment";
    api.post("/v1/deployments/{name}/predict", Online, predict::with_deployment, summary)
        .description(
            "Takes the bodies and options of `POST /v1/models/{id}/predict`. An imported model also takes rows as \
             arrays. An image model takes one JPEG or PNG file, or base64 strings in `images`.",
        )
        .read_options()
        .max_failed_option()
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

fn declare_mlflow(api: &mut Operations) {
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
    let (_, note) = api.json_body::<Note>();
    let predictions = json!({
        "type": "object",
        "required": ["predictions"],
        "properties": {
            "predictions": { "type": ["array", "object"] },
            "classes": { "type": "array" },
            "prediction_ids": { "type": "array", "items": { "type": "string" } },
            "notes": { "type": "array", "items": note },
        },
    });
    api.post(
        "/v1/deployments/{name}/invocations",
        Online,
        mlflow::invoke,
        "Predicts with MLflow's scoring protocol",
    )
    .description(
        "A JSON body has exactly one of `dataframe_split`, `dataframe_records`, `instances` and `inputs`.",
    )
    .query("predict_method", method, "`predict_proba` returns class probabilities instead of labels.")
    .request_body([(JSON, invocation), (CSV, text()), ("application/vnd.apache.parquet", binary())])
    .model_header("200")
    .response("200", "One prediction per row, or each output tensor by name.", [(JSON, predictions)]);
    for path in ["/v1/deployments/{name}/ping", "/v1/deployments/{name}/health"] {
        api.get(path, Online, mlflow::ping, "Checks that a deployment is serving").response(
            "200",
            "It is serving.",
            [("text/plain", text())],
        );
    }
    api.get("/v1/deployments/{name}/version", Online, mlflow::version, "Returns the server's version")
        .response("200", "The version of DML.", [("text/plain", text())]);
}

fn flag(name: &str) -> Content {
    (JSON, json!({ "type": "object", "required": [name], "properties": { name: { "const": true } } }))
}

fn declare_open_inference(api: &mut Operations) {
    let error = api.json_body::<InferenceError>();
    let server = api.json_body::<ServerMetadata>();
    api.get("/v2", Online, metadata::server, "Describes the server in the Open Inference Protocol")
        .default_response(ERROR, error.clone())
        .response("200", "The server's name, version and extensions.", [server]);
    api.get("/v2/health/live", Public, metadata::live, "Checks that the worker is running")
        .default_response(ERROR, error.clone())
        .response("200", "It is running.", [flag("live")]);
    api.get("/v2/health/ready", Public, metadata::ready, "Checks that the worker accepts inference requests")
        .default_response(ERROR, error.clone())
        .description("Unlike `/readyz`, this does not depend on the db nodes.")
        .response("200", "It accepts them.", [flag("ready")]);
    for [metadata_path, ready_path, config_path, infer_path] in MODEL_PATHS {
        let metadata = api.json_body::<ModelMetadata>();
        api.get(metadata_path, Online, metadata::model, "Describes the inputs and outputs of a deployment")
            .default_response(ERROR, error.clone())
            .response("200", "The metadata.", [metadata]);
        api.get(ready_path, Online, metadata::model_ready, "Checks that a deployment is serving")
            .default_response(ERROR, error.clone())
            .response("200", "It is serving.", [flag("ready")]);
        let config = api.json_body::<ModelConfig>();
        api.get(
            config_path,
            Online,
            metadata::model_config,
            "Describes a deployment as a Triton model configuration",
        )
        .default_response(ERROR, error.clone())
        .response("200", "The configuration.", [config]);
        let request = api.json_body::<InferRequest<Value>>();
        let response = api.json_body::<InferResponse<Value>>();
        api.post(infer_path, Online, oip::infer, "Runs a deployment on tensors")
            .default_response(ERROR, error.clone())
            .description("The body may be up to 32 MiB, and may be compressed with gzip, zstd or deflate.")
            .header("Inference-Header-Content-Length", JSON_LENGTH)
            .request_body([request, (FILE, binary())])
            .model_header("200")
            .response_header("Inference-Header-Content-Length", JSON_LENGTH)
            .response("200", "The output tensors.", [response, (FILE, binary())]);
    }
}

fn declare_kserve(api: &mut Operations) {
    let error = api.json_body::<InferenceError>();
    let object = |name: &str, schema: Value| {
        (JSON, json!({ "type": "object", "required": [name], "properties": { name: schema } }))
    };
    api.get("/kserve/", Public, kserve::live, "Checks that the worker is running, for KServe V1")
        .default_response(ERROR, error.clone())
        .response("200", "It is running.", [object("status", text())]);
    api.get("/kserve/v1/models", Online, kserve::list, "Lists deployments, for KServe V1")
        .default_response(ERROR, error.clone())
        .response("200", "Their names.", [object("models", strings())]);
    api.get(
        "/kserve/v1/models/{name}",
        Online,
        kserve::ready,
        "Checks that a deployment is serving, for KServe V1",
    )
    .default_response(ERROR, error.clone())
    .response("200", "It is serving.", [flag("ready")]);
    for (parameter, path) in [("name", "/kserve/v1/models/{name}"), ("id", "/v1/models/{id}")] {
        api.path_parameter(parameter, text(), "The deployment's name, followed by `:predict`.");
        let method = json!({ "type": "string", "enum": ["predict", "predict_proba"] });
        let instances = json!({ "type": "object", "properties": { "instances": { "description": "Rows, as objects or arrays." } } });
        api.post(path, Online, kserve::predict, "Predicts with KServe V1, at `NAME:predict`")
            .default_response(ERROR, error.clone())
            .query("predict_method", method, "`predict_proba` returns class probabilities instead of labels.")
            .request_body([(JSON, instances)])
            .model_header("200")
            .response(
                "200",
                "One prediction per row.",
                [object("predictions", json!({ "type": ["array", "object"] }))],
            );
    }
}
