//! The operations on batch predictions.

use dml_net_protocol::view::{Created, NewPrediction, NoteList, PredictionDetails, WithRequirements};

use super::datasets::describe_rows;
use crate::api::operations::{
    Operations,
    content::{download_formats, strings, wait},
};

const KEEP: &str = "An input column to copy in front of the predictions. Repeatable.";

pub(super) fn declare(api: &mut Operations) {
    let new = api.json_body::<WithRequirements<NewPrediction>>();
    let created = api.json_body::<Created<PredictionDetails>>();
    let view = api.json_body::<PredictionDetails>();
    api.operation("post", "/v1/predictions", "Predicts a whole dataset")
        .idempotency_key()
        .request_body([new])
        .model_header("202")
        .response("202", "The prediction, which runs in the background.", [created]);
    api.annotated_list::<PredictionDetails>("/v1/predictions", "predictions");
    api.operation("get", "/v1/predictions/{id}", "Shows a prediction")
        .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
        .response("200", "The prediction.", [view]);
    api.events("/v1/predictions/{id}/events", "prediction");
    api.legacy_delete("/v1/predictions/{id}", "a prediction");
    api.operation("get", "/v1/predictions/{id}/results", "Downloads the results of a prediction")
        .description(
            "Results are readable from the first batch on. The `dml-complete` header reports \
                      whether they are complete.",
        )
        .query("keep", strings(), KEEP)
        .escape_option()
        .supports_ranges()
        .response("200", "The rows predicted so far.", download_formats());
    describe_rows(api.operation("get", "/v1/predictions/{id}/rows", "Shows a range of the results so far"));
    let notes = api.json_body::<NoteList>();
    api.operation(
        "get",
        "/v1/predictions/{id}/notes",
        "Counts the categories that a prediction's model has not seen",
    )
    .response("200", "One note for each affected column.", [notes]);
}
