//! Detects training-serving skew: a model whose training data came from other definitions of a workflow's steps.

use std::collections::BTreeSet;

use dml_core::{Note, workflow::Expression};
use dml_net_protocol::{
    routes::FILE_PREFIX,
    view::{LineageQuery, RunLineage, StepNode},
};
use serde_json::Value;

use super::{if_found, lineage::is_training};
use crate::{
    StepContext, StepError,
    template::{Part, split, templates},
};

/// Warns if this workflow has registered `model`, and the steps that made its training data differ in this run.
pub(super) async fn warn(context: &StepContext, model: &str) -> Result<(), StepError> {
    // Only registered versions have a lineage.
    if !model.contains('@') || model.starts_with(FILE_PREFIX) {
        return Ok(());
    }
    let client = context.client();
    let workflow = context.workflow();
    let Some(lineage) = if_found(client.lineage(&LineageQuery::model(model)).await)? else { return Ok(()) };
    let Some(record) = lineage.runs.last() else { return Ok(()) };
    if record.workflow != workflow || record.run == context.run_id() {
        return Ok(());
    }
    let current = client.workflow_version(workflow, context.workflow_version()).await?.definition.steps;
    let original = if_found(client.workflow_version(workflow, record.workflow_version).await)?;
    // A workflow that was removed and applied again may reuse version numbers.
    let changed = match original.filter(|version| version.created_ms <= lineage.model.created_ms) {
        Some(original) => changed_steps(record, &original.definition.steps, &current),
        None => changed_queries(record, &current),
    };
    if !changed.is_empty() {
        let message = format!(
            "{model} was trained by {workflow}@{} with another definition of '{}', so its predictions may be \
             wrong: if a feature has changed, deploy a newly trained model under a new name, or restore the \
             definition",
            record.workflow_version,
            Vec::from_iter(changed).join("', '")
        );
        context.add_notes(&[Note::warning("features-changed", message)]);
    }
    Ok(())
}

/// Returns the steps that fed the training, and that have been changed or removed.
fn changed_steps(record: &RunLineage, original: &[StepNode], current: &[StepNode]) -> BTreeSet<String> {
    let trainings = record.steps.iter().filter(|step| is_training(&step.kind));
    let mut sources: BTreeSet<String> = trainings.map(|step| step.name.clone()).collect();
    let mut changed = BTreeSet::new();
    // Each step comes after those that it reads, so one backward pass finds them all.
    for old in original.iter().rev() {
        if !sources.contains(&old.name) {
            continue;
        }
        let arguments = data_arguments(old);
        let is_changed = match current.iter().find(|new| new.name == old.name) {
            Some(new) => data_arguments(new) != arguments,
            None => !is_training(&old.kind),
        };
        if is_changed {
            changed.insert(old.name.clone());
        }
        let read = names_read(arguments);
        // Without a reference, a step can still read the result of another by its name, or as its item.
        if old.needs.iter().any(|need| read.contains(need)) && old.for_each.is_none() {
            sources.extend(read);
        } else {
            sources.extend(old.needs.iter().cloned());
        }
    }
    changed
}

/// Returns the steps whose recorded queries differ. The record outlasts the workflow's version.
fn changed_queries(record: &RunLineage, current: &[StepNode]) -> BTreeSet<String> {
    let mut changed = BTreeSet::new();
    for old in record.steps.iter().filter(|step| matches!(step.kind.as_str(), "import" | "sql")) {
        let new = current.iter().find(|new| new.name == old.name);
        if new.and_then(|new| new.arguments["query"].as_str()) != old.query.as_deref() {
            changed.insert(old.name.clone());
        }
    }
    changed
}

/// Returns the arguments that determine the rows that a step passes on or trains on.
fn data_arguments(node: &StepNode) -> Value {
    if is_training(&node.kind) || node.kind == "check" {
        return node.arguments["dataset"].clone();
    }
    let mut arguments = node.arguments.clone();
    if let ("import" | "sql", Some(fields)) = (node.kind.as_str(), arguments.as_object_mut()) {
        fields.remove("name");
        fields.remove("allow_empty");
    }
    arguments
}

/// Returns the names that the expressions in `arguments` read.
fn names_read(mut arguments: Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (_, text) in templates(&mut arguments, &[]) {
        for part in split(text.as_str().unwrap_or_default()).unwrap_or_default() {
            let Part::Expression(source) = part else { continue };
            let Ok(expression) = source.parse::<Expression>() else { continue };
            names.extend(expression.references().into_iter().map(|(name, ..)| name.to_string()));
        }
    }
    names
}
