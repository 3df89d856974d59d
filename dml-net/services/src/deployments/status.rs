//! Reads of deployments and tasks from the coordinator, on behalf of a user.

use std::time::Duration;

use dml_core::{
    ErrorCode,
    ledger::{Deployment, Key, ModelVersion, Namespace, Reference, Selector},
    serving::{DeploymentStatus, TaskStatus},
};
use dml_net_protocol::{
    problem::Problem,
    serving::{StatusQuery, StatusRequest, StatusResponse},
};
use dml_net_worker::audit;
use tokio::time::{Instant, sleep};

use crate::{Context, ledger::UserLedger};

/// The bounds of the interval at which a waiting request polls. It grows with the time waited.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn not_found(key: &Key, own: &str) -> Problem {
    let noun = key.namespace().name();
    Problem::not_found(format!("there is no {noun} '{}': `dml {noun} ls` lists them", key.relative_to(own)))
}

pub(crate) fn undeployed(key: &Key, own: &str) -> Problem {
    let detail = format!(
        "the deployment '{}' takes no queries until its workers have loaded a model: see `dml deployment \
         show`",
        key.relative_to(own)
    );
    Problem::of(ErrorCode::Undeployed, detail)
}

/// Parses the name of a deployment, a task, a workflow or a run. Those of other owners do not exist, except for an administrator.
pub(crate) fn own_key(ledger: &UserLedger, namespace: Namespace, name: &str) -> Result<Key, Problem> {
    let key = ledger.key(namespace, name)?;
    if !ledger.may_write(&key) {
        audit::conceal(key.relative_to(ledger.own()));
        return Err(not_found(&key, ledger.own()));
    }
    Ok(key)
}

/// Returns the text with which the owner `own` refers to a version that the deployment or the task `referrer` uses.
pub(crate) fn version_name(referrer: &Key, version: &ModelVersion, own: &str) -> String {
    format!("{}@{}", version.key(referrer).relative_to(own), version.number)
}

/// Parses a result of [`version_name`], and returns it without the owner.
pub(super) fn parse_version(referrer: &Key, text: &str) -> Result<String, Problem> {
    let relative = text.strip_prefix(&format!("{}:", referrer.owner())).unwrap_or(text);
    if let Ok(Reference { name, selector: Some(Selector::Number(number)), .. }) = Reference::parse(relative) {
        return Ok(format!("{name}@{number}"));
    }
    Err(Problem::of(ErrorCode::BadQuery, "give the version as NAME@NUMBER, as `dml deployment show` does"))
}

pub(crate) async fn read(
    cx: &Context,
    query: StatusQuery,
    allows_stale: bool,
) -> Result<StatusResponse, Problem> {
    cx.worker.link.serving_status(&StatusRequest { query, allows_stale }).await
}

pub(crate) async fn deployment(
    ledger: &UserLedger,
    key: &Key,
    stale: bool,
) -> Result<DeploymentStatus, Problem> {
    let response =
        read(&ledger.cx, StatusQuery::Deployment { key: key.clone(), files: false }, stale).await?;
    response.deployments.into_iter().next().ok_or_else(|| not_found(key, ledger.own()))
}

/// Returns the durable state of a deployment, if it exists.
pub(super) async fn find_deployment(ledger: &UserLedger, key: &Key) -> Result<Option<Deployment>, Problem> {
    Ok(if_found(deployment(ledger, key, false).await)?.map(|status| status.deployment))
}

/// Converts a 404 to `None`.
pub(crate) fn if_found<T>(result: Result<T, Problem>) -> Result<Option<T>, Problem> {
    match result {
        Err(problem) if problem.status == 404 => Ok(None),
        found => found.map(Some),
    }
}

pub(crate) async fn task(ledger: &UserLedger, key: &Key, stale: bool) -> Result<TaskStatus, Problem> {
    let response = read(&ledger.cx, StatusQuery::Task(key.clone()), stale).await?;
    response.tasks.into_iter().next().ok_or_else(|| not_found(key, ledger.own()))
}

/// Repeats a read until `is_done` accepts its result and the time waited so far, or the worker stops.
pub(crate) async fn poll<T, F: Future<Output = Result<T, Problem>>>(
    cx: &Context,
    read: impl Fn() -> F,
    mut is_done: impl FnMut(&T, Duration) -> bool,
) -> Result<T, Problem> {
    let started = Instant::now();
    loop {
        let value = read().await?;
        if is_done(&value, started.elapsed()) || cx.worker.is_stopping() {
            return Ok(value);
        }
        sleep((started.elapsed() / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}
