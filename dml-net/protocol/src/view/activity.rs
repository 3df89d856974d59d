//! Response types for the recent resource usage of nodes and the timelines of jobs.
//!
//! Every time is an age relative to the response, because the clocks of nodes may differ.

use dml_core::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::CertificateValidity;

/// The recent resource usage of a node's process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsage {
    /// The node's unique name.
    pub node: String,
    /// The number of CPU cores that the process may use.
    pub cpus: u32,
    /// The memory limit of the container or machine, in bytes. Null if it is unknown.
    pub memory_limit: Option<u64>,
    /// The node's certificate. Absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub certificate: Option<CertificateValidity>,
    /// The samples, oldest first.
    pub samples: Vec<UsageSample>,
}

/// The resource usage of a node's process at one time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UsageSample {
    /// The time since the sample was taken, in milliseconds.
    pub age_ms: u64,
    /// The mean number of busy CPU cores since the previous sample.
    pub cpu: f64,
    /// The resident memory, in bytes.
    pub memory: u64,
    /// The file system of a db node's data directory, or of a worker's temporary files. Absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub disk: Option<DiskUsage>,
    /// The milliseconds by which the machine's clock is ahead of the cluster's time. 0 if they are within 30 s.
    #[serde(default)]
    pub clock_skew_ms: i64,
}

/// The usage of a file system, by all programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskUsage {
    /// The used space, in bytes.
    pub used: u64,
    /// The capacity, in bytes.
    pub total: u64,
}

/// When a training, study or batch prediction ran, and how much work it took.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobTiming {
    /// The ID of the training, study or prediction.
    pub id: Digest,
    /// The time since its first work unit started, in milliseconds.
    pub age_ms: u64,
    /// The time from then to the end of its last work unit, in milliseconds.
    pub duration_ms: u64,
    /// The sum of the durations of its work units, in milliseconds.
    pub compute_ms: u64,
    /// The number of work units that have started.
    pub units: u64,
}

impl JobTiming {
    /// Returns the time since the last work unit ended, in milliseconds.
    #[doc(hidden)]
    pub fn idle_ms(&self) -> u64 {
        self.age_ms.saturating_sub(self.duration_ms)
    }

    /// Adds other work units of the same job.
    #[doc(hidden)]
    pub fn add(&mut self, other: &Self) {
        let idle_ms = self.idle_ms().min(other.idle_ms());
        self.age_ms = self.age_ms.max(other.age_ms);
        self.duration_ms = self.age_ms - idle_ms;
        self.compute_ms = self.compute_ms.saturating_add(other.compute_ms);
        self.units = self.units.saturating_add(other.units);
    }
}

/// The work units of a training, study or batch prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Timeline {
    /// The totals. Null if no work unit is on record.
    pub timing: Option<JobTiming>,
    /// The work units, in the order in which they started. The earliest ones of a large or old job are left out.
    pub spans: Vec<UnitSpan>,
}

/// One execution of a work unit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UnitSpan {
    /// The worker that ran it.
    pub worker: String,
    /// A number that identifies the span among those of its worker.
    pub number: u64,
    /// A small number that no concurrent span of the same worker has.
    pub lane: u32,
    /// The stage, followed by the indexes of the model and the split where they apply: `survey`, `prepare/0`,
    /// `sample/0`, `fit/2/0`, `evaluate/2`, `select`, `search` or `predict`.
    pub role: String,
    /// The round of that stage.
    pub round: u32,
    /// The index of the unit in its round. Null for the reduce step, which also runs the only unit of a round.
    pub unit: Option<u32>,
    /// The time since it started, in milliseconds.
    pub age_ms: u64,
    /// The time for which it ran, or has run so far, in milliseconds.
    pub duration_ms: u64,
    /// How it ended.
    pub outcome: UnitOutcome,
    /// What slowed a boosted fit down. Absent if nothing did, or if the unit has not ended.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub bottleneck: Option<Bottleneck>,
}

/// A resource that slowed a fit down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Bottleneck {
    /// Idle workers could not be reached, or not fast enough to assist.
    Network,
    /// Some rows were kept on disk.
    Memory,
}

/// How the execution of a work unit ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum UnitOutcome {
    /// It has not ended.
    Running,
    /// It produced a result.
    Succeeded,
    /// It failed its job.
    Failed,
    /// It was cancelled, or released for another attempt.
    Interrupted,
    /// Its worker stopped reporting.
    Lost,
}

impl UnitOutcome {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
            Self::Lost => "lost",
        }
    }
}
