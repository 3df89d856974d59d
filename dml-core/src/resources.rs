//! The resources that workers advertise and that jobs require.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// The memory up to which a work unit counts as needing none. Each worker sets this much aside per slot.
pub const NEGLIGIBLE_MEMORY: u64 = 16 << 20;

/// The maximum number of labels of a worker or a job.
pub const MAX_LABELS: usize = 32;

/// The maximum length of a label, in bytes.
pub const MAX_LABEL_BYTES: usize = 63;

/// Returns `true` if `label` is a valid label, such as `gpu` or `zone=eu-1`.
pub fn is_valid_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte);
    (1..=MAX_LABEL_BYTES).contains(&label.len()) && label.bytes().all(is_allowed)
}

/// The start of each [`algorithm_label`].
#[doc(hidden)]
pub const ALGORITHM_LABEL: &str = "algorithm=";

/// Returns the label of the workers that have a custom algorithm. A digest stands for a name that a label cannot hold.
#[doc(hidden)]
pub fn algorithm_label(name: &str) -> String {
    let label = format!("{ALGORITHM_LABEL}{name}");
    if is_valid_label(&label) {
        label
    } else {
        format!("{ALGORITHM_LABEL}{}", Digest::of(name.as_bytes()).short())
    }
}

/// The resources that each work unit of a job needs. Jobs with equal requirements form a *scheduling class*.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Requirements {
    /// The labels that the worker must have.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub labels: BTreeSet<String>,
    /// The number of slots that a work unit occupies.
    pub slots: u32,
    /// The peak memory of a work unit, in bytes.
    pub memory: u64,
    /// The disk cache that the worker must have, in bytes, if a work unit keeps its rows there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<u64>,
}

impl Default for Requirements {
    /// Returns the default class, which any worker can run.
    fn default() -> Self {
        Self { labels: BTreeSet::new(), slots: 1, memory: 0, disk: None }
    }
}

impl Requirements {
    /// Returns `true` for the default class.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `true` if the class needs only one slot.
    pub(crate) fn is_minimal(&self) -> bool {
        self.labels.is_empty() && self.slots == 1 && self.memory == 0
    }
}

/// The numbers of units of a scheduling class that could run now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnitCounts {
    /// The units that wait for a worker.
    pub waiting: u64,
    /// The units that occupy slots.
    pub running: u64,
}

impl UnitCounts {
    /// Adds `available` units, of which up to `leased` are running.
    pub(crate) fn add(&mut self, available: usize, leased: usize) {
        self.waiting += available.saturating_sub(leased) as u64;
        self.running += available.min(leased) as u64;
    }
}

/// An owner's use of workers. Of the owners that wait, the one with the least gets the next slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OwnerLoad {
    /// The slots that its work occupies.
    pub slots: u32,
    /// The slot time by which it is ahead of an owner that has had none.
    pub service: Duration,
}

/// Rounds a memory estimate up to four significant bits, so that similar jobs share a scheduling class.
pub fn round_memory(bytes: u64) -> u64 {
    if bytes <= NEGLIGIBLE_MEMORY {
        return 0;
    }
    let step = 1 << (bytes.ilog2() - 3);
    bytes.div_ceil(step).saturating_mul(step)
}

/// The requirements of all jobs of a training, study or batch prediction.
///
/// They are stored as an annotation of the root record, because they affect neither its ID nor its results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobRequirements {
    /// The requirements that the user stated. A memory other than 0 overrides the estimates.
    pub declared: Requirements,
    /// The memory estimates by job role. A key also covers the roles one level below it: `fit/2` covers
    /// `fit/2/0`.
    estimates: BTreeMap<String, u64>,
    /// The disk space of the jobs that fit a worker only with their rows on disk, with keys like those of `estimates`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    spilled: BTreeMap<String, u64>,
}

impl JobRequirements {
    /// Creates requirements without estimates.
    pub fn new(declared: Requirements) -> Self {
        Self { declared, ..Self::default() }
    }

    /// Records the estimated peak memory of the jobs with `role`.
    pub fn set_estimate(&mut self, role: &str, bytes: u64) {
        match round_memory(bytes) {
            0 => self.estimates.remove(role),
            rounded => self.estimates.insert(role.into(), rounded),
        };
    }

    /// Gives the jobs that need more than `memory` their estimates from `spilling`, where those are lower. What they would
    /// have had in memory becomes their disk space. Returns the most that any job needs of it.
    ///
    /// Such a job asks for over half of the memory, because it runs the faster the more rows stay there.
    #[doc(hidden)]
    pub fn spill_beyond(&mut self, memory: u64, spilling: &Self) -> u64 {
        for (role, estimate) in self.estimates.iter_mut().filter(|(_, estimate)| **estimate > memory) {
            let lower = spilling.estimates.get(role).copied().unwrap_or(0);
            if lower < *estimate {
                self.spilled.insert(role.clone(), *estimate);
                *estimate = lower.max(round_memory(memory / 2 + 1));
            }
        }
        self.spilled.values().copied().max().unwrap_or(0)
    }

