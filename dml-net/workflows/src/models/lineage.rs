//! Records which steps of a run led to a registered version.
//!
//! Runs expire, and tags are too small for queries, so the record is a versioned file that a tag of the version names.

use std::collections::{BTreeMap, BTreeSet};

use dml_net_protocol::view::{
    ModelVersionView, RunLineage, RunView, StepLineage, StepNode, StepState, StepStatus,
};
use dml_net_sql::placeholders;
use serde_json::{Value, json};

use super::{if_found, is_version_conflict};
use crate::{StepContext, StepError, context::INTERVAL_BINDINGS, kinds::built_in, template::render};

/// The values that expressions can refer to.
type Scope = BTreeMap<String, Value>;

/// Returns the name of the record's file. It is the same for all attempts at a step, and so identifies their version.
pub(super) fn file_name(context: &StepContext) -> String {
    format!("lineage/{}.json", context.idempotency_key())
}

/// Returns the tags of a version that this step registers.
pub(super) fn tags(context: &StepContext) -> [(String, String); 5] {
    [
        (RunLineage::WORKFLOW_TAG.into(), context.workflow().into()),
        ("dml.workflow_version".into(), context.workflow_version().to_string()),
        (RunLineage::RUN_TAG.into(), context.run_id().into()),
        ("dml.step".into(), context.step().into()),
        (RunLineage::FILE_TAG.into(), file_name(context)),
    ]
}

/// Stores the record for a version that this step has registered, unless another attempt already has.
pub(super) async fn store(
    context: &StepContext,
    run: &RunView,
    version: &ModelVersionView,
) -> Result<(), StepError> {
    let client = context.client();
    let definition =
        client.workflow_version(context.workflow(), context.workflow_version()).await?.definition;
    let training = version.lineage.training.map(|id| id.to_string());
    let mut steps = upstream_steps(context, run, &definition.steps, training.as_deref());
    for step in steps.iter_mut().filter(|step| is_training(&step.kind)) {
        if let Some(feature_set) = step.outputs.get("feature_set").and_then(Value::as_str) {
            step.query = if_found(client.feature_set(feature_set).await)?.map(|(_, set)| set.query);
        }
    }
    let mut record = RunLineage {
        model: format!("{}@{}", version.name, version.version),
        workflow: context.workflow().into(),
        workflow_version: context.workflow_version(),
        run: context.run_id().into(),
        step: context.step().into(),
        params: run.params.clone(),
        interval_start: run.interval_start.clone(),
        interval_end: run.interval_end.clone(),
        steps,
    };
    let encode = |record: &RunLineage| serde_json::to_vec(record).expect("the record has string keys");
    let mut json = encode(&record);
    if json.len() > RunLineage::MAX_BYTES {
        context.log(
            "the lineage is too large, so it lists only the first item of each fan-out, without arguments",
        );
        record.steps.dedup_by(|later, earlier| later.name == earlier.name);
        record.steps.iter_mut().for_each(|step| step.arguments = Value::Null);
        json = encode(&record);
    }
    match client.put_file(&file_name(context), json, Some(0)).await {
        Err(error) if !is_version_conflict(&error) => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(super) fn is_training(kind: &str) -> bool {
    matches!(kind, "train" | "tune")
}

/// Returns the items that have succeeded upstream of this step, in the order of the definition. The search does not
/// pass through trainings other than `training`, which the step can only have compared with it.
fn upstream_steps(
    context: &StepContext,
    run: &RunView,
    nodes: &[StepNode],
    training: Option<&str>,
) -> Vec<StepLineage> {
    let is_relevant = |node: &StepNode, status: &StepStatus| {
        let trained =
            status.outputs.get("training").and_then(Value::as_str).filter(|_| is_training(&node.kind));
        status.state == StepState::Succeeded
            && trained.zip(training).is_none_or(|(trained, own)| trained == own)
    };
    let mut scope = run_scope(context, run);
    let mut needed = BTreeSet::new();
    let mut steps = Vec::new();
    // Each step comes after those that it needs, so one backward pass finds them all.
    for node in nodes.iter().rev() {
        if node.name == context.step() {
            needed.extend(&node.needs);
        }
        let Some(view) = run.steps.get(&node.name).filter(|_| needed.contains(&node.name)) else { continue };
        let found_before = steps.len();
        if node.for_each.is_none() && is_relevant(node, &view.status) {
            steps.push(describe(node, None, &view.status, &scope));
        }
        for (index, item) in
            view.items.iter().enumerate().rev().filter(|(_, item)| is_relevant(node, &item.status))
        {
            scope.extend([("item".into(), item.item.clone()), ("index".into(), index.into())]);
            steps.push(describe(node, Some(index), &item.status, &scope));
        }
        if steps.len() > found_before {
            needed.extend(&node.needs);
        }
    }
    steps.reverse();
    steps
}

/// Returns a scope in which the arguments of any step that has ended have the values that they had when it ran.
fn run_scope(context: &StepContext, run: &RunView) -> Scope {
    let mut scope = context.grant().scope.clone();
    for (name, step) in &run.steps {
        let mut fields = json!(step.status.outputs);
        fields["state"] = step.status.state.name().into();
        fields["error"] = step.status.error.clone().into();
        scope.insert(name.clone(), fields);
    }
    scope
}

fn describe(node: &StepNode, item: Option<usize>, status: &StepStatus, scope: &Scope) -> StepLineage {
    // This worker may not know which arguments of a custom kind are code, so those keep their expressions.
    let rendered =
        built_in().get(node.kind.as_str()).and_then(|kind| render(&node.arguments, kind, scope).ok());
    let arguments = rendered.unwrap_or_else(|| node.arguments.clone());
    // Other kinds can have arguments of the same names with another meaning.
    let is_source = matches!(node.kind.as_str(), "import" | "sql" | "export" | "wait" | "http");
    let text =
        |name: &str| arguments.get(name).and_then(Value::as_str).filter(|_| is_source).map(String::from);
    let query = text("query");
    let bound_value = |name: &str| {
        let value = match name {
            _ if arguments["bind"].get(name).is_some() => arguments["bind"].get(name),
            "item" => scope.get(name).filter(|_| item.is_some()),
            _ => scope
                .get("params")?
                .get(name)
                .or(scope.get("run")?.get(name).filter(|_| INTERVAL_BINDINGS.contains(&name))),
        };
        Some((name.to_string(), value?.clone()))
    };
    let values = query.iter().flat_map(|query| placeholders(query)).filter_map(bound_value).collect();
    let named = status
        .outputs
        .get("datasets")
        .and_then(Value::as_object)
        .into_iter()
        .flat_map(|named| named.values());
    let datasets = status.outputs.get("dataset").into_iter().chain(named).filter_map(Value::as_str);
    StepLineage {
        name: node.name.clone(),
        item,
        kind: node.kind.clone(),
        connection: text("connection"),
        query,
        values,
        datasets: datasets.map(String::from).collect(),
        arguments,
        outputs: status.outputs.clone(),
    }
}
