//! The operations on deployments and their tasks.

use dml_net_protocol::view::{
    DeploymentView, DriftView, LineageView, NewDeployment, NewTask, Page, TaskView,
};

use crate::api::operations::{Operation, Operations, content::text};

pub(super) fn declare(api: &mut Operations) {
    describe_deployments(api);
    describe_tasks(api);
}

fn on_deployment<'a>(
    api: &'a mut Operations,
    method: &'static str,
    path: &'static str,
    summary: &str,
) -> Operation<'a> {
    api.operation(method, path, summary).path("name", text(), "The deployment's name.")
}

fn describe_deployments(api: &mut Operations) {
    let view = api.json_body::<DeploymentView>();
    let page = api.json_body::<Page<DeploymentView>>();
    api.operation("get", "/v1/deployments", "Lists deployments in name order")
        .name_filter()
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page]);
    let new = api.json_body::<NewDeployment>();
    on_deployment(api, "put", "/v1/deployments/{name}", "Creates a deployment, or starts a rollout")
        .description(
            "The version serves once all assigned workers have loaded it. Until then, it is `loading`.",
        )
        .idempotency_key()
        .request_body([new])
        .response("200", "The deployment.", [view.clone()]);
    on_deployment(api, "get", "/v1/deployments/{name}", "Shows a deployment")
        .description(
            "After this response, no connected worker starts a request on a version that it does not list.",
        )
        .query(
            "wait",
            text(),
            "The longest time to wait for the end of a rollout, such as `30s`; at most 5 minutes.",
        )
        .stale_option()
        .response("200", "The deployment.", [view.clone()]);
    on_deployment(api, "delete", "/v1/deployments/{name}", "Removes a deployment")
        .description("It must have no unfinished tasks. Its models and the outputs of its tasks stay.")
        .idempotency_key()
        .response("204", "The deployment was removed.", []);
    on_deployment(api, "post", "/v1/deployments/{name}/rollback", "Undoes the latest step of a deployment")
        .description(
            "Stops the rollout in progress, or else removes the canary, or else starts a rollout of the previous version.",
        )
        .idempotency_key()
        .response("200", "The deployment.", [view]);
    let drift = api.json_body::<Page<DriftView>>();
    on_deployment(
        api,
        "get",
        "/v1/deployments/{name}/drift",
        "Compares recent queries with the training data",
    )
    .response("200", "The drift of the serving version, and of the canary.", [drift]);
    let lineage = api.json_body::<LineageView>();
    api.operation(
        "get",
        "/v1/lineage",
        "Traces a model back to the workflow steps and queries that produced it",
    )
    .description("Give either `model` or `deployment`.")
    .query("model", text(), "A registered model as `NAME[@VERSION-or-ALIAS]`.")
    .query("deployment", text(), "A deployment, which stands for its serving version.")
    .response("200", "The version, and the runs that led to it.", [lineage]);
}

fn describe_tasks(api: &mut Operations) {
    let view = api.json_body::<TaskView>();
    let new = api.json_body::<NewTask>();
    on_deployment(api, "post", "/v1/deployments/{name}/tasks", "Submits a batch of queries")
        .description("The task is pinned to the version that is serving now.")
        .idempotency_key()
        .request_body([new])
        .status_header("202", "Location", "The task's path.")
        .response("202", "The task.", [view.clone()]);
    let page = api.json_body::<Page<TaskView>>();
    api.operation("get", "/v1/tasks", "Lists the user's own tasks, newest first")
        .query("deployment", text(), "The only deployment whose tasks to list.")
        .paging()
        .response("200", "One page of results.", [page]);
    api.operation("get", "/v1/tasks/{id}", "Shows a task")
        .query(
            "wait",
            text(),
            "The longest time to wait for the task's end, such as `30s`; at most 5 minutes.",
        )
        .stale_option()
        .response("200", "The task. Fetch its outputs from `/v1/files`.", [view.clone()]);
    api.operation("post", "/v1/tasks/{id}/cancel", "Cancels a task").idempotency_key().response(
        "200",
        "The task. One that had already ended is unchanged.",
        [view],
    );
    api.operation("delete", "/v1/tasks/{id}", "Removes a task that has ended").idempotency_key().response(
        "204",
        "The task was removed. Its output stays.",
        [],
    );
}
