//! The operations on workflows and their runs.

use dml_net_protocol::view::{
    AttemptLog, BackfillView, NewBackfill, NewRun, NewWorkflow, Page, RunView, WorkflowCheck,
    WorkflowVersionView, WorkflowView,
};
use serde_json::{Map, Value, json};

use crate::api::operations::{Operation, Operations, content::text};

pub(super) fn declare(api: &mut Operations) {
    describe_definitions(api);
    describe_starts(api);
    describe_runs(api);
}

fn on_workflow<'a>(
    api: &'a mut Operations,
    method: &'static str,
    path: &'static str,
    summary: &str,
) -> Operation<'a> {
    api.operation(method, path, summary).path("name", text(), "The workflow's name.")
}

fn describe_definitions(api: &mut Operations) {
    let new = api.json_body::<NewWorkflow>();
    let view = api.json_body::<WorkflowView>();
    let check = api.json_body::<WorkflowCheck>();
    api.operation("post", "/v1/workflow-checks", "Checks a definition without storing it")
        .request_body([new.clone()])
        .response("200", "The errors, or the structure of a valid definition.", [check]);
    let schema = api.json_body::<Map<String, Value>>();
    api.operation("get", "/v1/workflow-schema", "Returns the JSON Schema of definitions").response(
        "200",
        "The schema.",
        [schema],
    );
    api.operation("post", "/v1/workflows", "Applies a definition")
        .description("It becomes the version that triggers use. An unchanged definition adds no version.")
        .idempotency_key()
        .request_body([new])
        .response("200", "The workflow.", [view.clone()]);
    let page = api.json_body::<Page<WorkflowView>>();
    api.operation("get", "/v1/workflows", "Lists workflows in name order")
        .name_filter()
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page]);
    on_workflow(api, "get", "/v1/workflows/{name}", "Shows a workflow").stale_option().response(
        "200",
        "The workflow.",
        [view.clone()],
    );
    on_workflow(api, "delete", "/v1/workflows/{name}", "Removes a workflow with its versions and runs")
        .description("All its runs must have ended.")
        .idempotency_key()
        .response("204", "The workflow was removed.", []);
    let page = api.json_body::<Page<WorkflowVersionView>>();
    on_workflow(api, "get", "/v1/workflows/{name}/versions", "Lists a workflow's versions, newest first")
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page]);
    let version = api.json_body::<WorkflowVersionView>();
    on_workflow(api, "get", "/v1/workflows/{name}/versions/{version}", "Shows a version of a workflow")
        .path("version", json!({"type": "integer", "minimum": 1}), "The version's number.")
        .stale_option()
        .response("200", "The version.", [version]);
    on_workflow(api, "post", "/v1/workflows/{name}/pause", "Turns a workflow's triggers off")
        .idempotency_key()
        .response("200", "The workflow.", [view.clone()]);
    on_workflow(api, "post", "/v1/workflows/{name}/resume", "Turns a workflow's triggers on")
        .description("The times and events of the pause get no runs.")
        .idempotency_key()
        .response("200", "The workflow.", [view]);
}

fn describe_starts(api: &mut Operations) {
    let view = api.json_body::<RunView>();
    let new = api.json_body::<NewRun>();
    api.operation("post", "/v1/runs", "Starts a run")
        .idempotency_key()
        .request_body([new])
        .status_header("202", "Location", "The run's path.")
        .response("202", "The run.", [view.clone()]);
    let body = api.json_body::<Value>();
    on_workflow(api, "post", "/v1/workflows/{name}/webhook", "Calls a workflow's webhook")
        .description("The body becomes `run.event`. Its fields that are named like parameters set them.")
        .idempotency_key()
        .optional_request_body([body])
        .status_header("202", "Location", "The run's path.")
        .response("202", "The run.", [view]);
    let new = api.json_body::<NewBackfill>();
    let backfill = api.json_body::<BackfillView>();
    on_workflow(api, "post", "/v1/workflows/{name}/backfill", "Queues runs for past scheduled times")
        .idempotency_key()
        .request_body([new])
        .response("200", "The run of each time.", [backfill]);
}

fn describe_runs(api: &mut Operations) {
    let view = api.json_body::<RunView>();
    let page = api.json_body::<Page<RunView>>();
    let states = json!({"type": "string", "enum": ["queued", "running", "succeeded", "failed", "cancelled", "skipped"]});
    api.operation("get", "/v1/runs", "Lists the user's own runs, newest first")
        .query("workflow", text(), "The only workflow whose runs to list.")
        .query("state", states, "The only state to list.")
        .paging()
        .response("200", "One page of results. The steps have no outputs.", [page]);
    api.operation("get", "/v1/runs/{id}", "Shows a run")
        .query(
            "wait",
            text(),
            "The longest time to wait for the run's end, such as `30s`; at most 5 minutes.",
        )
        .stale_option()
        .response("200", "The run.", [view.clone()]);
    let logs = api.json_body::<Page<AttemptLog>>();
    api.operation("get", "/v1/runs/{id}/logs", "Returns the log of each attempt in a run")
        .query("step", text(), "The only step to include.")
        .query("item", json!({"type": "integer", "minimum": 0, "maximum": 999}), "The only item to include.")
        .response("200", "The logs.", [logs]);
    api.operation("post", "/v1/runs/{id}/cancel", "Cancels a run").idempotency_key().response(
        "200",
        "The run. One that had already ended is unchanged.",
        [view.clone()],
    );
    api.operation("post", "/v1/runs/{id}/retry", "Continues a run from the steps that did not succeed")
        .idempotency_key()
        .response("200", "The run.", [view]);
}
