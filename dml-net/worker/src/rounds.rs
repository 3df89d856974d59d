//! Runs several rounds of a fit without a durable write between them: alone, or through the all-gather of a sharded plan.
//!
//! In the all-gather, each worker computes its units, receives the other partial results through a db node, and reduces locally.
//! After one second, all workers report the state that they have reached, which is identical. If the
//! all-gather fails or is not worthwhile, work units are computed and reported individually.

use std::{collections::BTreeMap, time::Duration};

use axum::body::Bytes;
use dml_compute::{Inputs, WorkError, engine::FitSession};
use dml_core::{
    JobSpec, Work,
    lease::{Slot, WorkUnit},
};
use dml_net_protocol::allgather::{GatherFrame, GatherRequest, GatherResponse, MAX_BYTES, MAX_WAIT, PATH};
use dml_net_transport::{
    rpc::{OCTET_STREAM, RpcRequest},
    telemetry::trace::propagate_async,
};
use tokio::{runtime::Handle, time::Instant};

use crate::WorkerState;

/// Time after which workers report their state. It bounds the work that is lost if all of them fail.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// A round is reported individually, with its own durable write, if a unit takes longer than this and there are fewer
/// workers than units.
const MAX_UNIT_TIME: Duration = Duration::from_millis(250);
/// A round is also reported individually if its partial results exceed this size in total.
const MAX_ROUND_BYTES: usize = MAX_BYTES / 2;

/// Maximum time spent yielding to other threads between checkpoints. On a busy machine, yielding could
/// otherwise cost much more.
const MAX_YIELD_TIME: Duration = Duration::from_millis(20);

/// The partial results of a round, by unit index.
type Partials = BTreeMap<u32, Bytes>;

/// The units of a round that this worker has just computed.
#[derive(Default)]
struct ComputedUnits {
    results: Vec<(u32, Bytes)>,
    /// Mean compute time per unit.
    time_per_unit: Duration,
}

impl ComputedUnits {
    fn new(rounds: &FitSession, todo: Vec<u32>) -> Result<Self, WorkError> {
        let start = Instant::now();
        let results = rounds.units(&todo)?.into_iter().map(Bytes::from);
        let results: Vec<_> = todo.into_iter().zip(results).collect();
        let time_per_unit = start.elapsed() / results.len().max(1) as u32;
        Ok(Self { results, time_per_unit })
    }
}

/// The result of a work unit: its slot, its bytes, and `None` for a partial result or `Some(finished)` for a
/// job state.
pub(super) type UnitOutput = (Slot, Vec<u8>, Option<bool>);

/// Runs the rounds of a fit that has one unit, from that of `slot` until the next checkpoint.
pub(super) fn run_sequential_rounds(
    shared: &WorkerState,
    spec: &JobSpec,
    mut slot: Slot,
    mut state: Option<Bytes>,
    inputs: &dyn Inputs,
) -> Result<UnitOutput, WorkError> {
    let checkpoint_at = Instant::now() + CHECKPOINT_INTERVAL;
    loop {
        let partial = shared.engine.unit(spec, slot.round, 0, state.as_deref(), inputs)?;
        let outcome = shared.engine.reduce(spec, slot.round, state.as_deref(), &[partial], inputs)?;
        let is_last = outcome.finished || slot.round + 1 >= spec.plan.rounds;
        if is_last || Instant::now() >= checkpoint_at || *shared.draining.borrow() {
            return Ok((slot, outcome.state, Some(outcome.finished)));
        }
        slot.round += 1;
        state = Some(outcome.state.into());
    }
}

/// One worker's participation in the all-gather of a fit.
pub(super) struct GatherParticipant<'a> {
    pub(super) shared: &'a WorkerState,
    pub(super) runtime: Handle,
    pub(super) inputs: &'a dyn Inputs,
    pub(super) spec: &'a JobSpec,
    pub(super) slot: Slot,
    /// Index of the unit that was assigned to this worker.
    pub(super) unit: u32,
}

