//! The operations on access tokens and revocations.

use axum::{
    extract::Path,
    http::{HeaderMap, StatusCode},
};
use dml_net_protocol::{
    permission::Permission::Admin,
    problem::Problem,
    view::{NewRevocation, Paging, RevocationView, TokenRequest, TokenView},
};
use dml_net_transport::identity::admin_proof::credential;

use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, QueryParams},
    operations::Operations,
    responses::{Created, PageResponse, no_content},
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/v1/tokens", Admin, create_token, "Creates an access token")
        .idempotency_key()
        .json_request::<TokenRequest>()
        .json::<TokenView>("201", "The token and its secret, which is shown only once.");
    api.get("/v1/tokens", Admin, tokens, "Lists tokens, newest first").record_page::<TokenView>();
    api.delete("/v1/tokens/{id}", Admin, delete_token, "Deletes a token, which revokes it")
        .no_content("The resource was deleted.");
    let summary = "Permanently revokes the certificate of a node or an administrator";
    api.post("/v1/revocations", Admin, revoke, summary)
        .json_request::<NewRevocation>()
        .json::<NewRevocation>(
            "201",
            "The revocation. Each node rejects the certificate once it learns of the revocation.",
        );
    api.get("/v1/revocations", Admin, revocations, "Lists revoked certificates, newest first")
        .record_page::<RevocationView>();
}

async fn create_token(
    Call(services, user): Call,
    Idempotent(key): Idempotent,
    headers: HeaderMap,
    JsonObject(new): JsonObject<TokenRequest>,
) -> Result<Created<TokenView>, Problem> {
    services.credentials().create_token(&user, &key, credential(&headers), new).await.map(Created)
}

async fn tokens(
    Call(services, user): Call,
    QueryParams(query): QueryParams<Paging>,
) -> Result<PageResponse<TokenView>, Problem> {
    Ok(PageResponse::new(services.credentials().tokens(&user, &query).await?, query))
}

async fn delete_token(Call(services, user): Call, Path(id): Path<String>) -> Result<StatusCode, Problem> {
    services.credentials().delete_token(&user, &id).await.map(no_content)
}

async fn revoke(
    Call(services, user): Call,
    headers: HeaderMap,
    JsonObject(new): JsonObject<NewRevocation>,
) -> Result<Created<NewRevocation>, Problem> {
    services.credentials().revoke(&user, credential(&headers), new).await.map(Created)
}

async fn revocations(
    Call(services, user): Call,
    QueryParams(query): QueryParams<Paging>,
) -> Result<PageResponse<RevocationView>, Problem> {
    Ok(PageResponse::new(services.credentials().revocations(&user, &query).await?, query))
}
