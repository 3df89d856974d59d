//! The operations on the model registry.

use axum::{
    extract::{FromRequest, Request},
    http::{HeaderMap, Method, StatusCode},
};
use dml_core::ErrorCode;
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Read, Write},
    problem::Problem,
    view::{
        AliasView, AnnotationChange, ModelVersionView, NameQuery, NamedVersion, NewAlias, NewModelVersion,
        Page, RegisteredModelView,
    },
};
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::{Call, Change},
    extract::{Idempotent, JsonObject, PathParams, QueryParams, StaleQuery},
    operations::{
        Operations,
        content::{FILE, binary, expected_version, strings, text, version_number},
    },
    responses::{Created, JsonResult, PageResponse, no_content},
    table_query::TableQuery,
    upload::{content_upload, media_type},
};

const CHANGED: &str = "The change was made.";

pub(super) fn declare(api: &mut Operations) {
    api.path_parameter(
        "name",
        text(),
        "The registered model's name. `OWNER:NAME` selects another owner's model.",
    );
    api.path_parameter("alias", text(), "The alias, such as `champion`.");
    declare_names(api);
    declare_versions(api);
    declare_aliases(api);
}

fn declare_names(api: &mut Operations) {
    api.get("/v1/registry", Read, list, "Lists registered models in name order")
        .name_filter()
        .stale_option()
        .page::<RegisteredModelView>();
    let path = "/v1/registry/{name}";
    api.get(path, Read, show, "Shows a registered model")
        .stale_option()
        .json::<RegisteredModelView>("200", "The model with its aliases and its newest version.");
    api.patch(path, Write, annotate, "Changes the description and tags of a registered model")
        .idempotency_key()
        .json_request::<AnnotationChange>()
        .no_content(CHANGED);
    api.delete(path, Write, purge, "Permanently removes a registered model with all its versions")
        .idempotency_key()
        .description("Fails with 409 while an alias points to one of them.")
        .no_content("The model was removed.");
    api.path_parameter("reader", text(), "An owner, or `*` for all.");
    let summary = "Lets another owner read and use a registered model";
    api.put("/v1/registry/{name}/readers/{reader}", Write, share, summary)
        .idempotency_key()
        .no_content(CHANGED);
    let summary = "Revokes another owner's access to a registered model";
    api.delete("/v1/registry/{name}/readers/{reader}", Write, share, summary)
        .idempotency_key()
        .no_content(CHANGED);
}

fn declare_versions(api: &mut Operations) {
    let path = "/v1/registry/{name}/versions";
    let new = api.json_body::<NewModelVersion>();
    api.post(path, Write, register, "Registers a model as the next version of a name")
        .idempotency_key()
        .description(
            "The model is copied, so the version outlives its training. The body either names a model in \
             JSON, or is a model file of DML, LightGBM, XGBoost, CatBoost or ONNX, or is a ZIP archive of \
             such a file or of an MLflow model directory, with an optional `dml.spec.json`. Only a file takes the query \
             parameters. Without a majority of the db nodes, this and every other change to the registry \
             fails with 503 `no-quorum`.",
        )
        .query("description", text(), "The version's description.")
        .query("tag", strings(), "A tag, as `KEY=VALUE`. Repeatable.")
.query("spec", text(), "The declaration of an imported file, as a JSON object.")
.query("reference", text(), "The dataset against which deployments report drift.")
        .query("positive", text(), "The positive class of an imported binary classifier.")
        .query(
            "threshold",
            json!({ "type": "number", "minimum": 0, "maximum": 1 }),
            "The probability from which an imported binary classifier predicts its positive class.",
        )
        .query(
            "expect",
            expected_version(),
            "Fail with 409 unless this is the newest version. 0 requires a new name.",
        )
        .request_body([new, (FILE, binary())])
        .json::<NamedVersion>("201", "The new version.");
    api.get(path, Read, versions, "Lists the versions of a registered model, newest first")
        .stale_option()
        .page::<ModelVersionView>();
    let path = "/v1/registry/{name}/versions/{version}";
    api.path_parameter("version", text(), "A version number, an alias or `latest`.");
    api.get(path, Read, version, "Shows a version with its lineage")
        .stale_option()
        .json::<ModelVersionView>("200", "The version.");
    api.path_parameter("version", version_number(), "The version number.");
    api.patch(path, Write, annotate, "Changes the description and tags of a version")
        .idempotency_key()
        .json_request::<AnnotationChange>()
        .no_content(CHANGED);
    api.delete(path, Write, purge, "Permanently removes a version")
        .idempotency_key()
        .description("Fails with 409 while an alias points to it.")
        .no_content("The version was removed.");
}

fn declare_aliases(api: &mut Operations) {
    api.get("/v1/registry/{name}/aliases", Read, aliases, "Lists the aliases of a registered model")
        .stale_option()
        .json::<Page<AliasView>>("200", "All aliases with their histories, including removed ones.");
    let path = "/v1/registry/{name}/aliases/{alias}";
    api.get(path, Read, alias, "Shows an alias")
        .stale_option()
        .json::<AliasView>("200", "The alias with its history. A removed alias has no version.");
    api.put(path, Write, set_alias, "Points an alias to a version")
        .idempotency_key()
        .json_request::<NewAlias>()
        .json::<NamedVersion>("200", "The version that the alias now points to.");
    api.delete(path, Write, remove_alias, "Removes an alias, and keeps its history")
        .idempotency_key()
        .no_content("The alias was removed.");
    let path = "/v1/registry/{name}/aliases/{alias}/rollback";
    api.post(path, Write, roll_back, "Moves an alias back to its previous version")
        .idempotency_key()
        .description("Each further rollback goes one step further back.")
        .json::<NamedVersion>("200", "The version that the alias now points to.");
}

