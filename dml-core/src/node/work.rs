//! A worker's claims and reports, and the assignments and classes of work units.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::PrefixRef;
use crate::{
    id::Digest,
    job::{JobSpec, Progress},
    lease::Lease,
    resources::{OwnerLoad, Requirements, WorkerResources},
};

/// A worker's request for work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The worker's unique name.
    pub worker: String,
    /// A number that changes when the worker restarts under the same name. Without one, each of its leases that expires
    /// counts as a crash.
    pub incarnation: Option<u64>,
    /// The address of its API, which is also used for liveness checks.
    pub address: Option<SocketAddr>,
    /// Its resources, and their current use.
    pub resources: WorkerResources,
    /// The number of work units that it can accept now.
    pub slots: u32,
    /// The datasets and blobs that it has cached.
    pub have: Vec<Digest>,
    /// The maximum time to wait for work.
    pub wait_ms: u64,
    /// Set if the worker has no free slot, and would suspend a work unit to make one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preemption: Option<Preemption>,
    /// Set if the worker is idle, and would compute a backup of another worker's unit.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub takes_backups: bool,
    /// The use of the worker by each [owner](JobClass::owner) that has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub loads: BTreeMap<String, OwnerLoad>,
    /// The owner that gets the next work unit, if several are waiting. The db node that receives the claim sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_owner: Option<String>,
    /// The class for which the worker is reserved. That db node sets it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_for: Option<JobClass>,
}

impl Claim {
    /// Creates a claim that does not wait, for an idle worker with `slots` slots and unlimited memory.
    pub fn new(worker: impl Into<String>, slots: u32) -> Self {
        let resources =
            WorkerResources { slots, memory: u64::MAX, free_memory: u64::MAX, ..Default::default() };
        Self {
            worker: worker.into(),
            incarnation: None,
            address: None,
            resources,
            slots,
            have: Vec::new(),
            wait_ms: 0,
            preemption: None,
            takes_backups: false,
            loads: BTreeMap::new(),
            next_owner: None,
            reserved_for: None,
        }
    }
}

/// The jobs for which a busy worker would suspend a work unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preemption {
    /// The lowest priority that qualifies.
    pub min_priority: i32,
    /// The trainings, studies and predictions that already have their share of the worker.
    pub except: Vec<Digest>,
    /// The owners that already have their share of the worker, each with the lowest priority at which it would suspend one of
    /// its own units, if any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub served_owners: BTreeMap<String, Option<i32>>,
}

impl Preemption {
    /// Creates the terms of a preemption.
    pub fn new(min_priority: i32, except: Vec<Digest>) -> Self {
        Self { min_priority, except, served_owners: BTreeMap::new() }
    }

    pub(super) fn admits(&self, owner: &str, priority: i32) -> bool {
        let lowest = self.served_owners.get(owner).copied().unwrap_or(Some(self.min_priority));
        lowest.is_some_and(|lowest| priority >= lowest)
    }
}

/// The scheduling class, the priority and the owner of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobClass {
    /// The resources that each work unit needs.
    pub requirements: Requirements,
    /// The priority. Among the jobs of one owner, higher values run first.
    pub priority: i32,
    /// The owner of the job's resource, or empty if that is common to all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

/// A leased work unit, with everything that is needed to run it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The lease, which the worker must renew.
    pub lease: Lease,
    /// The time until the lease expires unless it is renewed.
    pub lease_ms: u64,
    /// The number of earlier leases on this work unit that were lost. From
    /// [`MAX_LOST_LEASES`](crate::lease::MAX_LOST_LEASES) on, the unit is assumed to crash its workers, and
    /// is abandoned if the job [allows that](crate::job::Work::can_abandon_units).
    pub lost: u32,
    /// The job's specification.
    pub spec: JobSpec,
    /// The job's progress: the state to start from, and the partial results to reduce or those of the trials that a trial
    /// depends on.
    pub progress: Progress,
    /// The job's class.
    pub class: JobClass,
    /// Set for a backup, to the speed that it needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_speed: Option<u32>,
}

/// A worker's result, or its release of a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The lease.
    pub lease: Lease,
    /// The outcome of the work unit.
    pub outcome: WorkOutcome,
    /// The blobs that hold a final state too large for one. The state lists them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Digest>,
    /// The location of the result's data in the object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<PrefixRef>,
    /// The [variant](JobSpec::variant) of the job that was computed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<Digest>,
    /// Set if the worker asks for the next round of a sequential job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuation: Option<Continuation>,
}

impl Report {
    /// Creates a report of only an outcome.
    pub fn new(lease: Lease, outcome: WorkOutcome) -> Self {
        Self { lease, outcome, parts: Vec::new(), prefix: None, variant: None, continuation: None }
    }

    pub(super) fn blobs(&self) -> Vec<Digest> {
        let result = match self.outcome {
            WorkOutcome::Partial(blob) | WorkOutcome::State { state: blob, .. } => Some(blob),
            WorkOutcome::Failed(_) | WorkOutcome::Released { .. } => None,
        };
        result.into_iter().chain(self.parts.iter().copied()).collect()
    }
}

/// The outcome of a work unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkOutcome {
    /// The digest of a unit's partial result.
    Partial(Digest),
    /// The result of a reduce step.
    State {
        /// The digest of the new job state.
        state: Digest,
        /// Set if the job needs no further rounds.
        finished: bool,
    },
    /// The input is invalid, so the work unit would fail on any worker.
    Failed(String),
    /// The work unit was not completed and may be retried after a pause.
    Released {
        /// The length of the pause, capped at the lease duration.
        pause_ms: u64,
    },
}

/// A worker's request to keep a sequential job, for which it has the rows in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// The worker's speed, or `None` if no backup could be faster, because other workers assist it.
    pub speed: Option<u32>,
}
