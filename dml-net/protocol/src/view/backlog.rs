//! The work that waits for workers or occupies them, from which autoscalers size a pool.

use std::collections::BTreeSet;

use dml_core::Requirements;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::routes::query;

/// The source of a unit of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WorkKind {
    /// A work unit of a training, a study or a batch prediction.
    Job,
    /// A part of a deployment's task.
    Task,
    /// An attempt at a workflow's step.
    Step,
}

impl WorkKind {
    /// Returns the name that the API and the metrics use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Job => "job",
            Self::Task => "task",
            Self::Step => "step",
        }
    }
}

/// Work whose units have the same needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct SchedulingClass {
    /// The source of the work.
    pub kind: WorkKind,
    /// The labels, slots and memory that each unit needs.
    pub requires: Requirements,
    /// The connections, programs and custom kinds that a step needs, such as `connection=warehouse`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    pub capabilities: BTreeSet<String>,
}

/// The backlog of one scheduling class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClassBacklog {
    /// The class.
    #[serde(flatten)]
    pub class: SchedulingClass,
    /// The units that could start now.
    pub waiting: u64,
    /// The units that occupy slots.
    pub running: u64,
    /// The number of the pool's workers that would run all of these units at once. It is 0 if the class is not meant
    /// for the pool, or if its workers cannot run it.
    pub workers_needed: f64,
}

/// The cluster's backlog, and the demand that it places on one pool of workers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BacklogView {
    /// The units that could start now and that the pool can run.
    pub waiting: u64,
    /// The units that occupy slots and that the pool can run.
    pub running: u64,
    /// The number of workers that would run all of these units at once, and answer the online requests.
    pub workers_needed: u64,
    /// The part of `workers_needed` that is for online requests: the workers that those of the last 10 s would keep half busy.
    #[serde(default)]
    pub online_workers: f64,
    /// False if an active db node did not report its share, so the numbers may be too low.
    pub is_complete: bool,
    /// Every class that has work, whether or not the pool can run it.
    pub classes: Vec<ClassBacklog>,
}

/// Describes a pool of identical workers. The default is a pool without labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogQuery {
    /// The labels of the pool's workers.
    pub labels: BTreeSet<String>,
    /// If true, work that requires no label is left to another pool.
    pub only_labeled: bool,
}

impl BacklogQuery {
    #[doc(hidden)]
    pub fn query(&self) -> String {
        let labels = Vec::from_iter(self.labels.iter().map(String::as_str)).join(",");
        let pairs =
            [("labels", labels.as_str()), ("only_labeled", if self.only_labeled { "true" } else { "" })];
        query(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
    }
}
