//! The operations on algorithms and models.

use dml_compute::{Algorithm, metrics::Report};
use dml_net_protocol::view::{
    ModelDetails, NewEvaluation, NoteList, Page, PredictedRows, RowsToPredict, WithModelVersion, WithNotes,
};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{FILE, JSON, binary, input_formats, table_formats},
};

pub(super) fn declare(api: &mut Operations) {
    // Algorithms are only ever serialized, so their schema describes the serialized form.
    let algorithms = api.json_body::<Page<Algorithm>>();
    api.operation("get", "/v1/kinds", "Lists the algorithms and their hyperparameters").response(
        "200",
        "The algorithms.",
        [algorithms],
    );
    api.annotated_list::<ModelDetails>("/v1/models", "models");
    api.show::<ModelDetails>("/v1/models/{id}", "a model; a training's name selects its best model");
    api.operation("get", "/v1/models/{id}/download", "Downloads a model with its preprocessing")
        .query(
            "format",
            json!({ "type": "string", "enum": ["native", "onnx", "json"] }),
            "File format; `native` by default.",
        )
        .supports_ranges()
        .response("200", "The file.", [(FILE, binary()), (JSON, json!({ "type": "object" }))]);
    let new = api.json_body::<NewEvaluation>();
    let report = api.json_body::<Report>();
    api.operation(
        "post",
        "/v1/models/{id}/evaluate",
        "Evaluates a model on a dataset that contains its target",
    )
    .description("All rows are used, so choose a dataset that the model was not trained on.")
    .request_body([new])
    .response("200", "The evaluation report.", [report]);
    let notes = api.json_body::<NoteList>();
    api.operation(
        "get",
        "/v1/models/{id}/check",
        "Counts the categories of a dataset that a model has not seen",
    )
    .required_query("dataset", "The ID or name of the dataset, or `file:NAME[@VERSION]`.")
    .response("200", "One note for each affected column.", [notes]);
    let rows = api.json_body::<RowsToPredict>();
    let predicted = api.json_body::<WithNotes<WithModelVersion<PredictedRows>>>();
    api.operation("post", "/v1/models/{id}/predict", "Predicts rows synchronously")
        .description(
            "The body may be up to 32 MiB. Columns that the model does not use are not parsed. In JSON, an absent \
             key is a missing value. `Accept` selects the response format.",
        )
        .read_options()
        .escape_option()
        .output_options()
        .request_body(input_formats().chain([rows]))
        .warnings_header()
.model_header("200")
        .response(
            "200",
            "One prediction per row. A classifier also returns the probability of each class.",
            table_formats().chain([predicted]),
        );
    describe_model_files(api);
}

fn describe_model_files(api: &mut Operations) {
    let form = json!({
        "type": "object",
        "required": ["model", "rows"],
        "properties": { "model": binary(), "rows": binary() },
    });
    let predicted = api.json_body::<WithNotes<WithModelVersion<PredictedRows>>>();
    api.operation("post", "/v1/model-files/predict", "Predicts rows with a model file")
        .description(
            "The form has a native model file in `model`, and a body of `POST /v1/models/{id}/predict` with its \
             media type in `rows`. It may be up to 192 MiB. Nothing is stored.",
        )
        .read_options()
        .escape_option()
        .output_options()
        .request_body([("multipart/form-data", form)])
        .warnings_header()
        .response("200", "One prediction per row.", table_formats().chain([predicted]));
}
