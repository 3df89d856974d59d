//! The messages between a worker and the coordinator.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::statistics::LatencyHistogram;
use crate::{
    id::Digest,
    ledger::{BatchTask, Key, Ledger, LedgerId, LogSettings, ModelVersion, PartResult},
};

/// A registered version with the ID of its content, which no other version ever has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ModelFile {
    /// The version.
    pub version: ModelVersion,
    /// The ID of the content record.
    pub content: Digest,
}

impl ModelFile {
    /// Looks up a version that the deployment or the task `referrer` uses.
    pub fn find(ledger: &Ledger, referrer: &Key, version: &ModelVersion) -> Option<Self> {
        Some(Self { version: version.clone(), content: ledger.model_content(referrer, version)?.id })
    }
}

/// The versions of one deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ModelRoute {
    /// The version that serves queries.
    pub serving: Option<ModelFile>,
    /// The version that serves a percentage of the online requests, and that percentage.
    pub canary: Option<(ModelFile, u8)>,
    /// The version of the rollout in progress.
    pub next: Option<ModelFile>,
    /// The version that gets a copy of the online requests, and never answers one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<ModelFile>,
    /// The column whose value decides whether the canary answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sticky: Option<String>,
    /// The settings of the prediction log, if logging has ever been on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<Box<LogSettings>>,
}

impl ModelRoute {
    /// Returns the versions that serve or are about to.
    pub fn files(&self) -> impl Iterator<Item = &ModelFile> {
        self.serving
            .iter()
            .chain(self.canary.iter().map(|(file, _)| file))
            .chain(&self.shadow)
            .chain(&self.next)
    }
}

/// The position of a [`RouteTable`] in a ledger's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableVersion {
    pub(super) ledger: LedgerId,
    pub(super) generation: u64,
}

impl TableVersion {
    /// Returns the version of a ledger's deployments. `id` must change whenever history may have been lost.
    pub fn of(id: LedgerId, ledger: &Ledger) -> Self {
        Self { ledger: id, generation: ledger.generation() }
    }

    /// Returns `true` if a table of this version should replace one of version `known`. A replica that is behind must
    /// not take a worker back to a version that has stopped serving.
    pub fn supersedes(self, known: Option<Self>) -> bool {
        known.is_none_or(|known| known.ledger != self.ledger || known.generation < self.generation)
    }
}

/// All deployments, as a worker needs them to serve queries on its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RouteTable {
    /// The table's version.
    pub version: TableVersion,
    /// The route of each deployment.
    pub routes: BTreeMap<Key, ModelRoute>,
}

impl RouteTable {
    /// Returns a ledger's table, unless it is no newer than `known`.
    pub fn if_newer(id: LedgerId, ledger: &Ledger, known: Option<TableVersion>) -> Option<Self> {
        let version = TableVersion::of(id, ledger);
        let routes = ledger.deployments().map(|(key, deployment)| {
            let find = |version| ModelFile::find(ledger, key, version);
            let route = ModelRoute {
                serving: deployment.serving.as_ref().and_then(find),
                canary: deployment
                    .canary
                    .as_ref()
                    .and_then(|(model, percent)| Some((find(model)?, *percent))),
                next: deployment.rollout.as_ref().and_then(|rollout| find(&rollout.model)),
                shadow: deployment.shadow.as_ref().and_then(find),
                sticky: deployment.sticky.clone(),
                log: deployment.log.clone(),
            };
            (key.clone(), route)
        });
        version.supersedes(known).then(|| Self { version, routes: routes.collect() })
    }
}

/// The outcome of a worker's attempt to load a model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LoadState {
    /// The model is ready for queries.
    Loaded,
    /// This worker lacks something that others may have, such as a runtime.
    Unsupported(String),
    /// Loading failed.
    Failed(String),
}

impl LoadState {
    /// Returns the reason why the model is not loaded.
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Loaded => None,
            Self::Unsupported(reason) | Self::Failed(reason) => Some(reason),
        }
    }
}

/// A unit of a task that one worker performs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    /// The task.
    pub task: Key,
    /// The part to predict, or `None` to join the finished parts and publish them.
    pub part: Option<u32>,
}

impl Step {
    /// Returns `true` if the ledger has no result for this step of `task`.
    pub(super) fn is_needed(&self, task: &BatchTask) -> bool {
        task.end.is_none() && self.part.is_none_or(|part| task.parts.get(part as usize) == Some(&None))
    }
}

/// The progress of a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepReport {
    /// The number of queries that have a result or have failed.
    pub queries_done: u64,
    /// The number of queries that have failed.
    pub queries_failed: u64,
    /// Set if only the storing of the result remains, so that the worker can take the next part.
    pub is_computed: bool,
}

/// The work that one version did for one deployment on one worker, since the previous heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The number of online requests.
    pub requests: u64,
    /// The number of queries in online requests.
    pub online_queries: u64,
    /// The number of queries in tasks.
    pub task_queries: u64,
    /// The slot time spent on those.
    pub task_time: Duration,
    /// The number of failed online requests and of failed queries in tasks.
    pub errors: u64,
    /// The latency of the online requests.
    pub latency: LatencyHistogram,
}

/// A worker's report of its whole state. A worker has at most one in flight.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The worker's name.
    pub worker: String,
    /// The number of parts that it can compute at the same time.
    pub slots: u32,
    /// The version of the table by which it routes queries.
    pub table: Option<TableVersion>,
    /// The models that it has loaded or failed to load, by content ID.
    pub models: BTreeMap<Digest, LoadState>,
    /// The steps that it is performing. Any other lease of this worker is released.
    pub steps: Vec<(Step, StepReport)>,
    /// The time since the previous heartbeat.
    pub elapsed: Duration,
    /// The work done in that time, by deployment and version.
    pub usage: Vec<(Key, ModelVersion, Usage)>,
    /// Set if the worker is shutting down.
    pub is_leaving: bool,
}

/// A lease on a step, with everything that the worker needs to perform it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepGrant {
    /// The step.
    pub step: Step,
    /// The task's deployment.
    pub deployment: Key,
    /// The task's version.
    pub model: ModelFile,
    /// The ID of the content record that describes the task's parts.
    pub input: Digest,
    /// The results to join, if the step is the publication.
    pub results: Vec<PartResult>,
}

/// The response to a [`Heartbeat`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Directive {
    /// A newer table than the worker's.
    pub table: Option<RouteTable>,
    /// The deployments to keep loaded, each with its part of the worker's time in slots. `None` changes nothing.
    pub shares: Option<BTreeMap<Key, f64>>,
    /// The steps to start.
    pub grants: Vec<StepGrant>,
    /// The steps to abandon.
    pub revoked: Vec<Step>,
}
