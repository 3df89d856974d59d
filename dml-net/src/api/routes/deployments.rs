//! The operations on deployments and their tasks.

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::Json,
    literal,
    permission::Permission::{Read, Write},
    problem::Problem,
    routes::escape,
    view::{
        DeploymentView, DriftPoint, DriftView, LineageQuery, LineageView, NameQuery, NewDeployment, NewTask,
        NewWithdrawal, Page, TaskQuery, TaskView, VersionComparison, VersionComparisonQuery,
    },
};

use crate::api::{
    call::{Call, Change},
    extract::{JsonObject, NoParameters, PathParams, QueryParams, ShowQuery},
    operations::{Operations, content::text},
    responses::{JsonResult, PageResponse, no_content},
};

pub(super) fn declare(api: &mut Operations) {
    api.path_parameter("name", text(), "The deployment's name.");
    api.path_parameter("id", text(), "The task's ID.");
    declare_deployments(api);
    declare_promotion(api);
    declare_tasks(api);
}

fn declare_deployments(api: &mut Operations) {
    api.get("/v1/deployments", Read, list, "Lists deployments in name order")
        .name_filter()
        .stale_option()
        .page::<DeploymentView>();
    api.put("/v1/deployments/{name}", Write, deploy, "Creates a deployment, or starts a rollout")
        .description(
            "The version serves once all assigned workers have loaded it. Until then, it is `loading`.",
        )
        .idempotency_key()
        .json_request::<NewDeployment>()
        .json::<DeploymentView>("200", "The deployment.");
    api.get("/v1/deployments/{name}", Read, show, "Shows a deployment")
        .description(
            "After this response, no connected worker starts a request on a version that it does not list.",
        )
        .wait_option("the end of a rollout")
        .stale_option()
        .json::<DeploymentView>("200", "The deployment.");
    api.delete("/v1/deployments/{name}", Write, remove, "Removes a deployment")
        .description("It must have no unfinished tasks. Its models and the outputs of its tasks stay, and its log is deleted.")
        .idempotency_key()
        .no_content("The deployment was removed.");
    api.post("/v1/deployments/{name}/rollback", Write, roll_back, "Undoes the latest step of a deployment")
        .description(
            "Stops the rollout in progress, or else removes the canary or the shadow, or else starts a rollout of the \
             previous version. Unless it removes a shadow, it pauses the promotions by workflows.",
        )
        .idempotency_key()
        .json::<DeploymentView>("200", "The deployment.");
    api.post("/v1/deployments/{name}/resume", Write, resume, "Lets workflows promote again after a rollback")
        .json::<DeploymentView>("200", "The deployment.");
    api.get("/v1/deployments/{name}/drift", Read, drift, "Compares recent queries with the training data")
        .json::<Page<DriftView>>("200", "The drift of the serving version, and of the canary.");
    api.get("/v1/deployments/{name}/drift/history", Read, drift_history, "Shows drift over time")
        .query(
            "days",
            serde_json::json!({ "type": "integer", "minimum": 1, "maximum": 30 }),
            "The number of days. Defaults to 7.",
        )
        .json::<Page<DriftPoint>>("200", "The drift of each version by hour, oldest first.");
    let summary = "Traces a model back to the workflow steps and queries that produced it";
    api.get("/v1/lineage", Read, lineage, summary)
        .description("Give either `model` or `deployment`.")
        .query("model", text(), "A registered model as `NAME[@VERSION-or-ALIAS]`.")
        .query("deployment", text(), "A deployment, which stands for its serving version.")
        .json::<LineageView>("200", "The version, and the runs that led to it.");
}

fn declare_promotion(api: &mut Operations) {
    api.get(
        "/v1/deployments/{name}/comparison",
        Read,
        compare,
        "Compares two versions on the same logged queries",
    )
    .query(
        "challenger",
        text(),
        "The new version, as `NAME@NUMBER`. Defaults to the canary, or else to the shadow.",
    )
    .query("champion", text(), "The version to compare it with. Defaults to the serving one.")
    .query("since", text(), "The earliest time of a prediction: an age such as `7d`, a date or a time.")
    .query("until", text(), "The latest time of a prediction, in the same forms.")
    .json::<VersionComparison>("200", "The disagreement, and a paired test of each metric.");
    api.post("/v1/deployments/{name}/withdraw", Write, withdraw, "Removes a canary or a shadow")
        .description("Unlike a rollback, this never changes the serving version.")
        .idempotency_key()
        .json_request::<NewWithdrawal>()
        .json::<DeploymentView>("200", "The deployment, with a warning if it did not have the version.");
}

