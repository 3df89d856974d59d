//! MLflow's operations on the model registry.

use dml_core::ErrorCode;
use dml_net_protocol::{
    permission::Permission::{Read, Write},
    problem::Problem,
    tracking::{ModelVersion, Pair, RegisteredModel},
    view::AnnotationChange,
};

use crate::api::{
    call::Call,
    mlflow_json::{EmptyResult, Fields, Reply, ReplyResult, empty},
    operations::Operations,
};

/// Whether a handler is about a whole registered model, or about one version.
const MODEL: bool = false;
const VERSION: bool = true;

pub(super) fn declare(api: &mut Operations) {
    api.post("/api/2.0/mlflow/registered-models/create", Write, create_model, "").unlisted();
    api.get("/api/2.0/mlflow/registered-models/get", Read, show_model, "").unlisted();
    api.get("/api/2.0/mlflow/registered-models/search", Read, search_models, "").unlisted();
    api.patch("/api/2.0/mlflow/registered-models/update", Write, describe_model, "").unlisted();
    api.delete("/api/2.0/mlflow/registered-models/delete", Write, delete::<MODEL>, "").unlisted();
    api.post("/api/2.0/mlflow/registered-models/set-tag", Write, set_tag::<MODEL>, "").unlisted();
    api.delete("/api/2.0/mlflow/registered-models/delete-tag", Write, delete_tag::<MODEL>, "").unlisted();
    api.get("/api/2.0/mlflow/registered-models/get-latest-versions", Read, latest_versions, "").unlisted();
    api.post("/api/2.0/mlflow/registered-models/get-latest-versions", Read, latest_versions, "").unlisted();
    api.get("/api/2.0/mlflow/registered-models/alias", Read, show_aliased, "").unlisted();
    api.post("/api/2.0/mlflow/registered-models/alias", Write, set_alias::<VERSION>, "").unlisted();
    api.delete("/api/2.0/mlflow/registered-models/alias", Write, set_alias::<MODEL>, "").unlisted();

    api.post("/api/2.0/mlflow/model-versions/create", Write, create_version, "").unlisted();
    api.get("/api/2.0/mlflow/model-versions/get", Read, show_version, "").unlisted();
    api.get("/api/2.0/mlflow/model-versions/get-download-uri", Read, download_uri, "").unlisted();
    api.get("/api/2.0/mlflow/model-versions/search", Read, search_versions, "").unlisted();
    api.patch("/api/2.0/mlflow/model-versions/update", Write, describe_version, "").unlisted();
    api.post("/api/2.0/mlflow/model-versions/transition-stage", Write, set_stage, "").unlisted();
    api.delete("/api/2.0/mlflow/model-versions/delete", Write, delete::<VERSION>, "").unlisted();
    api.post("/api/2.0/mlflow/model-versions/set-tag", Write, set_tag::<VERSION>, "").unlisted();
    api.delete("/api/2.0/mlflow/model-versions/delete-tag", Write, delete_tag::<VERSION>, "").unlisted();
}

fn version(fields: &Fields) -> Result<u64, Problem> {
    fields
        .text("version")?
        .parse()
        .map_err(|_| Problem::of(ErrorCode::BadField, "version must be an integer"))
}

fn version_if(is_version: bool, fields: &Fields) -> Result<Option<u64>, Problem> {
    is_version.then(|| version(fields)).transpose()
}

async fn create_model(Call(services, user): Call, fields: Fields) -> ReplyResult<RegisteredModel> {
    Reply::of("registered_model", services.tracking().create_registered_model(&user, fields.decode()?).await)
}

async fn show_model(Call(services, user): Call, fields: Fields) -> ReplyResult<RegisteredModel> {
    Reply::of("registered_model", services.tracking().registered_model(&user, fields.text("name")?).await)
}