/// The path of a name, or of one of its versions.
#[derive(Deserialize)]
struct Target {
    name: String,
    version: Option<u64>,
}

async fn list(
    Call(services, user): Call,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<RegisteredModelView>, Problem> {
    Ok(PageResponse::of_names(services.registry().list(&user, &query).await?, query))
}

async fn show(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<RegisteredModelView> {
    services.registry().show(&user, &name, query.stale).await.map(Json)
}

async fn versions(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<ModelVersionView>, Problem> {
    Ok(PageResponse::of_names(services.registry().versions(&user, &name, &query).await?, query))
}

async fn version(
    Call(services, user): Call,
    PathParams((name, version)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<ModelVersionView> {
    services.registry().version(&user, &name, &version, query.stale).await.map(Json)
}

async fn annotate(
    PathParams(Target { name, version }): PathParams<Target>,
    Change(services, user, key): Change,
    JsonObject(change): JsonObject<AnnotationChange>,
) -> Result<StatusCode, Problem> {
    services.registry().annotate(&user, &name, version, &key, change).await.map(no_content)
}

async fn purge(
    PathParams(Target { name, version }): PathParams<Target>,
    Change(services, user, key): Change,
) -> Result<StatusCode, Problem> {
    services.registry().purge(&user, &name, version, &key).await.map(no_content)
}

async fn aliases(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<Page<AliasView>> {
    services.registry().aliases(&user, &name, query.stale).await.map(Json)
}

async fn alias(
    Call(services, user): Call,
    PathParams((name, alias)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<AliasView> {
    services.registry().alias(&user, &name, alias, query.stale).await.map(Json)
}

async fn set_alias(
    PathParams((name, alias)): PathParams<(String, String)>,
    Change(services, user, key): Change,
    JsonObject(change): JsonObject<NewAlias>,
) -> JsonResult<NamedVersion> {
    services.registry().set_alias(&user, &name, alias, &key, change).await.map(Json)
}

async fn remove_alias(
    PathParams((name, alias)): PathParams<(String, String)>,
    Change(services, user, key): Change,
) -> Result<StatusCode, Problem> {
    services.registry().remove_alias(&user, &name, alias, &key).await.map(no_content)
}

async fn roll_back(
    PathParams((name, alias)): PathParams<(String, String)>,
    Change(services, user, key): Change,
) -> JsonResult<NamedVersion> {
    services.registry().roll_back(&user, &name, alias, &key).await.map(Json)
}

/// Grants read access for PUT, and revokes it for DELETE.
async fn share(
    method: Method,
    PathParams((name, reader)): PathParams<(String, String)>,
    Change(services, user, key): Change,
) -> Result<(StatusCode, HeaderMap), Problem> {
    services.registry().share(&user, &name, reader.clone(), method == Method::PUT, &key).await?;
    Ok(super::isolation::shared(&services, &user, method, &reader).await)
}

/// Takes JSON that names a model, or a body that is itself a model file.
async fn register(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    query: TableQuery,
    Idempotent(key): Idempotent,
    request: Request,
) -> Result<Created<NamedVersion>, Problem> {
    let (new, upload) = if media_type(request.headers()) == "application/octet-stream" {
        (from_query(&query)?, Some(content_upload(request)))
    } else {
        query.allow_only(&[])?;
        (JsonObject::<NewModelVersion>::from_request(request, &()).await?.0, None)
    };
    services.registry().register(&user, &name, new, upload, &key).await.map(Created)
}

/// Reads the fields of [`NewModelVersion`] that accompany an uploaded file.
fn from_query(query: &TableQuery) -> Result<NewModelVersion, Problem> {
    query.allow_only(&["description", "tag", "expect", "spec", "reference", "positive", "threshold"])?;
    let bad_query = |detail| Problem::of(ErrorCode::BadQuery, detail);
    let mut new = NewModelVersion::default();
    new.description.push_str(query.get("description")?.unwrap_or_default());
    new.expect = query
        .get("expect")?
        .map(str::parse)
        .transpose()
        .map_err(|_| bad_query("expect must be a version number"))?;
    new.reference = query.get("reference")?.map(Into::into);
    new.positive = query.get("positive")?.map(Into::into);
    if let Some(text) = query.get("threshold")? {
        let probability = text.parse::<f64>().ok().filter(|probability| probability.is_finite());
        new.threshold = Some(probability.ok_or_else(|| bad_query("threshold must be a number from 0 to 1"))?);
    }
    if let Some(json) = query.get("spec")? {
        new.spec = serde_json::from_str(json).map_err(|_| bad_query("spec must be a JSON object"))?;
    }
    for tag in query.all("tag") {
        let (key, value) =
            tag.split_once('=').ok_or_else(|| bad_query("a tag must have the form KEY=VALUE"))?;
        new.tags.insert(key.into(), value.into());
    }
    Ok(new)
}
