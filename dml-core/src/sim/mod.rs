//! Deterministic simulation of a whole cluster: db nodes, disks, an unreliable network, workers and clients, on one
//! thread and in simulated time. The same seed reproduces the same run, event for event.
//!
//! ```
//! use dml_core::sim::{self, Setup};
//! let setup = Setup { storm: core::time::Duration::from_secs(60), ..Setup::default() };
//! let report = sim::run(7, &setup).expect("no invariant is violated");
//! assert!(report.events > 0);
//! ```
//!
//! A run has four phases:
//!
//! 1. Faults are injected while clients issue random requests.
//! 2. All nodes must converge within a minute.
//! 3. All remaining work must finish, with the same results as a sequential reference run.
//! 4. The cluster is idle, after which no temporary state may be left.
//!
//! Some invariants are checked at every event, and the others at the end of a phase. See [`Invariant`].
//!
//! The simulator honors the contract between [`crate::Node`] and its runtime: an event is delivered only once the blobs
//! that it references are stored, writes become durable in order, and a crash loses the writes that are not durable.

mod acknowledgements;
mod changes;
mod client;
mod convergence;
mod copies;
mod coverage;
mod detector;
mod disk;
mod durability;
mod fault;
mod fault_injection;
mod host;
mod invariants;
mod leases;
mod machines;
mod network;
mod observers;
mod prunes;
mod reads;
mod reference;
mod requests;
mod runtime;
mod swim_driver;
mod worker;
mod world;

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::{fmt, time::Duration};

pub use changes::ChangeCounts;
pub use coverage::{COVERAGE_POINTS, CoveragePoint};
pub use fault::{FAULTS, Fault};
pub use machines::MachineCounts;

use crate::node::Settings;
use world::World;

/// The configuration of a simulation. An injected [`Bug`](crate::injected_bugs::Bug) affects every run in the process.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Number of db nodes, from 1 to 7, or `None` to derive it from the seed.
    pub nodes: Option<u32>,
    /// Number of workers.
    pub workers: u32,
    /// The settings of every db node.
    pub settings: Settings,
    /// Duration of the fault phase.
    pub storm: Duration,
    /// The types of fault to inject, or `None` to derive them from the seed.
    pub faults: Option<Vec<Fault>>,
    /// One in this many seeds runs [`crate::swim`] instead of a modeled failure detector. 0 means never.
    pub swim_once_in: u32,
    /// A callback that receives every trace line.
    pub trace: Option<fn(&str)>,
}

impl Default for Setup {
    fn default() -> Self {
        let settings = Settings {
            bury_after: Duration::from_secs(60),
            sweep: Duration::from_secs(2),
            copy_patience: Duration::from_secs(10),
            ..Settings::default()
        };
        Self {
            nodes: None,
            workers: 3,
            settings,
            storm: Duration::from_secs(480),
            faults: None,
            swim_once_in: 25,
            trace: None,
        }
    }
}

/// Statistics of a run that violated no invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Number of db nodes.
    pub nodes: usize,
    /// Number of events that the nodes processed.
    pub events: u64,
    /// Elapsed simulated time.
    pub time: Duration,
    /// Number of work units assigned.
    pub pieces: u64,
    /// Number of occurrences of each fault.
    pub faults: BTreeMap<Fault, u64>,
    /// Number of times each coverage point was reached.
    pub sometimes: BTreeMap<CoveragePoint, u64>,
}

/// A property that the simulator checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// An acknowledged write is on as many disks as the response states, survives the loss of all but one of them, and can
    /// be read through any node.
    AcknowledgedIsDurable,
    /// After faults stop, routing tables converge, and every resource has enough replicas, all identical.
    ReplicasAgree,
    /// While all nodes agree on membership, a work unit has at most one lease holder.
    OneLeaseHolder,
    /// Every job record is consistent with the sequential reference run.
    SameBytes,
    /// While all nodes agree on membership, no finished work unit is assigned again.
    BoundedRework,
    /// A deleted resource stays deleted until it is created again.
    DeletedStaysDeleted,
    /// Pending requests and temporary state eventually expire.
    Bounded,
    /// A node's records grow monotonically.
    RecordsGrow,
    /// A record never references a blob that its node lacks.
    BlobsAreThere,
    /// After faults stop, all requested work finishes within a time limit.
    Liveness,
    /// No node livelocks.
    Watchdog,
}

