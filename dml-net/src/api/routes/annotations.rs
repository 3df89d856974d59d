//! The operations on descriptions and tags.

use axum::http::StatusCode;
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Read, Write},
    problem::Problem,
    view::{AnnotationChange, Annotations, Collection},
};

use crate::api::{
    call::{Call, Change},
    extract::{JsonObject, NoParameters, PathParams, QueryParams},
    operations::Operations,
    responses::{JsonResult, no_content},
};

pub(super) fn declare(api: &mut Operations) {
    let path = "/v1/annotations/{collection}/{*id}";
    let (_, collection) = api.json_body::<Collection>();
    api.path_parameter("collection", collection, "The type of resource.");
    api.get(path, Read, show, "Shows the description and tags of a resource")
        .json::<Annotations>("200", "The description and tags, which may be empty.");
    api.patch(path, Write, change, "Changes the description and tags of a resource")
        .description("Whatever the request does not mention stays as it is.")
        .idempotency_key()
        .json_request::<AnnotationChange>()
        .no_content("The change was made.");
}

async fn show(
    Call(services, user): Call,
    PathParams((collection, id)): PathParams<(Collection, String)>,
    _: QueryParams<NoParameters>,
) -> JsonResult<Annotations> {
    services.annotations().show(&user, collection, &id).await.map(Json)
}

async fn change(
    PathParams((collection, id)): PathParams<(Collection, String)>,
    Change(services, user, key): Change,
    JsonObject(change): JsonObject<AnnotationChange>,
) -> Result<StatusCode, Problem> {
    services.annotations().change(&user, collection, &id, &key, change).await.map(no_content)
}
