//! Showing, cancelling and retrying runs, and reading their logs.

use std::time::Duration;

use dml_core::{
    Digest, Scope,
    ledger::{Namespace, Operation, RunChange},
};
use dml_net_client::link::Link;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{AttemptLog, Page, Paging, RunQuery, RunView},
    workflows::WorkflowQuery,
};

use super::{Workflows, query};
use crate::{
    Requester,
    deployments::status::{own_key, poll},
    idempotency::IdempotencyKey,
    ledger::UserLedger,
    pagination::{check_limit, parse_cursor},
};

/// The size of the logs in one response, above which further ones must be requested by step and item.
const MAX_LOG_BYTES: usize = 16 << 20;

#[compile_once]
impl Workflows<'_> {
    /// Returns a page of runs, newest first.
    pub async fn runs(&self, user: &Requester, runs: &RunQuery) -> Result<Page<RunView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let workflow = runs.workflow.as_deref().map(|name| own_key(&ledger, Namespace::Workflow, name));
        let list = WorkflowQuery::Runs {
            workflow: workflow.transpose()?,
            state: runs.state,
            before: parse_cursor(runs.cursor.as_deref())?.unwrap_or(u64::MAX),
            limit: check_limit(runs.limit.unwrap_or(Paging::default().limit))?,
        };
        let response = query::read(&ledger, list, false).await?;
        Ok(Page { items: response.runs, next_cursor: response.next_cursor })
    }

    /// Returns a run once it has ended or `wait` has passed.
    pub async fn run(
        &self,
        user: &Requester,
        id: &str,
        wait: Duration,
        stale: bool,
    ) -> Result<RunView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let prefix = own_key(&ledger, Namespace::Run, id)?;
        let read = || query::run(&ledger, &prefix, stale);
        poll(&ledger.cx, read, |run, waited| run.summary.state.is_final() || waited >= wait).await
    }

    /// Returns the log of each attempt in a run, or only those of a step or an item.
    pub async fn logs(
        &self,
        user: &Requester,
        id: &str,
        step: Option<String>,
        item: Option<u32>,
    ) -> Result<Page<AttemptLog>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let prefix = own_key(&ledger, Namespace::Run, id)?;
        let logs = WorkflowQuery::Logs { run: prefix.clone(), step: step.clone(), item };
        let response = query::read(&ledger, logs, false).await?;
        let run = query::only_run(&ledger, &prefix, response.runs)?;
        if let Some(step) = step.filter(|step| !run.steps.contains_key(step)) {
            let detail = format!("the run has no step '{step}': `dml run show` lists them");
            return Err(Problem::not_found(detail));
        }
        let mut items = Vec::new();
        let mut bytes = 0;
        for (mut log, content) in response.logs {
            log.text = match content {
                Some(_) if bytes > MAX_LOG_BYTES => {
                    "(omitted for its size: request this step and item alone)\n".into()
                }
                Some(content) => stored_log(&ledger.cx.worker.link, content).await?,
                None => log.text,
            };
            bytes += log.text.len();
            items.push(log);
        }
        Ok(Page { items, next_cursor: None })
    }

    /// Cancels a run, unless it has ended.
    pub async fn cancel(
        &self,
        user: &Requester,
        id: &str,
        idempotency: &IdempotencyKey,
    ) -> Result<RunView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        change(&ledger, id, idempotency, RunChange::Cancel).await
    }

    /// Continues a run from the steps that did not succeed.
    pub async fn retry(
        &self,
        user: &Requester,
        id: &str,
        idempotency: &IdempotencyKey,
    ) -> Result<RunView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        change(&ledger, id, idempotency, RunChange::Retry).await
    }
}

async fn stored_log(link: &Link, content: Digest) -> Result<String, Problem> {
    let Some(chunk) = link.content_chunks(content).await?.and_then(|mut chunks| chunks.pop()) else {
        return Ok("(this log is on no reachable db node)\n".into());
    };
    Ok(String::from_utf8_lossy(&link.blob(chunk.digest).await?).into_owned())
}

async fn change(
    ledger: &UserLedger,
    id: &str,
    idempotency: &IdempotencyKey,
    change: RunChange,
) -> Result<RunView, Problem> {
    let run = query::run(ledger, &own_key(ledger, Namespace::Run, id)?, false).await?;
    let key = ledger.key(Namespace::Run, &run.summary.id)?;
    ledger.write(idempotency, &key, Operation::Run(change)).await?;
    query::run(ledger, &key, false).await
}