async fn search_models(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<RegisteredModel>> {
    Reply::page(
        "registered_models",
        services.tracking().search_registered_models(&user, fields.decode()?).await,
    )
}

async fn latest_versions(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<ModelVersion>> {
    let stages: Vec<String> = fields.get("stages")?;
    Reply::of(
        "model_versions",
        services.tracking().latest_versions(&user, fields.text("name")?, &stages).await,
    )
}

async fn create_version(Call(services, user): Call, fields: Fields) -> ReplyResult<ModelVersion> {
    Reply::of("model_version", services.tracking().create_version(&user, fields.decode()?).await)
}

async fn show_version(Call(services, user): Call, fields: Fields) -> ReplyResult<ModelVersion> {
    let number = version(&fields)?.to_string();
    Reply::of("model_version", services.tracking().version(&user, fields.text("name")?, &number).await)
}

async fn show_aliased(Call(services, user): Call, fields: Fields) -> ReplyResult<ModelVersion> {
    Reply::of(
        "model_version",
        services.tracking().aliased_version(&user, fields.text("name")?, fields.text("alias")?).await,
    )
}

async fn download_uri(Call(services, user): Call, fields: Fields) -> ReplyResult<String> {
    let number = version(&fields)?.to_string();
    Reply::of("artifact_uri", services.tracking().version_uri(&user, fields.text("name")?, &number).await)
}

async fn search_versions(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<ModelVersion>> {
    Reply::page("model_versions", services.tracking().search_versions(&user, fields.decode()?).await)
}

async fn describe_model(call: Call, fields: Fields) -> ReplyResult<RegisteredModel> {
    annotate(&call, &fields, MODEL, description(&fields)?).await?;
    show_model(call, fields).await
}

async fn describe_version(call: Call, fields: Fields) -> ReplyResult<ModelVersion> {
    annotate(&call, &fields, VERSION, description(&fields)?).await?;
    show_version(call, fields).await
}

fn description(fields: &Fields) -> Result<AnnotationChange, Problem> {
    Ok(AnnotationChange { description: fields.get("description")?, ..AnnotationChange::default() })
}

async fn set_tag<const IS_VERSION: bool>(call: Call, fields: Fields) -> EmptyResult {
    let Pair { key, value } = fields.decode()?;
    let change = AnnotationChange { description: None, tags: [(key, Some(value))].into() };
    annotate(&call, &fields, IS_VERSION, change).await.map(empty)
}

async fn delete_tag<const IS_VERSION: bool>(call: Call, fields: Fields) -> EmptyResult {
    let change = AnnotationChange { description: None, tags: [(fields.text("key")?.into(), None)].into() };
    annotate(&call, &fields, IS_VERSION, change).await.map(empty)
}

async fn annotate(
    Call(services, user): &Call,
    fields: &Fields,
    is_version: bool,
    change: AnnotationChange,
) -> Result<(), Problem> {
    services.tracking().annotate(user, fields.text("name")?, version_if(is_version, fields)?, change).await
}

async fn delete<const IS_VERSION: bool>(Call(services, user): Call, fields: Fields) -> EmptyResult {
    let version = version_if(IS_VERSION, &fields)?;
    services.tracking().delete_registered(&user, fields.text("name")?, version).await.map(empty)
}

/// Points an alias to a version, or without one removes it.
async fn set_alias<const IS_VERSION: bool>(Call(services, user): Call, fields: Fields) -> EmptyResult {
    let alias = fields.text("alias")?.into();
    let version = version_if(IS_VERSION, &fields)?;
    services.tracking().set_alias(&user, fields.text("name")?, alias, version).await.map(empty)
}

async fn set_stage(call: Call, fields: Fields) -> ReplyResult<ModelVersion> {
    let Call(services, user) = &call;
    let archives_others = fields.get("archive_existing_versions")?;
    let stage = fields.text("stage")?;
    services
        .tracking()
        .set_stage(user, fields.text("name")?, version(&fields)?, stage, archives_others)
        .await?;
    show_version(call, fields).await
}
