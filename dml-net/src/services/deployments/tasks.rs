//! `/v1/tasks`: submitting, showing, cancelling and removing batch tasks.

use axum::http::{StatusCode, header};
use dml_core::{
    Digest,
    ledger::{Key, Namespace, Operation, TaskChange, TaskEnd},
    serving::TaskStatus,
};
use dml_net_protocol::{
    json::{Json, JsonBody},
    literal,
    problem::Problem,
    routes::escape,
    serving::StatusQuery,
    view::{NewTask, Page, Paging, TaskQuery, TaskState, TaskView},
};

use super::{
    status::{self, ShowQuery, own_key, version_name},
    submission,
};
use crate::{
    api::{
        extract::{Idempotent, NoParameters, PathParams, QueryParams},
        responses::PageResponse,
    },
    services::{
        ledger::UserLedger,
        pagination::{bad_cursor, check_limit},
    },
};

/// The number of hexadecimal digits in a task's ID.
const ID_DIGITS: usize = 16;

pub(crate) async fn submit(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
    JsonBody(new): JsonBody<NewTask>,
) -> Result<(StatusCode, [(header::HeaderName, String); 1], Json<TaskView>), Problem> {
    let deployment = own_key(&ledger, Namespace::Deployment, &name)?;
    // A repeated request gets the same ID, and so finds the task that it has already created.
    let request = Digest::of_value(&(&deployment, &new));
    let id = &idempotency.command_id(&request).to_string()[..ID_DIGITS];
    let key = ledger.key(Namespace::Task, &format!("{}:{id}", deployment.owner()))?;
    let change = submission::prepare(&ledger, &deployment, &key, new).await?;
    ledger.write_for(&idempotency, request, &key, Operation::Task(change)).await?;
    let task = view(status::task(&ledger, &key, false).await?, ledger.own());
    ledger.cx.worker.serving.wake();
    Ok((StatusCode::ACCEPTED, [(header::LOCATION, format!("/v1/tasks/{}", escape(&task.id)))], Json(task)))
}

pub(crate) async fn list(
    ledger: UserLedger,
    QueryParams(query): QueryParams<TaskQuery>,
) -> Result<PageResponse<TaskView>, Problem> {
    let deployment =
        query.deployment.as_deref().map(|name| own_key(&ledger, Namespace::Deployment, name)).transpose()?;
    let list = StatusQuery::Tasks {
        owner: deployment.as_ref().map_or(ledger.own(), Key::owner).into(),
        deployment: deployment.as_ref().map(|key| key.name().into()),
        before: query.cursor.as_deref().map_or(Ok(u64::MAX), str::parse).map_err(|_| bad_cursor())?,
        limit: check_limit(query.limit.unwrap_or(Paging::default().limit))?,
    };
    let response = status::read(&ledger.cx, list, false).await?;
    let next_cursor =
        response.tasks.last().filter(|_| response.has_more).map(|last| last.task.number.to_string());
    let items = response.tasks.into_iter().map(|status| view(status, ledger.own())).collect();
    Ok(PageResponse::linked(Page { items, next_cursor }, |cursor| {
        literal!(TaskQuery { cursor: Some(cursor), ..query })
    }))
}

pub(crate) async fn show(
    ledger: UserLedger,
    PathParams(id): PathParams<String>,
    QueryParams(query): QueryParams<ShowQuery>,
) -> Result<Json<TaskView>, Problem> {
    let key = own_key(&ledger, Namespace::Task, &id)?;
    let wait = query.wait()?;
    let read = || status::task(&ledger, &key, query.stale);
    let status =
        status::poll(&ledger.cx, read, |status, waited| status.task.end.is_some() || waited >= wait).await?;
    Ok(Json(view(status, ledger.own())))
}

pub(crate) async fn cancel(
    ledger: UserLedger,
    PathParams(id): PathParams<String>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<Json<TaskView>, Problem> {
    let key = own_key(&ledger, Namespace::Task, &id)?;
    ledger.write(&idempotency, &key, Operation::Task(TaskChange::Cancel)).await?;
    Ok(Json(view(status::task(&ledger, &key, false).await?, ledger.own())))
}

pub(crate) async fn remove(
    ledger: UserLedger,
    PathParams(id): PathParams<String>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    ledger
        .write(&idempotency, &own_key(&ledger, Namespace::Task, &id)?, Operation::Task(TaskChange::Remove))
        .await?;
    Ok(StatusCode::NO_CONTENT)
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
    literal!(TaskView {
        id: key.relative_to(own),
        deployment: relative(&task.deployment),
        model: version_name(&key, &task.model, own),
        state,
        queries: task.queries,
        queries_done: task.queries_done,
        queries_failed: task.queries_failed,
        outputs,
        error,
        workers,
        author: task.author,
        created_ms: task.created_ms,
        finished_ms,
        annotations: task.annotations,
    })
}
