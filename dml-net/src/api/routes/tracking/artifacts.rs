//! The operations on the artifacts of runs and models.

use axum::{
    body::Body,
    extract::Request,
    http::header,
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Read, Write},
    problem::Problem,
    tracking::{ARTIFACTS_PATH, Artifacts, FileInfo},
};
use dml_net_services::tracking::Kind;

use crate::api::{
    call::Call,
    extract::PathParams,
    mlflow_json::{EmptyResult, Fields, Reply, ReplyResult, empty},
    operations::{Operations, content::FILE},
    responses::JsonResult,
    upload::content_upload,
};

pub(super) fn declare(api: &mut Operations) {
    api.get("/api/2.0/mlflow/artifacts/list", Read, list_of_run, "").unlisted();
    api.get("/api/2.0/mlflow/logged-models/{model}/artifacts/directories", Read, list_of_model, "")
        .unlisted();
    api.get(ARTIFACTS_PATH, Read, list, "").unlisted();
    let path = "/api/2.0/mlflow-artifacts/artifacts/{*artifact}";
    api.get(path, Read, download, "").unlisted();
    api.put(path, Write, upload, "").unlisted();
    api.delete(path, Write, delete, "").unlisted();
}

async fn list_of_run(Call(services, user): Call, fields: Fields) -> JsonResult<Artifacts> {
    let path = fields.optional("path").unwrap_or_default();
    services.tracking().list_artifacts(&user, Kind::Run.of(fields.run_id()?), path).await.map(Json)
}

async fn list_of_model(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    fields: Fields,
) -> JsonResult<Artifacts> {
    let path = fields.optional("artifact_directory_path").unwrap_or_default();
    services.tracking().list_artifacts(&user, Kind::Model.of(id), path).await.map(Json)
}

async fn list(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<FileInfo>> {
    Reply::of("files", services.tracking().list_directory(&user, fields.text("path")?).await)
}

async fn download(
    Call(services, user): Call,
    PathParams(path): PathParams<String>,
) -> Result<Response, Problem> {
    let (bytes, content) = services.tracking().artifact(&user, &path).await?;
    // An artifact may be a page with scripts, which must not run with the console's origin.
    let headers = [
        (header::CONTENT_TYPE, FILE.into()),
        (header::CONTENT_DISPOSITION, "attachment".into()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (header::CONTENT_LENGTH, bytes.to_string()),
    ];
    Ok((headers, Body::from_stream(content)).into_response())
}

async fn upload(
    Call(services, user): Call,
    PathParams(path): PathParams<String>,
    request: Request,
) -> EmptyResult {
    services.tracking().put_artifact(&user, &path, content_upload(request)).await.map(empty)
}

async fn delete(Call(services, user): Call, PathParams(path): PathParams<String>) -> EmptyResult {
    services.tracking().delete_artifacts(&user, &path).await.map(empty)
}