impl GatherParticipant<'_> {
    /// Returns true if the job's rounds can use the all-gather.
    pub(super) fn can_share(spec: &JobSpec) -> bool {
        let has_learner = matches!(spec.work, Work::Fit { .. }) && !spec.work.is_forecast();
        has_learner && spec.plan.has_shards() && spec.plan.fold
    }

    /// Runs rounds until the next checkpoint, and returns the result to report: the state after the last
    /// completed round, or this worker's own partial result if no round completed. Returns `None` if it has
    /// neither.
    pub(super) fn run_rounds(&self, state: Option<&Bytes>) -> Option<UnitOutput> {
        let checkpoint_at = Instant::now() + CHECKPOINT_INTERVAL;
        let before = state.map(|state| &**state);
        let mut rounds =
            FitSession::new(&self.shared.engine, self.spec, self.slot.round, before, self.inputs).ok()?;
        let mut computed = ComputedUnits::default();
        let mut partials = Partials::new();
        let mut yielded = Duration::ZERO;
        while rounds.round() < self.spec.plan.rounds {
            partials.clear();
            let Some(response) = self.gather(&rounds, computed, &mut partials, checkpoint_at) else { break };
            let all: Vec<&[u8]> = partials.values().map(|partial| &**partial).collect();
            // An error will surface again when the partial results are reported individually.
            let Ok(model) = rounds.reduce(&all) else { break };
            yield_thread(&mut yielded);
            if let Some(model) = model {
                return Some(self.state_output(rounds.round(), model, true));
            }
            if response.ends {
                break;
            }
            let Ok(next) = ComputedUnits::new(&rounds, response.todo) else { break };
            computed = next;
        }
        if rounds.round() > self.slot.round {
            return Some(self.state_output(rounds.round() - 1, rounds.state().ok()?, false));
        }
        partials.remove(&self.unit).map(|partial| (self.slot, partial.into(), None))
    }

    fn state_output(&self, round: u32, state: Vec<u8>, is_last: bool) -> UnitOutput {
        (Slot { round, piece: WorkUnit::Fold, ..self.slot }, state, Some(is_last))
    }

    /// Collects all partial results of the current round, computing those that the db node assigns to this
    /// worker. Returns `None` if the all-gather cannot complete the round.
    fn gather(
        &self,
        rounds: &FitSession,
        mut computed: ComputedUnits,
        partials: &mut Partials,
        checkpoint_at: Instant,
    ) -> Option<GatherResponse> {
        let units = self.spec.plan.units;
        let round = rounds.round();
        loop {
            let ComputedUnits { mut results, time_per_unit } = computed;
            partials.extend(results.iter().cloned());
            let is_large =
                results.iter().any(|(_, partial)| partial.len() * units as usize > MAX_ROUND_BYTES);
            // Only a slow first round counts. A slow later round is more likely due to load on the machine.
            let apart = is_large || time_per_unit > MAX_UNIT_TIME && round == self.slot.round;
            if is_large {
                results.clear();
            }
            let request = GatherRequest {
                member: format!("{}/{}", self.shared.options.name, self.unit),
                round,
                from: rounds.origin(),
                units,
                first: self.unit,
                has: partials.keys().copied().collect(),
                took_us: time_per_unit.as_micros() as u64,
                ends: Instant::now() >= checkpoint_at || *self.shared.stop.borrow(),
                apart,
            };
            let response = match self.exchange(GatherFrame { about: request, partials: results }) {
                Ok(response) => response,
                Err(why) => {
                    tracing::debug!(%why, round, "leaving the all-gather; continuing alone");
                    return None;
                }
            };
            partials.extend(response.partials);
            if response.about.complete {
                return Some(response.about);
            }
            computed = ComputedUnits::new(rounds, response.about.todo).ok()?;
        }
    }

    fn exchange(&self, frame: GatherFrame<GatherRequest>) -> Result<GatherFrame<GatherResponse>, String> {
        let job = self.slot.job;
        let path = format!("{PATH}/{job}");
        let rpc = RpcRequest {
            wait: MAX_WAIT,
            body: frame.encode(),
            ..RpcRequest::post(path, OCTET_STREAM, Bytes::new())
        };
        // Spawn a task. Otherwise every chunk of the response would pass from the connection's thread to this
        // one and wake both.
        let link = self.shared.link.clone();
        let task =
            self.runtime.spawn(propagate_async(async move { link.ask_rendezvous_node(job, &rpc).await }));
        let response = self.runtime.block_on(task).map_err(|error| error.to_string())?;
        let response = response.map_err(|error| error.to_string())?;
        GatherFrame::decode(response).ok_or_else(|| "a db node sent an invalid all-gather response".into())
    }
}

/// Yields to any thread that this one preempted when it woke up, and adds the time taken to `yielded`.
///
/// If a db node or another worker shares the machine, the preempted thread is often the one that delivers the
/// same round to that worker. It would wait for a time slice of several milliseconds, even with a CPU idle,
/// and delay every worker.
fn yield_thread(yielded: &mut Duration) {
    if *yielded < MAX_YIELD_TIME {
        let start = Instant::now();
        std::thread::yield_now();
        *yielded += start.elapsed();
    }
}
