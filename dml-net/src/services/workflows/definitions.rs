//! `/v1/workflows`: checking, applying, pausing and removing workflows.

use axum::http::StatusCode;
use dml_core::{
    ErrorCode,
    ledger::{Key, Namespace, Operation, WorkflowChange},
    workflow::Definition,
};
use dml_net_protocol::{
    json::{Json, JsonBody},
    problem::Problem,
    view::{NameQuery, NewWorkflow, Page, WorkflowCheck, WorkflowVersionView, WorkflowView},
    workflows::WorkflowQuery,
};
use dml_net_workflows::{self as workflows, WorkflowOptions};
use serde::Deserialize;
use serde_json::Value;

use super::query;
use crate::{
    api::{
        extract::{Idempotent, NoParameters, PathParams, QueryParams},
        responses::PageResponse,
    },
    services::{
        deployments::status::own_key,
        ledger::{UserLedger, limit},
        pagination::bad_cursor,
    },
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StaleQuery {
    #[serde(default)]
    stale: bool,
}

/// Runs the compiler off the async threads, because it also prepares SQL.
async fn with_compiler<T: Send + 'static>(
    ledger: &UserLedger,
    compile: impl FnOnce(&WorkflowOptions) -> T + Send + 'static,
) -> Result<T, Problem> {
    let options = ledger.cx.worker.steps.options.clone();
    tokio::task::spawn_blocking(move || compile(&options))
        .await
        .map_err(|error| Problem::internal(error.to_string()))
}

/// Returns the key and the definition of the workflow that `source` describes.
pub(crate) async fn compile(ledger: &UserLedger, source: String) -> Result<(Key, Definition), Problem> {
    let compiled = with_compiler(ledger, move |options| workflows::compile(&source, &options.custom)).await?;
    let (name, definition) = compiled.map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        Problem::of(ErrorCode::BadWorkflow, format!("the definition is invalid: {}", errors.join("; ")))
    })?;
    Ok((ledger.key(Namespace::Workflow, &name)?, definition))
}

pub(crate) async fn check(
    ledger: UserLedger,
    _: QueryParams<NoParameters>,
    JsonBody(new): JsonBody<NewWorkflow>,
) -> Result<Json<WorkflowCheck>, Problem> {
    with_compiler(&ledger, move |options| workflows::check_with(&new.source, &options.custom)).await.map(Json)
}

pub(crate) async fn schema(_: QueryParams<NoParameters>) -> Json<Value> {
    Json(workflows::schema())
}

pub(crate) async fn apply(
    ledger: UserLedger,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
    JsonBody(new): JsonBody<NewWorkflow>,
) -> Result<Json<WorkflowView>, Problem> {
    let (mut key, definition) = compile(&ledger, new.source).await?;
    if let Some(owner) = new.owner {
        key = own_key(&ledger, Namespace::Workflow, &format!("{owner}:{}", key.name()))?;
    }
    let change = WorkflowChange::Define { definition: definition.into(), applies: true, pauses: new.paused };
    ledger.write(&idempotency, &key, Operation::Workflow(change)).await?;
    query::workflow(&ledger, &key, false).await.map(Json)
}

pub(crate) async fn list(
    ledger: UserLedger,
    QueryParams(names): QueryParams<NameQuery>,
) -> Result<PageResponse<WorkflowView>, Problem> {
    let prefix = names.prefix.as_deref().unwrap_or_default();
    let (owner, prefix) = match prefix.split_once(':') {
        Some((owner, _)) if !ledger.is_admin() && owner != ledger.own() => {
            return Ok(PageResponse::of_names(Page { items: Vec::new(), next_cursor: None }, names));
        }
        Some((owner, prefix)) => (Some(owner), prefix),
        None => ((!names.all_owners || !ledger.is_admin()).then_some(ledger.own()), prefix),
    };
    let list = WorkflowQuery::Workflows {
        owner: owner.map(Into::into),
        prefix: prefix.into(),
        after: names.cursor.as_deref().map(str::parse).transpose().map_err(|_| bad_cursor())?,
        limit: limit(&names)?,
    };
    let response = query::read(&ledger, list, names.stale).await?;
    Ok(PageResponse::of_names(Page { items: response.workflows, next_cursor: response.next_cursor }, names))
}

pub(crate) async fn show(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(options): QueryParams<StaleQuery>,
) -> Result<Json<WorkflowView>, Problem> {
    query::workflow(&ledger, &own_key(&ledger, Namespace::Workflow, &name)?, options.stale).await.map(Json)
}

pub(crate) async fn versions(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(names): QueryParams<NameQuery>,
) -> Result<PageResponse<WorkflowVersionView>, Problem> {
    let key = own_key(&ledger, Namespace::Workflow, &name)?;
    let before = names.cursor.as_deref().map_or(Ok(u64::MAX), str::parse).map_err(|_| bad_cursor())?;
    let list = WorkflowQuery::Versions { workflow: key.clone(), before, limit: limit(&names)? };
    let (_, response) = query::read_workflow(&ledger, &key, list, names.stale).await?;
    Ok(PageResponse::of_names(Page { items: response.versions, next_cursor: response.next_cursor }, names))
}

pub(crate) async fn version(
    ledger: UserLedger,
    PathParams((name, number)): PathParams<(String, u64)>,
    QueryParams(options): QueryParams<StaleQuery>,
) -> Result<Json<WorkflowVersionView>, Problem> {
    let key = own_key(&ledger, Namespace::Workflow, &name)?;
    let list = WorkflowQuery::Versions { workflow: key.clone(), before: number.saturating_add(1), limit: 1 };
    let (_, mut response) = query::read_workflow(&ledger, &key, list, options.stale).await?;
    response
        .versions
        .pop()
        .filter(|found| found.version == number)
        .map(Json)
        .ok_or_else(|| no_version(&name, number))
}

pub(crate) fn no_version(name: &str, number: u64) -> Problem {
    Problem::not_found(format!("'{name}' has no version {number}: see `dml workflow show`"))
}

pub(crate) async fn set_paused<const IS_PAUSED: bool>(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<Json<WorkflowView>, Problem> {
    let key = own_key(&ledger, Namespace::Workflow, &name)?;
    ledger.write(&idempotency, &key, Operation::Workflow(WorkflowChange::SetPaused(IS_PAUSED))).await?;
    query::workflow(&ledger, &key, false).await.map(Json)
}

pub(crate) async fn remove(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    let key = own_key(&ledger, Namespace::Workflow, &name)?;
    ledger.write(&idempotency, &key, Operation::Workflow(WorkflowChange::Remove)).await?;
    Ok(StatusCode::NO_CONTENT)
}
