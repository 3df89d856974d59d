//! The operations that isolate owners and share private resources.

use axum::http::{HeaderMap, Method, StatusCode};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Admin, Read, Write},
    problem::Problem,
    routes::ISOLATION,
    view::{Collection, IsolationView, SharingView},
};
use dml_net_services::{Requester, Services};
use dml_net_transport::identity::admin_proof::credential;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{NoParameters, PathParams, QueryParams},
    note_headers,
    operations::Operations,
    responses::JsonResult,
};

pub(super) fn declare(api: &mut Operations) {
    api.get(ISOLATION, Read, isolation, "Shows whether owners are isolated")
        .json::<IsolationView>("200", "The state of the isolation.");
    api.post(ISOLATION, Admin, isolate, "Makes every new resource private to its owner")
        .description("It needs all db nodes, and cannot be undone. Repeating it is harmless.")
        .json::<IsolationView>("200", "Every db node has stored the isolation.");
    let collections =
        json!({ "type": "string", "enum": ["datasets", "trainings", "studies", "models", "predictions"] });
    api.path_parameter(
        "collection",
        collections,
        "The type of resource. A model has the readers of its training.",
    );
    api.path_parameter("reader", json!({ "type": "string" }), "An owner, or `*` for everyone.");
    api.get("/v1/readers/{collection}/{id}", Read, sharing, "Shows the owner and the readers of a resource")
        .json::<SharingView>("200", "Who has access.");
    let path = "/v1/readers/{collection}/{id}/{reader}";
    api.put(path, Write, share, "Lets another owner read a private resource")
        .no_content("The owner is a reader.");
    api.delete(path, Write, share, "Stops sharing a private resource with an owner")
        .no_content("The owner is not a reader.");
}

async fn isolation(Call(services, user): Call) -> JsonResult<IsolationView> {
    services.cluster().isolation(&user).await.map(Json)
}

async fn isolate(
    Call(services, user): Call,
    _: QueryParams<NoParameters>,
    headers: HeaderMap,
) -> JsonResult<IsolationView> {
    services.cluster().isolate(&user, credential(&headers)).await.map(Json)
}

async fn sharing(
    Call(services, user): Call,
    PathParams((collection, id)): PathParams<(Collection, String)>,
) -> JsonResult<SharingView> {
    services.sharing(&user, collection, &id).await.map(Json)
}

async fn share(
    Call(services, user): Call,
    method: Method,
    PathParams((collection, id, reader)): PathParams<(Collection, String, String)>,
    _: QueryParams<NoParameters>,
) -> Result<(StatusCode, HeaderMap), Problem> {
    services.share(&user, collection, &id, &reader, method == Method::PUT).await?;
    Ok(shared(&services, &user, method, &reader).await)
}

/// Returns the response to a change of readers, with a warning about an unknown owner.
pub(super) async fn shared(
    services: &Services,
    user: &Requester,
    method: Method,
    reader: &str,
) -> (StatusCode, HeaderMap) {
    let mut headers = HeaderMap::new();
    // The grant has taken effect, so a failed check must not fail the request.
    if method == Method::PUT
        && let Ok(Some(warning)) = services.check_reader(user, reader).await
    {
        note_headers::insert(&mut headers, &[warning]);
    }
    (StatusCode::NO_CONTENT, headers)
}
