//! A checked workflow, in the form that the ledger stores and executes.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    MAX_NESTING,
    expression::Expression,
    nesting,
    parameter::Parameter,
    run::{Cause, RunState},
    schedule::{CatchUp, Schedule},
    value_bytes,
};
use crate::resources::Requirements;

/// The maximum size of a definition's text.
pub const MAX_SOURCE_BYTES: usize = 128 << 10;

/// The maximum number of steps in a definition.
pub const MAX_STEPS: usize = 200;

/// A workflow's parameters, triggers and steps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// The text from which the rest was compiled.
    pub source: String,
    /// The description.
    pub description: String,
    /// The parameters.
    pub params: BTreeMap<String, Parameter>,
    /// The conditions that start runs.
    pub triggers: Triggers,
    /// The number of runs that may be running at once.
    pub max_active_runs: u32,
    /// The number of ended runs that are kept.
    pub keep_runs: u32,
    /// Set if what a run created is removed once the run has expired.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub cleanup: bool,
    /// The steps. Each comes after those that it needs, and the actions at the end of a run come last.
    pub steps: Vec<StepDefinition>,
}

impl Definition {
    /// Returns `true` if the definition has the structure that executing it relies on.
    pub(crate) fn is_well_formed(&self) -> bool {
        let is_well_formed = |(index, step): (usize, &StepDefinition)| {
            step.needs.iter().all(|need| (*need as usize) < index)
                && step.reads.iter().all(|(read, _)| step.needs.contains(read))
                && nesting(&step.arguments) <= MAX_NESTING
        };
        self.source.len() <= MAX_SOURCE_BYTES
            && self.steps.len() <= MAX_STEPS
            && self.max_active_runs.min(self.keep_runs) > 0
            && self.steps.iter().enumerate().all(is_well_formed)
    }

    /// Returns the estimated memory in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let steps = self.steps.iter().map(|step| 512 + value_bytes(&step.arguments));
        512 + 2 * self.source.len() as u64 + steps.sum::<u64>()
    }
}

/// The conditions that start runs of a workflow while it is not paused.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Triggers {
    /// The schedule.
    pub schedule: Option<Schedule>,
    /// The treatment of missed times.
    pub catch_up: CatchUp,
    /// The treatment of a trigger that fires while the limit of runs is reached.
    pub overlap: Overlap,
    /// A file whose new versions start runs, or a prefix of such files that ends in `/`.
    pub file: Option<String>,
    /// A registered model and an alias, whose moves start runs.
    pub alias: Option<(String, String)>,
    /// A workflow whose ended runs start runs.
    pub run: Option<RunTrigger>,
    /// A deployment whose drift starts runs.
    pub drift: Option<DriftTrigger>,
    /// A deployment whose metric on real outcomes starts runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<QualityTrigger>,
    /// A deployment whose serving version starts runs while it is clearly worse than in its training.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decay: Option<String>,
    /// A deployment whose canary or shadow starts runs as its outcomes arrive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<String>,
    /// Set if calls of the webhook start runs.
    pub webhook: bool,
}

impl Triggers {
    /// Returns the triggers that a worker polls, each with its deployment. The first that is due starts the run.
    #[doc(hidden)]
    pub fn conditions(&self) -> impl Iterator<Item = (Cause, &str)> {
        let all = [
            (Cause::Decay, self.decay.as_ref()),
            (Cause::Quality, self.quality.as_ref().map(|trigger| &trigger.deployment)),
            (Cause::Drift, self.drift.as_ref().map(|trigger| &trigger.deployment)),
            (Cause::Trial, self.trial.as_ref()),
        ];
        all.into_iter().filter_map(|(cause, deployment)| Some((cause, deployment?.as_str())))
    }
}

/// The treatment of a trigger that fires while `max_active_runs` runs are running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Overlap {
    /// The new run waits.
    #[default]
    Queue,
    /// The new run is recorded as skipped.
    Skip,
    /// The oldest running run is cancelled.
    Cancel,
}

/// A trigger on the end of another workflow's run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RunTrigger {
    /// The other workflow.
    pub workflow: String,
    /// The only state that counts: `succeeded`, `failed` or `cancelled`. By default, all three do.
    #[serde(default)]
    pub state: Option<RunState>,
}

/// A trigger that holds while a deployment's queries have drifted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DriftTrigger {
    /// The deployment.
    pub deployment: String,
    /// The population stability index that a feature or the prediction must reach.
    #[serde(default = "significant_drift")]
    pub threshold: f64,
}

fn significant_drift() -> f64 {
    0.25
}

/// A trigger that holds while the serving version's metric on real outcomes is beyond a limit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QualityTrigger {
    /// The deployment, which must log its predictions.
    pub deployment: String,
    /// The metric, such as `rmse` or `roc_auc`.
    pub metric: String,
    /// Fire if the metric is above this value.
    pub above: Option<f64>,
    /// Fire if the metric is below this value.
    pub below: Option<f64>,
    /// The number of days to evaluate. They end at the latest predictions that have had time to get their outcomes.
    #[serde(default = "default_days")]
    pub days: u16,
    /// The least number of those predictions that must have an outcome.
    #[serde(default = "default_min_outcomes")]
    pub min_outcomes: u64,
}

fn default_days() -> u16 {
    7
}

fn default_min_outcomes() -> u64 {
    100
}

/// The list whose items a step runs for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FanOut {
    /// The items are given.
    List(Vec<Value>),
    /// The items are computed when the step becomes ready.
    Expression(Expression),
}

impl fmt::Display for FanOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::List(items) => Value::from(items.clone()).fmt(f),
            Self::Expression(list) => list.fmt(f),
        }
    }
}

/// One step. Other steps are identified by their positions in [`Definition::steps`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepDefinition {
    /// The name.
    pub name: String,
    /// The kind, such as `train`.
    pub kind: String,
    /// The arguments, before `${…}` is replaced.
    pub arguments: Value,
    /// The steps that must have ended first.
    pub needs: BTreeSet<u32>,
    /// Those of them that need not have succeeded.
    pub tolerates: BTreeSet<u32>,
    /// The steps and the outputs of theirs that the expressions read.
    pub reads: BTreeSet<(u32, String)>,
    /// The condition.
    pub when: Option<Expression>,
    /// The outcome of the other steps on which an action at the end of a run is performed.
    pub on_outcome: Option<RunState>,
    /// The list to fan out over.
    pub for_each: Option<FanOut>,
    /// The number of items that may run at once.
    pub max_parallel: Option<u32>,
    /// The number of further attempts after a failure.
    pub retries: u32,
    /// The delay before the first retry. It doubles with each further one.
    pub retry_delay_ms: u64,
    /// The time limit of one attempt.
    pub timeout_ms: Option<u64>,
    /// Steps with a higher priority get free slots first.
    pub priority: i32,
    /// Set if the step's failure does not fail the run.
    pub allow_failure: bool,
    /// Set if the step fails instead of being repeated when its worker is lost.
    pub at_most_once: bool,
    /// The labels, slots and memory that it needs.
    pub requires: Requirements,
    /// The connections, programs and custom kinds that it needs, such as `connection=warehouse`.
    pub capabilities: BTreeSet<String>,
}

impl StepDefinition {
    /// Returns `true` if the step compares its model with the one in use, and then replaces that.
    pub(super) fn replaces_model(&self) -> bool {
        matches!(self.kind.as_str(), "alias" | "deploy")
    }
}