impl Invariant {
    /// Returns the name used in failure reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::AcknowledgedIsDurable => "acknowledged-is-durable",
            Self::ReplicasAgree => "replicas-agree",
            Self::OneLeaseHolder => "one-lease-holder",
            Self::SameBytes => "same-bytes",
            Self::BoundedRework => "bounded-rework",
            Self::DeletedStaysDeleted => "deleted-stays-deleted",
            Self::Bounded => "bounded",
            Self::RecordsGrow => "records-grow",
            Self::BlobsAreThere => "blobs-are-there",
            Self::Liveness => "liveness",
            Self::Watchdog => "watchdog",
        }
    }
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A description of the evidence.
    pub what: String,
    /// The seed.
    pub seed: u64,
    /// Simulated time since the start of the run.
    pub time: Duration,
    /// The last trace lines before the violation.
    pub trail: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.trail {
            writeln!(f, "{line}")?;
        }
        let Self { invariant, what, seed, time, .. } = self;
        let seconds = time.as_secs_f64();
        writeln!(f, "{} does not hold with seed {seed} after {seconds:.3} s: {what}", invariant.name())?;
        write!(
            f,
            "replay it with the same seed and setup; for the default setup, run: \
             DML_SEED={seed} cargo test -p dml-core --test it cluster:: -- --nocapture"
        )
    }
}

impl core::error::Error for Violation {}

/// Runs one simulation to completion.
///
/// # Errors
/// Returns a [`Violation`] if an invariant does not hold. The run is then replayed with tracing enabled, to capture the
/// events that led to it.
pub fn run(seed: u64, setup: &Setup) -> Result<Report, Violation> {
    simulate(seed, setup, |_| {}).map(|world| world.report(seed))
}

/// Like [`run`], while an operator drains, removes, replaces and rebalances nodes during the faults. Failures are always
/// detected by the model, not by SWIM.
///
/// It also checks that a node drops a replica only if as many other disks as the replication factor have its content,
/// and that a node leaves only with an empty disk. Both are reported as [`Invariant::AcknowledgedIsDurable`].
///
/// # Errors
/// As for [`run`].
pub fn run_with_changes(seed: u64, setup: &Setup) -> Result<(Report, ChangeCounts), Violation> {
    let setup = Setup { swim_once_in: 0, ..setup.clone() };
    let world = simulate(seed, &setup, |world| world.start_operator())?;
    let counts = world.operator.counts;
    Ok((world.report(seed), counts))
}

/// Like [`run`], while machines change, swap and reuse addresses, sleep for minutes and are cloned. One new node may join.
///
/// It also prunes tables while they are used elsewhere, and checks that a prune yields to every use that it has not
/// observed, and to nothing else.
///
/// # Errors
/// As for [`run`].
pub fn run_with_machines(seed: u64, setup: &Setup) -> Result<(Report, MachineCounts), Violation> {
    let world = simulate(seed, setup, |world| world.start_machine_faults())?;
    let counts = world.machines.counts;
    Ok((world.report(seed), counts))
}

fn simulate<'a>(seed: u64, setup: &'a Setup, prepare: fn(&mut World<'_>)) -> Result<World<'a>, Violation> {
    let mut world = World::new(seed, setup, false);
    prepare(&mut world);
    world.run();
    if world.violation.is_none() {
        return Ok(world);
    }
    let silent = Setup { trace: None, ..setup.clone() };
    let mut replay = World::new(seed, &silent, true);
    prepare(&mut replay);
    replay.run();
    let trail = replay.recent_trace();
    let broken = replay.violation.or(world.violation).expect("the first run had a violation");
    Err(Violation { invariant: broken.invariant, what: broken.detail, seed, time: world.now, trail })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_workers_take_backups() {
        let setup = Setup { storm: Duration::from_secs(60), ..Setup::default() };
        assert!((0..20).any(|seed| !simulate(seed, &setup, |_| {}).unwrap().history.backups.is_empty()));
    }

    #[test]
    fn simulated_studies_have_windows() {
        let setup = Setup { storm: Duration::from_secs(60), ..Setup::default() };
        assert!((0..60).any(|seed| {
            let world = simulate(seed, &setup, |_| {}).unwrap();
            let wanted = world.resources.iter().filter(|resource| resource.wanted);
            let mut studies = wanted.filter_map(|resource| resource.body.as_study());
            studies.any(|study| study.spec.window().is_some_and(|size| 1 < size && size < study.spec.trials))
        }));
    }
}
