//! The operations on studies.

use std::borrow::Cow;

use dml_net_protocol::view::{Created, NewStudy, StudyDetails, TrialsView, WithRecipe, WithRequirements};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::api::operations::{
    Operations,
    content::{CSV, text, wait},
};

/// The body of a request for a study, which has every option of a recipe except the effort.
struct StudyRequest;

impl JsonSchema for StudyRequest {
    fn schema_name() -> Cow<'static, str> {
        NewStudy::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = WithRequirements::<WithRecipe<NewStudy>>::json_schema(generator);
        if let Some(fields) = schema.get_mut("properties").and_then(|fields| fields.as_object_mut()) {
            fields.remove("effort");
        }
        schema
    }
}

pub(super) fn declare(api: &mut Operations) {
    let new = api.json_body::<StudyRequest>();
    let created = api.json_body::<Created<StudyDetails>>();
    let view = api.json_body::<StudyDetails>();
    api.operation("post", "/v1/studies", "Starts a hyperparameter search")
        .description(
            "Identical requests create one study, which runs the same trials on any number of workers. \
             The best trials are fitted and stored as a training with the study's name.",
        )
        .idempotency_key()
        .request_body([new])
        .response("202", "The study, which runs in the background.", [created]);
    api.annotated_list::<StudyDetails>("/v1/studies", "studies");
    api.operation("get", "/v1/studies/{id}", "Shows a study")
        .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
        .response("200", "The study with its best trials so far.", [view.clone()]);
    api.legacy_delete("/v1/studies/{id}", "a study, but not the training of its best models");
    api.events("/v1/studies/{id}/events", "study");
    let trials = api.json_body::<TrialsView>();
    api.operation("get", "/v1/studies/{id}/trials", "Shows all trials of a study").response(
        "200",
        "The trials so far, best first.",
        [trials, (CSV, text())],
    );
    api.operation("post", "/v1/studies/{id}/cancel", "Cancels a study's remaining work")
        .description("Creating it again resumes it.")
        .response("200", "The study.", [view]);
}
