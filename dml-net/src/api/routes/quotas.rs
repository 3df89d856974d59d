//! The operations that report the space in use and set quotas.

use dml_net_protocol::{
    json::Json,
    permission::Permission::{Admin, Read},
    view::{Quota, SpaceQuery, SpaceView},
};
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, PathParams, QueryParams},
    operations::Operations,
    responses::JsonResult,
};

/// The maximum size of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;

pub(super) fn declare(api: &mut Operations) {
    let owner = || json!({"type": "string", "pattern": "^[A-Za-z0-9_.+@-]{1,64}$"});
    api.get("/v1/space", Read, space, "Shows what takes the space, and the quotas")
        .query("owner", owner(), "The only owner to include. Only administrators see other owners.")
        .query(
            "limit",
            json!({"type": "integer", "minimum": 1, "maximum": 1000, "default": 10}),
            "The number of largest items to list.",
        )
        .json::<SpaceView>("200", "The space by owner, type and workflow, and the largest items.");
    api.path_parameter("owner", owner(), "An owner, which need not have a token yet.");
    api.put("/v1/quotas/{owner}", Admin, set_quota, "Replaces an owner's quota")
        .body_limit(MAX_REQUEST_BYTES)
        .description("A limit that is absent or null is removed.")
        .idempotency_key()
        .json_request::<Quota>()
        .json::<SpaceView>("200", "The owner's space.");
}

async fn space(
    Call(services, user): Call,
    QueryParams(query): QueryParams<SpaceQuery>,
) -> JsonResult<SpaceView> {
    services.quotas().space(&user, &query).await.map(Json)
}

async fn set_quota(
    Call(services, user): Call,
    PathParams(owner): PathParams<String>,
    Idempotent(idempotency): Idempotent,
    JsonObject(quota): JsonObject<Quota>,
) -> JsonResult<SpaceView> {
    services.quotas().set(&user, &owner, quota, &idempotency).await.map(Json)
}
