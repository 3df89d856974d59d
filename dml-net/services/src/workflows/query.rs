//! Reads of workflows and runs from the scheduler, on behalf of a user.

use dml_core::{ErrorCode, ledger::Key};
use dml_net_protocol::{
    problem::Problem,
    view::{RunView, WorkflowView},
    workflows::{WorkflowQuery, WorkflowRequest, WorkflowResponse},
};

use crate::{deployments::status::not_found, ledger::UserLedger};

pub(crate) async fn read(
    ledger: &UserLedger,
    query: WorkflowQuery,
    is_stale: bool,
) -> Result<WorkflowResponse, Problem> {
    ledger
        .cx
        .worker
        .link
        .query_workflows(&WorkflowRequest { query, own: ledger.own().into(), is_stale })
        .await
}

/// Performs a query about one workflow, and fails if that does not exist.
pub(super) async fn read_workflow(
    ledger: &UserLedger,
    key: &Key,
    query: WorkflowQuery,
    is_stale: bool,
) -> Result<(WorkflowView, WorkflowResponse), Problem> {
    let mut response = read(ledger, query, is_stale).await?;
    Ok((response.workflows.pop().ok_or_else(|| not_found(key, ledger.own()))?, response))
}

pub(crate) async fn workflow(
    ledger: &UserLedger,
    key: &Key,
    is_stale: bool,
) -> Result<WorkflowView, Problem> {
    Ok(read_workflow(ledger, key, WorkflowQuery::Workflow(key.clone()), is_stale).await?.0)
}

/// Returns the run whose ID starts with the name of `prefix`.
pub(crate) async fn run(ledger: &UserLedger, prefix: &Key, is_stale: bool) -> Result<RunView, Problem> {
    only_run(ledger, prefix, read(ledger, WorkflowQuery::Run(prefix.clone()), is_stale).await?.runs)
}

pub(super) fn only_run(
    ledger: &UserLedger,
    prefix: &Key,
    mut runs: Vec<RunView>,
) -> Result<RunView, Problem> {
    if runs.len() > 1 {
        let detail = format!("the IDs of several runs start with '{}': give more of it", prefix.name());
        return Err(Problem::of(ErrorCode::AmbiguousId, detail));
    }
    runs.pop().ok_or_else(|| not_found(prefix, ledger.own()))
}
