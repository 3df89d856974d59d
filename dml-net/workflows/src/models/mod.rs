//! The steps that train, evaluate, register and deploy models. They call the REST API, as a user would.

mod alias;
mod checks;
mod compare;
mod deploy;
mod deployment;
mod evaluate;
mod lineage;
mod once;
mod predict;
mod prediction_log;
mod promote;
mod recency;
mod register;
mod skew;
mod train;
mod tune;

use dml_compute::metrics::{DEVIANCES, ranking_metrics};
use dml_core::{ErrorCode, Task};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Map, json};

pub(crate) use self::{
    alias::Alias,
    compare::Compare,
    deploy::Deploy,
    deployment::DeploymentStep,
    evaluate::Evaluate,
    predict::Predict,
    prediction_log::{LogStep, OutcomesStep},
    promote::Promote,
    register::Register,
    train::Train,
    tune::Tune,
};
use dml_net_client::ClientError;

/// Returns the metrics of all tasks.
fn metric_names() -> Vec<&'static str> {
    let tasks = [Task::Classification, Task::Regression].into_iter();
    tasks
        .flat_map(|task| ranking_metrics(task, 2, []))
        .chain([dml_core::Metric::Pinball.name()])
        .chain(DEVIANCES)
        .collect()
}

/// Returns a schema that names every metric, so that checking a definition finds a misspelled one.
fn metrics_schema(_: &mut SchemaGenerator) -> Schema {
    let names = metric_names().into_iter().chain([dml_core::Metric::Mase.name(), "seasonal_naive_mase"]);
    let properties = Map::from_iter(names.map(|name| (name.to_string(), json!({"type": "number"}))));
    json_schema!({"type": "object", "properties": properties})
}

/// Converts a 404 to `None`.
fn if_found<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(None),
        other => other.map(Some),
    }
}

/// Returns `true` if a write failed because the name was not at the expected version.
fn is_version_conflict(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem(problem) if problem.is(ErrorCode::VersionConflict))
}
