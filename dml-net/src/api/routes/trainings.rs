//! The operations on trainings.

use dml_net_protocol::view::{Created, NewTraining, TrainingDetails, WithRecipe, WithRequirements};

use crate::api::operations::{Operations, content::wait};

pub(super) fn declare(api: &mut Operations) {
    let new = api.json_body::<WithRequirements<WithRecipe<NewTraining>>>();
    let created = api.json_body::<Created<TrainingDetails>>();
    let view = api.json_body::<TrainingDetails>();
    api.operation("post", "/v1/trainings", "Trains models")
        .description(
            "Identical requests create one training. Without `models`, a portfolio that depends on `effort` is \
             validated, and the winner is refitted on all rows.",
        )
        .idempotency_key()
        .request_body([new])
        .response("202", "The training, which runs in the background.", [created]);
    api.annotated_list::<TrainingDetails>("/v1/trainings", "trainings");
    api.operation("get", "/v1/trainings/{id}", "Shows a training")
        .query("wait", wait(), "Wait until it ends, for at most this duration, such as `30s`.")
        .response("200", "The training, with its models ordered best first.", [view.clone()]);
    api.legacy_delete("/v1/trainings/{id}", "a training and its models");
    api.events("/v1/trainings/{id}/events", "training");
    api.operation("post", "/v1/trainings/{id}/cancel", "Cancels a training's remaining work")
        .description("Creating it again resumes it.")
        .response("200", "The training.", [view]);
}
