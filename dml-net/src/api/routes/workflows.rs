//! The operations on workflows and their runs.

use axum::{
    body::HttpBody,
    extract::{FromRequest, Request},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::{Json, JsonBody},
    permission::Permission::{Read, Write},
    problem::Problem,
    routes::escape,
    view::{
        AttemptLog, BackfillView, NameQuery, NewBackfill, NewRun, NewWorkflow, Page, RunQuery, RunView,
        TriggerState, WorkflowCheck, WorkflowVersionView, WorkflowView,
    },
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::api::{
    call::{Call, Change},
    extract::{JsonObject, NoParameters, PathParams, QueryParams, ShowQuery, StaleQuery},
    operations::{Operations, content::text},
    responses::{JsonResult, PageResponse, no_content},
};

pub(super) fn declare(api: &mut Operations) {
    api.path_parameter("name", text(), "The workflow's name.");
    declare_definitions(api);
    declare_starts(api);
    declare_runs(api);
}

fn declare_definitions(api: &mut Operations) {
    api.post("/v1/workflow-checks", Write, check, "Checks a definition without storing it")
        .audited(false)
        .json_request::<NewWorkflow>()
        .json::<WorkflowCheck>("200", "The errors, or the structure of a valid definition.");
    api.get("/v1/workflow-schema", Read, schema, "Returns the JSON Schema of definitions")
        .json::<Map<String, Value>>("200", "The schema.");
    api.post("/v1/workflows", Write, apply, "Applies a definition")
        .description("It becomes the version that triggers use. An unchanged definition adds no version.")
        .idempotency_key()
        .json_request::<NewWorkflow>()
        .json::<WorkflowView>("200", "The workflow.");
    api.get("/v1/workflows", Read, list, "Lists workflows in name order")
        .name_filter()
        .stale_option()
        .page::<WorkflowView>();
    api.get("/v1/workflows/{name}", Read, show, "Shows a workflow")
        .stale_option()
        .json::<WorkflowView>("200", "The workflow.");
    api.delete("/v1/workflows/{name}", Write, remove, "Removes a workflow with its versions and runs")
        .description("All its runs must have ended.")
        .idempotency_key()
        .no_content("The workflow was removed.");
    api.get("/v1/workflows/{name}/triggers", Read, triggers, "Evaluates a workflow's triggers on conditions")
        .json::<Page<TriggerState>>("200", "The state of each. There are none while the workflow is paused.");
    api.get("/v1/workflows/{name}/versions", Read, versions, "Lists a workflow's versions, newest first")
        .stale_option()
        .page::<WorkflowVersionView>();
    api.path_parameter("version", json!({"type": "integer", "minimum": 1}), "The version's number.");
    api.get("/v1/workflows/{name}/versions/{version}", Read, version, "Shows a version of a workflow")
        .stale_option()
        .json::<WorkflowVersionView>("200", "The version.");
    api.post("/v1/workflows/{name}/pause", Write, set_paused::<true>, "Turns a workflow's triggers off")
        .idempotency_key()
        .json::<WorkflowView>("200", "The workflow.");
    api.post("/v1/workflows/{name}/resume", Write, set_paused::<false>, "Turns a workflow's triggers on")
        .description("The times and events of the pause get no runs.")
        .idempotency_key()
        .json::<WorkflowView>("200", "The workflow.");
}

fn declare_starts(api: &mut Operations) {
    api.post("/v1/runs", Write, start_run, "Starts a run")
        .idempotency_key()
        .json_request::<NewRun>()
        .status_header("202", "Location", "The run's path.")
        .json::<RunView>("202", "The run.");
    let body = api.json_body::<Value>();
    api.post("/v1/workflows/{name}/webhook", Write, webhook, "Calls a workflow's webhook")
        .description("The body becomes `run.event`. Its fields that are named like parameters set them.")
        .idempotency_key()
        .optional_request_body([body])
        .status_header("202", "Location", "The run's path.")
        .json::<RunView>("202", "The run.");
    api.post("/v1/workflows/{name}/backfill", Write, backfill, "Queues runs for past scheduled times")
        .idempotency_key()
        .json_request::<NewBackfill>()
        .json::<BackfillView>("200", "The run of each time.");
}

fn declare_runs(api: &mut Operations) {
    let states = ["queued", "running", "succeeded", "failed", "cancelled", "skipped"];
    let states = json!({ "type": "string", "enum": states });
    api.get("/v1/runs", Read, runs, "Lists the user's own runs, newest first")
        .query("workflow", text(), "The only workflow whose runs to list.")
        .query("state", states, "The only state to list.")
        .paging()
        .json::<Page<RunView>>("200", "One page of results. The steps have no outputs.");
    api.get("/v1/runs/{id}", Read, run, "Shows a run")
        .wait_option("the run's end")
        .stale_option()
        .json::<RunView>("200", "The run.");
    api.get("/v1/runs/{id}/logs", Read, logs, "Returns the log of each attempt in a run")
        .query("step", text(), "The only step to include.")
        .query("item", json!({"type": "integer", "minimum": 0, "maximum": 999}), "The only item to include.")
        .json::<Page<AttemptLog>>("200", "The logs.");
    api.post("/v1/runs/{id}/cancel", Write, cancel, "Cancels a run")
        .idempotency_key()
        .json::<RunView>("200", "The run. One that had already ended is unchanged.");
    api.post("/v1/runs/{id}/retry", Write, retry, "Continues a run from the steps that did not succeed")
        .idempotency_key()
        .json::<RunView>("200", "The run.");
}

async fn check(
    Call(services, user): Call,
    _: QueryParams<NoParameters>,
    JsonObject(new): JsonObject<NewWorkflow>,
) -> JsonResult<WorkflowCheck> {
    services.workflows().check(&user, new).await.map(Json)
}

async fn apply(
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewWorkflow>,
) -> JsonResult<WorkflowView> {
    services.workflows().apply(&user, &key, new).await.map(Json)
}

async fn list(
    Call(services, user): Call,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<WorkflowView>, Problem> {
    Ok(PageResponse::of_names(services.workflows().list(&user, &query).await?, query))
}

async fn show(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<WorkflowView> {
    services.workflows().show(&user, &name, query.stale).await.map(Json)
}

async fn triggers(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
) -> JsonResult<Page<TriggerState>> {
    let items = services.workflows().trigger_states(&user, &name).await?;
    Ok(Json(Page { items, next_cursor: None }))
}

async fn versions(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<WorkflowVersionView>, Problem> {
    Ok(PageResponse::of_names(services.workflows().versions(&user, &name, &query).await?, query))
}

async fn version(
    Call(services, user): Call,
    PathParams((name, number)): PathParams<(String, u64)>,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<WorkflowVersionView> {
    services.workflows().version(&user, &name, number, query.stale).await.map(Json)
}

async fn set_paused<const IS_PAUSED: bool>(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
) -> JsonResult<WorkflowView> {
    services.workflows().set_paused(&user, &name, IS_PAUSED, &key).await.map(Json)
}

async fn remove(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
) -> Result<StatusCode, Problem> {
    services.workflows().remove(&user, &name, &key).await.map(no_content)
}

async fn schema(Call(services, user): Call, _: QueryParams<NoParameters>) -> JsonResult<Value> {
    services.workflows().schema(&user).map(Json)
}

async fn start_run(
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewRun>,
) -> Result<Response, Problem> {
    services.workflows().start_run(&user, &key, new).await.map(accepted)
}

async fn webhook(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
    request: Request,
) -> Result<Response, Problem> {
    let body = webhook_body(request).await?;
    services.workflows().webhook(&user, &name, &key, body).await.map(accepted)
}

/// Reads any JSON value, because some services send an array of events.
async fn webhook_body(request: Request) -> Result<Value, Problem> {
    if request.body().size_hint().exact() == Some(0) {
        return Ok(Value::Object(Map::new()));
    }
    let JsonBody(body) = JsonBody::<Value>::from_request(request, &()).await?;
    Ok(body)
}

async fn backfill(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewBackfill>,
) -> JsonResult<BackfillView> {
    services.workflows().backfill(&user, &name, &key, new).await.map(Json)
}

fn accepted(run: RunView) -> Response {
    let location = format!("/v1/runs/{}", escape(&run.summary.id));
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(run)).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LogQuery {
    step: Option<String>,
    item: Option<u32>,
}

async fn runs(
    Call(services, user): Call,
    QueryParams(query): QueryParams<RunQuery>,
) -> Result<PageResponse<RunView>, Problem> {
    let page = services.workflows().runs(&user, &query).await?;
    Ok(PageResponse::linked(page, |cursor| RunQuery { cursor: Some(cursor), ..query }))
}

async fn run(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<ShowQuery>,
) -> JsonResult<RunView> {
    services.workflows().run(&user, &id, query.wait()?, query.stale).await.map(Json)
}

async fn logs(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    QueryParams(LogQuery { step, item }): QueryParams<LogQuery>,
) -> JsonResult<Page<AttemptLog>> {
    services.workflows().logs(&user, &id, step, item).await.map(Json)
}

async fn cancel(
    PathParams(id): PathParams<String>,
    Change(services, user, key): Change,
) -> JsonResult<RunView> {
    services.workflows().cancel(&user, &id, &key).await.map(Json)
}

async fn retry(
    PathParams(id): PathParams<String>,
    Change(services, user, key): Change,
) -> JsonResult<RunView> {
    services.workflows().retry(&user, &id, &key).await.map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_webhook_takes_any_json() {
        for (text, expected) in [("", json!({})), (r#"[{"id": 1}]"#, json!([{"id": 1}])), ("7", json!(7))] {
            let request = Request::builder().header(header::CONTENT_TYPE, "application/json");
            let body = webhook_body(request.body(text.into()).unwrap()).await;
            assert_eq!(body.ok(), Some(expected));
        }
    }
}
