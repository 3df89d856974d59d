//! Checking, applying, pausing and removing workflows.

use dml_core::{
    ErrorCode, Scope,
    ledger::{Key, Namespace, Operation, WorkflowChange},
    workflow::Definition,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{NameQuery, NewWorkflow, Page, WorkflowCheck, WorkflowVersionView, WorkflowView},
    workflows::WorkflowQuery,
};
use dml_net_workflows::{self as workflows, WorkflowOptions};
use serde_json::Value;
use tokio::time::{Duration, timeout};

use super::{Workflows, query, triggers};
use crate::{
    Requester, Services,
    deployments::status::own_key,
    idempotency::IdempotencyKey,
    ledger::{UserLedger, limit},
    lookup::internal_error,
    pagination::parse_cursor,
};

/// The time for which a view waits for the state of a trigger's deployment.
const TRIGGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the compiler off the async threads, because it also prepares SQL.
async fn with_compiler<T: Send + 'static>(
    ledger: &UserLedger,
    compile: impl FnOnce(&WorkflowOptions) -> T + Send + 'static,
) -> Result<T, Problem> {
    let options = ledger.cx.worker.steps.options.clone();
    tokio::task::spawn_blocking(move || compile(&options)).await.map_err(internal_error)
}

/// Returns the key and the definition of the workflow that `source` describes.
pub(super) async fn compile(ledger: &UserLedger, source: String) -> Result<(Key, Definition), Problem> {
    let compiled = with_compiler(ledger, move |options| workflows::compile(&source, &options.custom)).await?;
    let (name, definition) = compiled.map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        Problem::of(ErrorCode::BadWorkflow, format!("the definition is invalid: {}", errors.join("; ")))
    })?;
    Ok((ledger.key(Namespace::Workflow, &name)?, definition))
}

/// Returns a workflow with the states of its triggers, and warnings about those that do not fire.
async fn view_with_warnings(
    services: &Services,
    user: &Requester,
    ledger: &UserLedger,
    key: &Key,
    stale: bool,
) -> Result<WorkflowView, Problem> {
    let mut view = query::workflow(ledger, key, stale).await?;
    // The workflow is still shown if its deployment cannot be read.
    if !view.triggers.is_empty()
        && let Ok(Ok(states)) =
            timeout(TRIGGER_TIMEOUT, Box::pin(triggers::states(services, user, key, stale, true))).await
    {
        view.notes.extend(states.iter().filter_map(triggers::warning));
        view.trigger_states = states;
    }
    Ok(view)
}

#[compile_once]
impl Workflows<'_> {
    /// Checks a definition without storing it.
    pub async fn check(&self, user: &Requester, new: NewWorkflow) -> Result<WorkflowCheck, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        with_compiler(&ledger, move |options| workflows::check_with(&new.source, &options.custom)).await
    }

    /// Makes a definition the version that triggers use.
    pub async fn apply(
        &self,
        user: &Requester,
        idempotency: &IdempotencyKey,
        new: NewWorkflow,
    ) -> Result<WorkflowView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let (mut key, definition) = compile(&ledger, new.source).await?;
        if let Some(owner) = new.owner {
            key = own_key(&ledger, Namespace::Workflow, &format!("{owner}:{}", key.name()))?;
        }
        let change =
            WorkflowChange::Define { definition: definition.into(), applies: true, pauses: new.paused };
        ledger.write(idempotency, &key, Operation::Workflow(change)).await?;
        view_with_warnings(self.0, user, &ledger, &key, false).await
    }

    /// Returns a page of workflows in name order.
    pub async fn list(&self, user: &Requester, names: &NameQuery) -> Result<Page<WorkflowView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let Some((owner, prefix)) = ledger.own_prefix(names) else {
            return Ok(Page { items: Vec::new(), next_cursor: None });
        };
        let list = WorkflowQuery::Workflows {
            owner,
            prefix,
            after: parse_cursor(names.cursor.as_deref())?,
            limit: limit(names)?,
        };
        let response = query::read(&ledger, list, names.stale).await?;
        Ok(Page { items: response.workflows, next_cursor: response.next_cursor })
    }

    /// Returns a workflow.
    pub async fn show(&self, user: &Requester, name: &str, stale: bool) -> Result<WorkflowView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        view_with_warnings(self.0, user, &ledger, &own_key(&ledger, Namespace::Workflow, name)?, stale).await
    }

    /// Returns the number of the version that a workflow's triggers use.
    pub(crate) async fn applied_version(&self, user: &Requester, name: &str) -> Result<Option<u64>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        Ok(query::workflow(&ledger, &own_key(&ledger, Namespace::Workflow, name)?, false).await?.version)
    }

    /// Returns a page of a workflow's versions, newest first.
    pub async fn versions(
        &self,
        user: &Requester,
        name: &str,
        names: &NameQuery,
    ) -> Result<Page<WorkflowVersionView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        let before = parse_cursor(names.cursor.as_deref())?.unwrap_or(u64::MAX);
        let list = WorkflowQuery::Versions { workflow: key.clone(), before, limit: limit(names)? };
        let (_, response) = query::read_workflow(&ledger, &key, list, names.stale).await?;
        Ok(Page { items: response.versions, next_cursor: response.next_cursor })
    }

    /// Returns a version of a workflow.
    pub async fn version(
        &self,
        user: &Requester,
        name: &str,
        number: u64,
        stale: bool,
    ) -> Result<WorkflowVersionView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        let list =
            WorkflowQuery::Versions { workflow: key.clone(), before: number.saturating_add(1), limit: 1 };
        let (_, mut response) = query::read_workflow(&ledger, &key, list, stale).await?;
        let found = response.versions.pop().filter(|found| found.version == number);
        found.ok_or_else(|| no_version(name, number))
    }

    /// Turns a workflow's triggers off or on.
    pub async fn set_paused(
        &self,
        user: &Requester,
        name: &str,
        is_paused: bool,
        idempotency: &IdempotencyKey,
    ) -> Result<WorkflowView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        ledger.write(idempotency, &key, Operation::Workflow(WorkflowChange::SetPaused(is_paused))).await?;
        query::workflow(&ledger, &key, false).await
    }

    /// Removes a workflow with its versions and runs.
    pub async fn remove(
        &self,
        user: &Requester,
        name: &str,
        idempotency: &IdempotencyKey,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        ledger.write(idempotency, &key, Operation::Workflow(WorkflowChange::Remove)).await.map(drop)
    }

    /// Returns the JSON Schema of definitions.
    pub fn schema(&self, user: &Requester) -> Result<Value, Problem> {
        self.0.authorize(user, Scope::Read).map(|_| workflows::schema())
    }
}

pub(super) fn no_version(name: &str, number: u64) -> Problem {
    Problem::not_found(format!("'{name}' has no version {number}: see `dml workflow show`"))
}