    /// Returns `true` if any job keeps its rows on disk, because it would exceed a worker's memory.
    #[doc(hidden)]
    pub fn is_adapted_to_memory(&self) -> bool {
        !self.spilled.is_empty()
    }

    /// Returns the most memory that any job needs.
    pub fn peak_memory(&self) -> u64 {
        match self.declared.memory {
            0 => self.estimates.values().copied().max().unwrap_or(0),
            declared => declared,
        }
    }

    /// Returns the requirements of the job with `role`.
    pub fn of_job(&self, role: &str) -> Requirements {
        let memory = match self.declared.memory {
            0 => by_role(&self.estimates, role).unwrap_or(0),
            declared => declared,
        };
        Requirements {
            slots: self.declared.slots.max(1),
            memory,
            disk: by_role(&self.spilled, role),
            ..self.declared.clone()
        }
    }
}

/// Returns the value for `role`, or else for the role one level above it.
fn by_role<T: Copy>(values: &BTreeMap<String, T>, role: &str) -> Option<T> {
    values.get(role).or_else(|| values.get(role.rsplit_once('/')?.0)).copied()
}

/// A worker's resources and their current use, as reported by the worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WorkerResources {
    /// The worker's labels.
    pub labels: BTreeSet<String>,
    /// The number of work units that it runs concurrently.
    pub slots: u32,
    /// The number of slots in use, including those of cancelled work units that have not stopped yet.
    pub busy: u32,
    /// The number of work units that are suspended while others use their slots.
    pub suspended: u32,
    /// The memory for work units in bytes: the worker's limit, less what it needs for itself.
    pub memory: u64,
    /// The part of `memory` that no work unit has reserved.
    pub free_memory: u64,
    /// The number of threads that a work unit can use.
    pub threads: u32,
    /// The capacity of its disk cache, in bytes, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<u64>,
    /// Its recent speed on all threads, in millions of operations of a fixed benchmark per second, if it measures that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub speed: Option<u32>,
}

impl WorkerResources {
    /// Returns `true` if the worker can run a work unit of this class when it is otherwise idle.
    pub fn can_hold(&self, class: &Requirements) -> bool {
        class.labels.is_subset(&self.labels)
            && class.slots <= self.slots
            && class.memory <= self.memory
            && class.disk <= self.disk
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::{Annotation, Names};

    const MIB: u64 = 1 << 20;

    #[test]
    fn estimates_apply_by_role_unless_memory_is_declared() {
        let mut requirements = JobRequirements::default();
        requirements.set_estimate("fit/1", 64 * MIB);
        requirements.set_estimate("evaluate/1", 32 * MIB);
        requirements.set_estimate("prepare", MIB);
        let roles = ["fit/1/0", "fit/1/4", "fit/0/1", "fit/11/0", "evaluate/1", "prepare/0"];
        assert_eq!(roles.map(|role| requirements.of_job(role).memory / MIB), [64, 64, 0, 0, 32, 0]);
        requirements.declared.memory = 5 * MIB;
        assert_eq!(roles.map(|role| requirements.of_job(role).memory / MIB), [5; 6]);
    }

    #[test]
    fn the_latest_annotation_is_current() {
        let mut names = Names::default();
        assert_eq!(names.metadata().requirements(), JobRequirements::default());
        let labeled = JobRequirements::new(Requirements {
            labels: ["a=b".into()].into(),
            slots: 2,
            memory: 0,
            disk: None,
        });
        for (at, requirements) in (1..).zip([&labeled, &JobRequirements::default(), &labeled]) {
            names.annotate(&Annotation::requirements(requirements), at);
            assert_eq!(names.metadata().requirements(), *requirements);
        }
        assert_eq!(names.latest(), None);
    }

    #[test]
    fn the_sharded_plans_of_release_0_5_0_are_ignored() {
        let stored =
            r#"{"estimates":{"fit/0":67108864},"sharded":{"fit/0":{"rounds":9,"units":3,"fold":true}}}"#;
        let requirements: JobRequirements = serde_json::from_str(stored).unwrap();
        assert_eq!(requirements.of_job("fit/0/0").memory, 64 * MIB);
    }

    #[test]
    fn the_feature_level_of_release_0_5_0_is_ignored() {
        let stored = r#"{"declared":{"labels":["gpu"],"slots":1,"memory":0,"level":5}}"#;
        let requirements: JobRequirements = serde_json::from_str(stored).unwrap();
        let worker =
            WorkerResources { labels: ["gpu".into()].into(), slots: 1, ..WorkerResources::default() };
        assert!(worker.can_hold(&requirements.of_job("survey")));
    }

    proptest! {
        #[test]
        fn rounding_adds_at_most_an_eighth(bytes in NEGLIGIBLE_MEMORY + 1..=u64::MAX) {
            prop_assert!((bytes..=bytes.saturating_add(bytes / 8)).contains(&round_memory(bytes)));
        }
    }
}
