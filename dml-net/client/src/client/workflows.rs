//! The [`Client`] calls for workflows and their runs. A name or an ID may be preceded by `OWNER:`.

use std::time::Duration;

use dml_net_protocol::{
    compile_once,
    routes::{escape, query},
    view::{
        AttemptLog, BackfillView, NameQuery, NewBackfill, NewRun, NewWorkflow, Page, RunQuery, RunView,
        TriggerState, WorkflowCheck, WorkflowVersionView, WorkflowView,
    },
};
use hyper::Method;
use serde_json::Value;

use super::request::json;
use crate::{Client, ClientError};

/// The longest time between two updates of a watched run.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// The number of consecutive temporary errors that end a watch.
const MAX_WATCH_FAILURES: u32 = 10;

fn workflow_path(name: &str) -> String {
    format!("/v1/workflows/{}", escape(name))
}

fn run_path(id: &str) -> String {
    format!("/v1/runs/{}", escape(id))
}

#[compile_once]
impl Client {
    /// Checks a definition without storing it.
    pub async fn check_workflow(&self, new: &NewWorkflow) -> Result<WorkflowCheck, ClientError> {
        self.post("/v1/workflow-checks", new).await
    }

    /// Stores a definition and makes it the version that triggers use. An unchanged one adds no version.
    pub async fn apply_workflow(&self, new: &NewWorkflow) -> Result<WorkflowView, ClientError> {
        self.post("/v1/workflows", new).await
    }

    /// Returns a page of workflows in name order.
    pub async fn workflows(&self, query: &NameQuery) -> Result<Page<WorkflowView>, ClientError> {
        self.get(&format!("/v1/workflows{query}")).await
    }

    /// Returns a workflow.
    pub async fn workflow(&self, name: &str) -> Result<WorkflowView, ClientError> {
        self.get(&workflow_path(name)).await
    }

    /// Returns the states of a workflow's triggers on conditions, however long their logs take to read.
    pub async fn trigger_states(&self, name: &str) -> Result<Vec<TriggerState>, ClientError> {
        let page: Page<TriggerState> = self.get(&format!("{}/triggers", workflow_path(name))).await?;
        Ok(page.items)
    }

    /// Returns a page of a workflow's versions, newest first.
    pub async fn workflow_versions(
        &self,
        name: &str,
        query: &NameQuery,
    ) -> Result<Page<WorkflowVersionView>, ClientError> {
        self.get(&format!("{}/versions{query}", workflow_path(name))).await
    }

    /// Returns one version of a workflow.
    pub async fn workflow_version(
        &self,
        name: &str,
        version: u64,
    ) -> Result<WorkflowVersionView, ClientError> {
        self.get(&format!("{}/versions/{version}", workflow_path(name))).await
    }

    /// Stops a workflow's triggers from starting runs. Existing runs continue.
    pub async fn pause_workflow(&self, name: &str) -> Result<WorkflowView, ClientError> {
        json(self.send_empty(Method::POST, &format!("{}/pause", workflow_path(name))).await?).await
    }

    /// Lets a workflow's triggers start runs again. The times and events of the pause get none.
    pub async fn resume_workflow(&self, name: &str) -> Result<WorkflowView, ClientError> {
        json(self.send_empty(Method::POST, &format!("{}/resume", workflow_path(name))).await?).await
    }

    /// Queues a run for each scheduled time in a past range that has not had one, or with [`NewBackfill::rerun`], for all.
    pub async fn backfill(&self, name: &str, new: &NewBackfill) -> Result<BackfillView, ClientError> {
        self.post(&format!("{}/backfill", workflow_path(name)), new).await
    }

    /// Calls a workflow's webhook. The fields of `body` that are named like parameters set them.
    pub async fn call_webhook(&self, name: &str, body: &Value) -> Result<RunView, ClientError> {
        self.post(&format!("{}/webhook", workflow_path(name)), body).await
    }

    /// Removes a workflow with its versions and runs, all of which must have ended.
    pub async fn remove_workflow(&self, name: &str) -> Result<(), ClientError> {
        self.send_empty(Method::DELETE, &workflow_path(name)).await.map(drop)
    }

    /// Starts a run, even if the workflow is paused.
    pub async fn start_run(&self, new: &NewRun) -> Result<RunView, ClientError> {
        self.post("/v1/runs", new).await
    }

    /// Returns a page of the user's runs, newest first.
    pub async fn runs(&self, query: &RunQuery) -> Result<Page<RunView>, ClientError> {
        self.get(&format!("/v1/runs{query}")).await
    }

    /// Returns a run as soon as it has ended, or after `wait`. A unique prefix of the ID is enough.
    pub async fn run(&self, id: &str, wait: Duration) -> Result<RunView, ClientError> {
        self.get(&format!("{}?wait={}ms", run_path(id), wait.as_millis())).await
    }

    /// Watches a run until it ends and returns its final state. Calls `on_update` with every observed state,
    /// including the final one. It outlasts a change of leader and the loss of a worker.
    pub async fn watch_run(
        &self,
        id: &str,
        mut on_update: impl FnMut(&RunView),
    ) -> Result<RunView, ClientError> {
        let mut failures = 0;
        loop {
            match self.run(id, WATCH_INTERVAL).await {
                Ok(run) => {
                    failures = 0;
                    on_update(&run);
                    if run.summary.state.is_final() {
                        return Ok(run);
                    }
                }
                Err(ClientError::Problem(problem)) if problem.status != 503 => return Err(problem.into()),
                Err(error) if failures >= MAX_WATCH_FAILURES => return Err(error),
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    /// Returns the log of each attempt in a run, optionally of one step, or of one of its items.
    pub async fn run_logs(
        &self,
        id: &str,
        step: Option<&str>,
        item: Option<u32>,
    ) -> Result<Vec<AttemptLog>, ClientError> {
        let item = item.map(|item| item.to_string());
        let pairs = [("step", step), ("item", item.as_deref())];
        let query = query(pairs.into_iter().filter_map(|(name, value)| Some((name, value?))));
        Ok(self.get::<Page<AttemptLog>>(&format!("{}/logs{query}", run_path(id))).await?.items)
    }

    /// Cancels a run. One that has already ended stays as it is.
    pub async fn cancel_run(&self, id: &str) -> Result<RunView, ClientError> {
        json(self.send_empty(Method::POST, &format!("{}/cancel", run_path(id))).await?).await
    }

    /// Continues a failed or cancelled run from the steps that did not succeed.
    pub async fn retry_run(&self, id: &str) -> Result<RunView, ClientError> {
        json(self.send_empty(Method::POST, &format!("{}/retry", run_path(id))).await?).await
    }
}
