//! The requests with which a worker reaches the scheduler of workflows through any db node.

use std::{collections::BTreeMap, time::Duration};

use dml_core::{
    Digest, Note,
    ledger::Key,
    workflow::{Coverage, Definition, Parameter, RunState, Schedule, Triggers},
};
use serde::{Deserialize, Serialize};

use crate::{
    calendar::cron_warnings,
    view::{AttemptLog, DefinitionView, RunView, StepNode, WorkflowVersionView, WorkflowView},
};

/// Takes a [`Claim`](dml_core::workflow::Claim) and returns an [`Assignment`](dml_core::workflow::Assignment).
pub const CLAIM: &str = "/v1/workflows/claim";

/// Takes a [`WorkflowRequest`] and returns a [`WorkflowResponse`].
pub const QUERY: &str = "/v1/workflows/query";

/// The time for which a claim waits for a cluster to get its first workflow.
pub const IDLE_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WorkflowRequest {
    pub query: WorkflowQuery,
    /// The owner for whom names are formatted.
    pub own: String,
    /// Set to read the receiving node's replica, which needs no majority and has no live progress.
    pub is_stale: bool,
}

/// A read of workflows or runs. The worker that sends it has checked that its user may see them. The key of a run may
/// have a prefix of its ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkflowQuery {
    Workflow(Key),
    Workflows {
        owner: Option<String>,
        prefix: String,
        after: Option<Key>,
        limit: usize,
    },
    Versions {
        workflow: Key,
        before: u64,
        limit: usize,
    },
    /// The inputs of a version, or of the applied one.
    Inputs {
        workflow: Key,
        version: Option<u64>,
    },
    Run(Key),
    Runs {
        workflow: Option<Key>,
        state: Option<RunState>,
        before: u64,
        limit: usize,
    },
    Logs {
        run: Key,
        step: Option<String>,
        item: Option<u32>,
    },
    /// Those of these runs that exist.
    Existing(Vec<Key>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WorkflowResponse {
    pub workflows: Vec<WorkflowView>,
    pub versions: Vec<WorkflowVersionView>,
    pub inputs: Option<RunInputs>,
    /// The runs. Of a prefix that is ambiguous, there are two.
    pub runs: Vec<RunView>,
    /// The logs, each with the content record that holds its text, if there is one.
    pub logs: Vec<(AttemptLog, Option<Digest>)>,
    pub existing: Vec<Key>,
    /// The triggers of those workflows in a list that poll a condition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<(Key, Triggers)>,
    pub next_cursor: Option<String>,
}

/// The parts of a definition from which the request for a run is made.
#[derive(Debug, Serialize, Deserialize)]
pub struct RunInputs {
    pub version: u64,
    pub params: BTreeMap<String, Parameter>,
    pub triggers: Triggers,
    /// The workflow's finished intervals, if the ledger records them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
}

impl RunInputs {
    pub fn new(version: u64, definition: &Definition) -> Self {
        Self {
            version,
            params: definition.params.clone(),
            triggers: definition.triggers.clone(),
            coverage: None,
        }
    }
}

/// Returns the warning for a step's argument `recipe`.
pub fn ignored_recipe(version: u64) -> Note {
    let message = format!(
        "recipe = {version} has no effect, because recipe {} always trains: remove it from the step",
        dml_core::recipe::VERSION
    );
    Note::warning("recipe-ignored", message)
}

/// Returns warnings about arguments without an effect, and triggers that may not fire when their author expects.
pub fn definition_warnings(definition: &Definition) -> Vec<Note> {
    let trainings = definition.steps.iter().filter(|step| step.kind == "train" || step.kind == "tune");
    let mut notes =
        Vec::from_iter(trainings.filter_map(|step| step.arguments["recipe"].as_u64()).map(ignored_recipe));
    notes.dedup();
    if let Some(Schedule::Cron { expression, .. }) = &definition.triggers.schedule {
        notes.extend(cron_warnings(expression));
    }
    notes
}

/// Returns a description of each trigger.
pub fn describe_triggers(triggers: &Triggers) -> Vec<String> {
    let schedule = triggers.schedule.as_ref().and_then(|schedule| match schedule {
        Schedule::Cron { expression, zone } => Some(format!("cron {expression} ({zone})")),
        Schedule::Every(ms) => {
            let units = [(86_400_000, 'd'), (3_600_000, 'h'), (60_000, 'm'), (1000, 's')];
            units
                .iter()
                .find(|(unit, _)| ms % unit == 0)
                .map(|(unit, name)| format!("every {}{name}", ms / unit))
        }
        _ => None,
    });
    let descriptions = [
        schedule,
        triggers.file.as_ref().map(|file| format!("file {file}")),
        triggers.alias.as_ref().map(|(model, alias)| format!("alias {model}@{alias}")),
        triggers
            .run
            .as_ref()
            .map(|on| format!("run of {} {}", on.workflow, on.state.map_or("ended", RunState::name))),
        triggers.drift.as_ref().map(|on| format!("drift of {} from {}", on.deployment, on.threshold)),
        triggers.quality.as_ref().and_then(|on| {
            let side = if on.above.is_some() { "above" } else { "below" };
            Some(format!("{} of {} {side} {}", on.metric, on.deployment, on.above.or(on.below)?))
        }),
        triggers.decay.as_ref().map(|deployment| format!("decay of {deployment}")),
        triggers.trial.as_ref().map(|deployment| format!("trial in {deployment}")),
        triggers.webhook.then(|| "webhook".into()),
    ];
    descriptions.into_iter().flatten().collect()
}

/// Returns the names of the steps that a step depends on. An action at the end of a run depends on all steps, so only
/// the last ones are named.
pub fn needs(definition: &Definition, index: usize) -> Vec<String> {
    let steps = &definition.steps;
    let is_last =
        |need: &&u32| !steps.iter().any(|other| other.on_outcome.is_none() && other.needs.contains(need));
    let needs = steps[index].needs.iter().filter(|need| steps[index].on_outcome.is_none() || is_last(need));
    needs.map(|need| steps[*need as usize].name.clone()).collect()
}

pub fn definition_view(name: &str, definition: &Definition) -> DefinitionView {
    let steps = definition.steps.iter().enumerate().map(|(index, step)| StepNode {
        name: step.name.clone(),
        kind: step.kind.clone(),
        needs: needs(definition, index),
        when: step.when.as_ref().map(ToString::to_string),
        for_each: step.for_each.as_ref().map(ToString::to_string),
        arguments: step.arguments.clone(),
    });
    DefinitionView {
        name: name.into(),
        description: definition.description.clone(),
        params: definition.params.clone(),
        triggers: describe_triggers(&definition.triggers),
        steps: steps.collect(),
    }
}
