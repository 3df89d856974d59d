//! `dml lineage`: traces a deployed or registered model back to its source queries.

use std::collections::BTreeMap;

use dml_net::{
    protocol::format::{ago, plain_value},
    view::{LineageQuery, LineageView, RunLineage, StepLineage},
};
use serde_json::Value;

use crate::cli::{
    connect::Session,
    console::{field_list, name_or_id},
    error::CliError,
};

pub(crate) async fn run(session: &Session<'_>, name: &str) -> Result<(), CliError> {
    let fetch = async |query| session.client.lineage(&query).await.map_err(CliError::from);
    let lineage = if name.contains('@') {
        fetch(LineageQuery::model(name)).await?
    } else {
        match fetch(LineageQuery::deployment(name)).await {
            Err(error) if error.is_not_found() => {
                fetch(LineageQuery::model(name)).await.map_err(|error| {
                    if !error.is_not_found() {
                        return error;
                    }
                    CliError::missing_resource(format!("there is no deployment or registered model '{name}'"))
                        .hint("`dml deployment ls` and `dml model registry` list them")
                })?
            }
            other => other?,
        }
    };
    session.console.show(&lineage, || describe(&lineage))
}

fn describe(LineageView { model, runs, .. }: &LineageView) -> String {
    let origin = &model.lineage;
    let fields = field_list([
        ("registered", Some(format!("{} by {}", ago(model.created_ms), model.author))),
        ("copied from", origin.source.clone()),
        ("training", origin.training.map(|id| name_or_id(origin.training_name.as_ref(), &id))),
        ("dataset", origin.dataset.map(|id| name_or_id(origin.dataset_name.as_ref(), &id))),
    ]);
    let mut sections = vec![format!("{}@{} ({})\n{fields}", model.name, model.version, origin.kind)];
    for run in runs {
        sections.push(describe_run(run));
        sections.extend(run.steps.iter().map(describe_step));
    }
    if runs.is_empty() {
        sections.push(match model.tags.get(RunLineage::RUN_TAG) {
            Some(run) => {
                format!("The run {run} registered it, but that record was removed or has another owner.")
            }
            None => "No workflow registered this version.".into(),
        });
    }
    sections.join("\n\n")
}

fn describe_run(run: &RunLineage) -> String {
    let fields = field_list([
        ("run", Some(run.run.clone())),
        ("interval", Some(format!("{} to {}", run.interval_start, run.interval_end))),
        ("params", assignments(&run.params)),
    ]);
    format!(
        "{} comes from the step {} of {}@{}\n{fields}",
        run.model, run.step, run.workflow, run.workflow_version
    )
}

fn describe_step(step: &StepLineage) -> String {
    let argument = |name: &str| step.arguments.get(name).map(plain_value);
    let source = ["table", "url", "path", "file"]
        .into_iter()
        .find_map(|name| Some(format!("{name} {}", argument(name)?)));
    let fields = field_list([
        ("connection", step.connection.clone()),
        ("location", source),
        ("feature set", step.outputs.get("feature_set").and_then(Value::as_str).map(Into::into)),
        ("datasets", (!step.datasets.is_empty()).then(|| step.datasets.join(", "))),
        ("values", assignments(&step.values)),
    ]);
    let query = step.query.iter().flat_map(|query| query.trim().lines()).map(|line| format!("  | {line}"));
    let item = step.item.map(|item| format!("[{item}]")).unwrap_or_default();
    let heading = format!("{}{item} ({})", step.name, step.kind);
    let lines = [heading, fields].into_iter().filter(|text| !text.is_empty()).chain(query);
    Vec::from_iter(lines).join("\n")
}

/// Formats values as `NAME = VALUE, …`, or returns `None` if there are none.
fn assignments(values: &BTreeMap<String, Value>) -> Option<String> {
    let assignments = Vec::from_iter(values.iter().map(|(name, value)| format!("{name} = {value}")));
    (!assignments.is_empty()).then(|| assignments.join(", "))
}
