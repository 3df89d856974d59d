//! Submitting, showing, cancelling and removing batch tasks.

use std::time::Duration;

use dml_compute::table::condense;
use dml_core::{
    Digest, Scope,
    ledger::{Key, Namespace, Operation, TaskChange, TaskEnd},
    serving::TaskStatus,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    serving::StatusQuery,
    view::{NewTask, Page, Paging, TaskQuery, TaskState, TaskView},
};

use super::{
    Deployments,
    status::{self, own_key, version_name},
    submission,
};
use crate::{
    Requester,
    idempotency::IdempotencyKey,
    pagination::{check_limit, parse_cursor},
};

/// The number of hexadecimal digits in a task's ID.
const ID_DIGITS: usize = 16;

#[compile_once]
impl Deployments<'_> {
    /// Submits a batch of queries to the version that is serving now.
    pub async fn submit_task(
        &self,
        user: &Requester,
        name: &str,
        idempotency: &IdempotencyKey,
        new: NewTask,
    ) -> Result<TaskView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let deployment = own_key(&ledger, Namespace::Deployment, name)?;
        // A repeated request gets the same ID, and so finds the task that it has already created.
        let request = Digest::of_value(&(&deployment, &new));
        let id = &idempotency.command_id(&request).to_string()[..ID_DIGITS];
        let key = ledger.key(Namespace::Task, &format!("{}:{id}", deployment.owner()))?;
        let (change, notes) = submission::prepare(&ledger, &deployment, &key, new).await?;
        ledger.write_noted(idempotency, request, &key, Operation::Task(change), notes).await?;
        let task = view(status::task(&ledger, &key, false).await?, ledger.own());
        ledger.cx.worker.serving.wake();
        Ok(task)
    }

    /// Returns a page of tasks, newest first.
    pub async fn tasks(&self, user: &Requester, query: &TaskQuery) -> Result<Page<TaskView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let deployment = query
            .deployment
            .as_deref()
            .map(|name| own_key(&ledger, Namespace::Deployment, name))
            .transpose()?;
        let list = StatusQuery::Tasks {
            owner: deployment.as_ref().map_or(ledger.own(), Key::owner).into(),
            deployment: deployment.as_ref().map(|key| key.name().into()),
            before: parse_cursor(query.cursor.as_deref())?.unwrap_or(u64::MAX),
            limit: check_limit(query.limit.unwrap_or(Paging::default().limit))?,
        };
        let response = status::read(&ledger.cx, list, false).await?;
        let next_cursor =
            response.tasks.last().filter(|_| response.has_more).map(|last| last.task.number.to_string());
        let items = response.tasks.into_iter().map(|status| view(status, ledger.own())).collect();
        Ok(Page { items, next_cursor })
    }

    /// Returns a task once it has ended or `wait` has passed.
    pub async fn task(
        &self,
        user: &Requester,
        id: &str,
        wait: Duration,
        stale: bool,
    ) -> Result<TaskView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Task, id)?;
        let read = || status::task(&ledger, &key, stale);
        let status =
            status::poll(&ledger.cx, read, |status, waited| status.task.end.is_some() || waited >= wait)
                .await?;
        Ok(view(status, ledger.own()))
    }

    /// Cancels a task, unless it has ended.
    pub async fn cancel_task(
        &self,
        user: &Requester,
        id: &str,
        idempotency: &IdempotencyKey,
    ) -> Result<TaskView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let key = own_key(&ledger, Namespace::Task, id)?;
        ledger.write(idempotency, &key, Operation::Task(TaskChange::Cancel)).await?;
        Ok(view(status::task(&ledger, &key, false).await?, ledger.own()))
    }

    /// Removes a task that has ended.
    pub async fn remove_task(
        &self,
        user: &Requester,
        id: &str,
        idempotency: &IdempotencyKey,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let operation = Operation::Task(TaskChange::Remove);
        ledger.write(idempotency, &own_key(&ledger, Namespace::Task, id)?, operation).await.map(drop)
    }
}

fn view(status: TaskStatus, own: &str) -> TaskView {
    let TaskStatus { key, task, workers, .. } = status;
    let relative =
        |name: &str| if key.owner() == own { name.into() } else { format!("{}:{name}", key.owner()) };
    let (end, finished_ms) = task.end.unzip();
    let (state, outputs, error) = match end {
        None if workers.is_empty() => (TaskState::Ready, Vec::new(), None),
        None => (TaskState::Waiting, Vec::new(), None),
        Some(TaskEnd::Succeeded(file)) => (TaskState::Success, vec![relative(&file)], None),
        Some(TaskEnd::Failed(reason)) => (TaskState::Failed, Vec::new(), Some(reason)),
        Some(TaskEnd::Cancelled | _) => (TaskState::Cancelled, Vec::new(), None),
    };
    TaskView {
        id: key.relative_to(own),
        deployment: relative(&task.deployment),
        model: version_name(&key, &task.model, own),
        state,
        queries: task.queries,
        queries_done: task.queries_done,
        queries_failed: task.queries_failed,
        outputs,
        error,
        notes: condense(task.notes),
        workers,
        author: task.author,
        created_ms: task.created_ms,
        finished_ms,
        annotations: task.annotations,
    }
}
