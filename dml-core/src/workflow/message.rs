//! The messages between a worker and the [`Scheduler`](super::Scheduler).

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::definition::{DriftTrigger, QualityTrigger, StepDefinition};
use crate::{ledger::Key, resources::WorkerResources, retention::RunStamp};

/// One attempt at one item of a step.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AttemptId {
    /// The run.
    pub run: Key,
    /// The step's position.
    pub step: u32,
    /// The step's [generation](super::StepRun::generation).
    pub generation: u32,
    /// The item's position.
    pub item: u32,
    /// The attempt's number, from 1.
    pub attempt: u32,
}

/// A worker's report on a running attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AttemptReport {
    /// Set if it has given up its slots.
    pub is_waiting: bool,
    /// A line that describes its progress.
    pub progress: Option<String>,
    /// The end of its log.
    pub log: String,
}

/// A worker's whole state. It renews the worker's leases and asks for more attempts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    /// The worker's name.
    pub worker: String,
    /// Its labels, and its slots and memory for steps.
    pub resources: WorkerResources,
    /// Its connections, programs and custom kinds of steps.
    pub capabilities: BTreeSet<String>,
    /// The owners whose steps may run its programs, or `None` for all. An earlier scheduler ignores this, so the worker
    /// checks it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program_owners: Option<BTreeSet<String>>,
    /// Every attempt that it has been granted and has not ended.
    pub attempts: Vec<(AttemptId, AttemptReport)>,
    /// The deployments that it checks for drift.
    pub watches: Vec<DriftWatch>,
    /// The triggers on metrics that it evaluates, with their workflows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quality_watches: Vec<(Key, QualityTrigger)>,
    /// The workflows whose triggers `decay` and `trial` it evaluates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watched_workflows: Vec<Key>,
}

/// The response to a [`Claim`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Assignment {
    /// The attempts to begin.
    pub grants: Vec<Grant>,
    /// The attempts to stop.
    pub stops: Vec<(AttemptId, StopReason)>,
    /// The deployments to check for drift from now on, if they have changed.
    pub watches: Option<Vec<DriftWatch>>,
    /// The triggers on metrics to evaluate from now on, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality_watches: Option<Vec<(Key, QualityTrigger)>>,
    /// The workflows whose triggers `decay` and `trial` to evaluate from now on, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watched_workflows: Option<Vec<Key>>,
}

impl Assignment {
    /// Returns `true` if the worker has nothing to do.
    pub fn is_empty(&self) -> bool {
        self.grants.is_empty()
            && self.stops.is_empty()
            && self.watches.is_none()
            && self.quality_watches.is_none()
            && self.watched_workflows.is_none()
    }
}

/// The reason why a worker must stop an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StopReason {
    /// The run was cancelled, so the work that the attempt started is no longer wanted.
    Cancelled,
    /// The ledger has recorded the attempt's end, and another attempt may continue its work.
    Ended,
}

/// An offer to perform an attempt. The worker may start once the ledger has accepted its
/// [`Begin`](crate::ledger::RunChange::Begin).
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grant {
    /// The attempt.
    pub id: AttemptId,
    /// The workflow's name.
    pub workflow: String,
    /// The workflow's version.
    pub version: u64,
    /// The step.
    pub step: StepDefinition,
    /// The values that its arguments refer to.
    pub scope: BTreeMap<String, Value>,
    /// A value that all attempts at the item share.
    pub idempotency_key: String,
    /// The run, as the step's requests state it.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunStamp>,
}

/// A workflow's trigger on drift, which one worker evaluates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DriftWatch {
    /// The workflow.
    pub workflow: Key,
    /// The trigger.
    pub trigger: DriftTrigger,
}
