//! The operations on logged models.

use dml_net_protocol::{
    permission::Permission::{Read, Write},
    tracking::LoggedModel,
};
use dml_net_services::tracking::Kind;

use crate::api::{
    call::Call,
    extract::PathParams,
    mlflow_json::{EmptyResult, Fields, Reply, ReplyResult, empty},
    operations::Operations,
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/api/2.0/mlflow/logged-models", Write, create, "").unlisted();
    api.post("/api/2.0/mlflow/logged-models/search", Read, search, "").unlisted();
    let path = "/api/2.0/mlflow/logged-models/{model}";
    api.get(path, Read, show, "").unlisted();
    api.patch(path, Write, finalize, "").unlisted();
    api.delete(path, Write, delete, "").unlisted();
    api.post("/api/2.0/mlflow/logged-models/{model}/params", Write, log_params, "").unlisted();
    api.patch("/api/2.0/mlflow/logged-models/{model}/tags", Write, set_tags, "").unlisted();
    api.delete("/api/2.0/mlflow/logged-models/{model}/tags/{*tag}", Write, delete_tag, "").unlisted();
}

async fn create(Call(services, user): Call, fields: Fields) -> ReplyResult<LoggedModel> {
    Reply::of("model", services.tracking().create_model(&user, fields.decode()?).await)
}

async fn search(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<LoggedModel>> {
    Reply::page("models", services.tracking().search_models(&user, fields.decode()?).await)
}

async fn show(Call(services, user): Call, PathParams(id): PathParams<String>) -> ReplyResult<LoggedModel> {
    Reply::of("model", services.tracking().model(&user, &id).await)
}

async fn finalize(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    fields: Fields,
) -> ReplyResult<LoggedModel> {
    Reply::of("model", services.tracking().finalize_model(&user, &id, fields.get("status")?).await)
}

async fn delete(Call(services, user): Call, PathParams(id): PathParams<String>) -> EmptyResult {
    services.tracking().set_deleted(&user, &Kind::Model.of(id), true).await.map(empty)
}

async fn log_params(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    fields: Fields,
) -> EmptyResult {
    services.tracking().log_model_params(&user, &id, fields.get("params")?).await.map(empty)
}

async fn set_tags(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    fields: Fields,
) -> EmptyResult {
    services.tracking().set_tags(&user, &Kind::Model.of(id), fields.get("tags")?).await.map(empty)
}

async fn delete_tag(
    Call(services, user): Call,
    PathParams((id, key)): PathParams<(String, String)>,
) -> EmptyResult {
    services.tracking().delete_tag(&user, &Kind::Model.of(id), key).await.map(empty)
}
