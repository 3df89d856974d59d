//! Optional data that accompanies a request, a response or a message between db nodes.
//!
//! [`Request`], [`Response`](super::Response) and [`Message`](super::Message) are exhaustive,
//! so they cannot grow without breaking programs that match on them. Later additions to the protocol travel
//! beside them in an [`Extension`]. A runtime or a node that drops extensions still works, with limits: its
//! workers get only the jobs of the [default class](Requirements::is_default), it must not own a training whose workers
//! report results in [parts](Extension::parts), and it knows neither the [names](Extension::names) of unreachable
//! resources nor which disks are slow. It must not be part of an isolated cluster.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Denial, NameDigests, PrefixRef, Request, name_index::Bearer};
use crate::{
    id::Digest,
    ledger::Actor,
    level::FeatureLevel,
    member::NodeId,
    record::Record,
    resources::{OwnerLoad, Requirements, WorkerResources},
    retention::RecordChange,
};

/// A value with its [`Extension`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extended<T> {
    /// The request, response, message, event or effect.
    pub value: T,
    /// The accompanying data.
    #[serde(default, skip_serializing_if = "Extension::is_empty")]
    pub extension: Extension,
}

impl<T> Extended<T> {
    /// Pairs a value with an extension.
    pub fn new(value: T, extension: Extension) -> Self {
        Self { value, extension }
    }
}

impl<T> From<T> for Extended<T> {
    fn from(value: T) -> Self {
        Self::new(value, Extension::default())
    }
}

impl Extended<Request> {
    /// Extends a request that a program built with this version makes directly.
    pub fn from_this_version(request: Request) -> Self {
        let is_current = matches!(request, Request::Claim(_));
        let level = is_current.then_some(FeatureLevel::CURRENT);
        Self::new(request, Extension { is_current, level, ..Extension::default() })
    }
}

/// Optional protocol data. Each field applies to the requests, responses or messages that it names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Extension {
    /// With a claim or a renewal: the worker's resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<WorkerResources>,
    /// With a claim: a number that changes when the worker restarts under the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<u64>,
    /// With a claim that states no resources: set if the worker computes with this version's engine. It then gets
    /// jobs of any memory, which a worker of an earlier version might compute differently.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(super) is_current: bool,
    /// With a claim: set if the worker has no free slot, and would suspend a work unit to make one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preemption: Option<Preemption>,
    /// With a claim: set if the worker is idle, and would compute a backup of another worker's unit.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub takes_backups: bool,
    /// With an assignment: set if it is a backup, to the speed that it needs. With an offer: the lowest such speed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_speed: Option<u32>,
    /// With the report of a round of a sequential job: set if the worker asks for the next round.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuation: Option<Continuation>,
    /// With a claim: the use of the worker by each [owner](JobClass::owner) that has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub loads: BTreeMap<String, OwnerLoad>,
    /// With a forwarded claim: the owner that gets the next work unit, if several are waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next_owner: Option<String>,
    /// With a forwarded claim: the class for which the worker is reserved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reserved_for: Option<JobClass>,
    /// With a report of a final state: the blobs that hold a result too large for one. The state lists them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Digest>,
    /// With a creation or a report: the location of its data in the object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<PrefixRef>,
    /// With assignments: the class of each job, by ID, unless it is the default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub classes: BTreeMap<Digest, JobClass>,
    /// With a list of workers: the latest resources that each has reported, and their age in milliseconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub workers: BTreeMap<String, (WorkerResources, u64)>,
    /// With an offer: the available work in each class.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) offers: Vec<ClassOffer>,
    /// With a list of missing members or its acknowledgement: all nodes that have been removed from the cluster. With
    /// [`Effect::Remember`](super::Effect::Remember): the same, to be persisted before the members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<NodeId>,
    /// With a routing row: the members that the sender presumes lost, and would remove.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) removable: Vec<NodeId>,
    /// With a routing row: the names of the resources in it. With [`Effect::Remember`](super::Effect::Remember): the names
    /// to persist for [`Node::restore_names`](super::Node::restore_names).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<NameDigests>,
    /// With a routing row, or a claim that states no resources: the sender's feature level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) level: Option<FeatureLevel>,
    /// With a routing row: set if the sender's disk is slow.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(super) is_slow: bool,
    /// With a request or a response between nodes: set if the sender is behind with its workers' requests. Only the runtime uses it.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_congested: bool,
    /// With a node's matches for a name: the latest bearer that it knows of and that the lookup may have missed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) missable: Option<Bearer>,
    /// With a training that was found by a reused name: the last few that received the name, latest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bearers: Vec<Digest>,
    /// With a page of a list: set if unreachable nodes may have resources that belong in it.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_incomplete: bool,
    /// With a write that has too few replicas: the nodes that did not acknowledge it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lagging: Vec<NodeId>,
    /// With a report: the [variant](crate::JobSpec::variant) of the job that was computed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variant: Option<Digest>,
    /// With a creation: the resource's records from a snapshot, root first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restored: Vec<Record>,
    /// With a creation: its marks. With a request for leases: the change to make instead.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<RecordChange>,
    /// With a creation: the owner of the resource, if that is private.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// With any request: the user whose rights apply. A request without one is a node's own, and has all rights.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<Actor>,
    /// With a refusal: set if the resource exists, but the user lacks the right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denial: Option<Denial>,
    /// With a node's matches: the best of those that were left out because the user may not read them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hidden: Option<(Option<u64>, Digest)>,
}

impl Extension {
    /// Returns `true` if the extension carries nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn worker_speed(&self) -> Option<u32> {
        self.resources.as_ref()?.speed
    }

    /// Returns the blobs that a node must have, in addition to those of the request itself.
    pub(super) fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.parts.iter().copied().chain(self.restored.iter().skip(1).flat_map(Record::blobs))
    }

    /// Adds another node's reports of workers, keeping the more recent report of each.
    pub(super) fn merge_workers(&mut self, workers: BTreeMap<String, (WorkerResources, u64)>) {
        for (worker, (resources, age_ms)) in workers {
            if self.workers.get(&worker).is_none_or(|(_, known_age_ms)| age_ms < *known_age_ms) {
                self.workers.insert(worker, (resources, age_ms));
            }
        }
    }
}

/// A worker's request to keep a sequential job, for which it has the rows in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Continuation {
    /// The worker's speed, or `None` if no backup could be faster, because other workers assist it.
    pub speed: Option<u32>,
}

/// The jobs for which a busy worker would suspend a work unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct JobClass {
    /// The resources that each work unit needs.
    pub requirements: Requirements,
    /// The priority. Among the jobs of one owner, higher values run first.
    pub priority: i32,
    /// The owner of the job's resource, or empty if that is common to all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

/// The work that a node has available in one scheduling class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClassOffer {
    /// The class, with the highest priority among its jobs.
    pub(super) class: JobClass,
    /// The number of jobs with available work units.
    pub(super) jobs: u32,
    /// Set if the class is not minimal and its next job has no worker at all.
    pub(super) unserved: bool,
}
