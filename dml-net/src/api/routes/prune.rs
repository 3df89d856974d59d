//! The operation that removes old resources.

use dml_net_protocol::{
    json::Json,
    permission::Permission::Write,
    view::{PruneRequest, PruneView},
};

use crate::api::{call::Call, extract::JsonObject, operations::Operations, responses::JsonResult};

const MAX_REQUEST_BYTES: usize = 64 << 10;

pub(super) fn declare(api: &mut Operations) {
    api.post("/v1/prune", Write, prune, "Removes what is old and unused, or lists it")
        .body_limit(MAX_REQUEST_BYTES)
        .description(
            "Removes datasets, trainings, studies, batch predictions, tasks with their outputs, and replaced \
             versions of files. Nothing that is registered, deployed, in use or also created by another owner is \
             removed. Repeat the request until `remaining` is 0.",
        )
        .json_request::<PruneRequest>()
        .json::<PruneView>("200", "What was removed, and why other old items were not.");
}

async fn prune(
    Call(services, user): Call,
    JsonObject(request): JsonObject<PruneRequest>,
) -> JsonResult<PruneView> {
    services.prune(&user, request).await.map(Json)
}