fn declare_tasks(api: &mut Operations) {
    api.post("/v1/deployments/{name}/tasks", Write, submit_task, "Submits a batch of queries")
        .description("The task is pinned to the version that is serving now.")
        .idempotency_key()
        .json_request::<NewTask>()
        .status_header("202", "Location", "The task's path.")
        .json::<TaskView>("202", "The task.");
    api.get("/v1/tasks", Read, tasks, "Lists the user's own tasks, newest first")
        .query("deployment", text(), "The only deployment whose tasks to list.")
        .page::<TaskView>();
    api.get("/v1/tasks/{id}", Read, task, "Shows a task")
        .wait_option("the task's end")
        .stale_option()
        .json::<TaskView>("200", "The task. Fetch its outputs from `/v1/files`.");
    api.post("/v1/tasks/{id}/cancel", Write, cancel_task, "Cancels a task")
        .idempotency_key()
        .json::<TaskView>("200", "The task. One that had already ended is unchanged.");
    api.delete("/v1/tasks/{id}", Write, remove_task, "Removes a task that has ended")
        .idempotency_key()
        .no_content("The task was removed. Its output stays.");
}

async fn deploy(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewDeployment>,
) -> JsonResult<DeploymentView> {
    services.deployments().deploy(&user, &name, &key, new).await.map(Json)
}

async fn list(
    Call(services, user): Call,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<DeploymentView>, Problem> {
    Ok(PageResponse::of_names(services.deployments().list(&user, &query).await?, query))
}

async fn show(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<ShowQuery>,
) -> JsonResult<DeploymentView> {
    services.deployments().show(&user, &name, query.wait()?, query.stale).await.map(Json)
}

async fn roll_back(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
) -> JsonResult<DeploymentView> {
    services.deployments().roll_back(&user, &name, &key).await.map(Json)
}

async fn resume(
    PathParams(name): PathParams<String>,
    Change(services, user, _): Change,
) -> JsonResult<DeploymentView> {
    services.deployments().resume_promotions(&user, &name).await.map(Json)
}

async fn compare(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<VersionComparisonQuery>,
) -> JsonResult<VersionComparison> {
    services.deployments().compare(&user, &name, &query).await.map(Json)
}

async fn withdraw(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewWithdrawal>,
) -> JsonResult<DeploymentView> {
    services.deployments().withdraw(&user, &name, &key, &new.model).await.map(Json)
}

async fn remove(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
) -> Result<StatusCode, Problem> {
    services.deployments().remove(&user, &name, &key).await.map(no_content)
}

async fn drift(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    _: QueryParams<NoParameters>,
) -> JsonResult<Page<DriftView>> {
    services.deployments().drift(&user, &name).await.map(Json)
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct DriftHistoryQuery {
    days: Option<u32>,
}

async fn drift_history(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<DriftHistoryQuery>,
) -> JsonResult<Page<DriftPoint>> {
    services.deployments().drift_history(&user, &name, query.days.unwrap_or(7)).await.map(Json)
}

async fn lineage(
    Call(services, user): Call,
    QueryParams(query): QueryParams<LineageQuery>,
) -> JsonResult<LineageView> {
    services.deployments().lineage(&user, query).await.map(Json)
}

async fn submit_task(
    PathParams(name): PathParams<String>,
    Change(services, user, key): Change,
    JsonObject(new): JsonObject<NewTask>,
) -> Result<Response, Problem> {
    services.deployments().submit_task(&user, &name, &key, new).await.map(accepted)
}

async fn tasks(
    Call(services, user): Call,
    QueryParams(query): QueryParams<TaskQuery>,
) -> Result<PageResponse<TaskView>, Problem> {
    let page = services.deployments().tasks(&user, &query).await?;
    Ok(PageResponse::linked(page, |cursor| literal!(TaskQuery { cursor: Some(cursor), ..query })))
}

async fn task(
    Call(services, user): Call,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<ShowQuery>,
) -> JsonResult<TaskView> {
    services.deployments().task(&user, &id, query.wait()?, query.stale).await.map(Json)
}

async fn cancel_task(
    PathParams(id): PathParams<String>,
    Change(services, user, key): Change,
) -> JsonResult<TaskView> {
    services.deployments().cancel_task(&user, &id, &key).await.map(Json)
}

async fn remove_task(
    PathParams(id): PathParams<String>,
    Change(services, user, key): Change,
) -> Result<StatusCode, Problem> {
    services.deployments().remove_task(&user, &id, &key).await.map(no_content)
}

fn accepted(task: TaskView) -> Response {
    let location = format!("/v1/tasks/{}", escape(&task.id));
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(task)).into_response()
}
