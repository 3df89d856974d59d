//! Rounds that workers go through together, without a durable step between them: each computes its units, gets the
//! partials of the others through a db node, and folds for itself. After a second all bring the state that they have come
//! to, which is the same. Where this does not go, or does not pay, pieces are done and reported one by one.

use std::{collections::BTreeMap, time::Duration};

use axum::body::Bytes;
use dml_compute::{Inputs, WorkError, engine::Rounds};
use dml_core::{
    JobSpec, Work,
    lease::{Piece, Slot},
};
use tokio::{runtime::Handle, time::Instant};

use super::WorkerState;
use crate::{
    protocol::allgather::{GatherFrame, GatherRequest, GatherResponse, MAX_BYTES, MAX_WAIT, PATH},
    telemetry::trace::propagate_async,
    transport::rpc::{OCTET_STREAM, RpcRequest},
};

/// How long workers go on before they bring what they have come to: what is lost if all of them die.
const LEG: Duration = Duration::from_secs(1);

/// A round whose units take longer, or whose partials are larger together, is worth a durable step of its own.
const SLOW: Duration = Duration::from_millis(250);
const LARGE: usize = MAX_BYTES / 2;

/// For so long in a leg a worker lets other threads go first: on a busy machine they would take much more.
const GIVEN_WAY: Duration = Duration::from_millis(20);

/// Those of a round, by their units.
type Partials = BTreeMap<u32, Bytes>;

/// Units of a round.
#[derive(Default)]
struct Computed {
    made: Vec<(u32, Bytes)>,
    /// How long each took.
    took: Duration,
}

impl Computed {
    fn new(rounds: &Rounds, todo: Vec<u32>) -> Result<Self, WorkError> {
        let begin = Instant::now();
        let made = rounds.units(&todo)?.into_iter().map(Bytes::from);
        let made: Vec<_> = todo.into_iter().zip(made).collect();
        let took = begin.elapsed() / made.len().max(1) as u32;
        Ok(Self { made, took })
    }
}

/// The result of a piece: which one, its bytes, and whether it is a state, and the last.
pub(super) type UnitOutput = (Slot, Vec<u8>, Option<bool>);

/// A worker among those of a fit.
pub(super) struct GatherParticipant<'a> {
    pub(super) shared: &'a WorkerState,
    pub(super) runtime: Handle,
    pub(super) inputs: &'a dyn Inputs,
    pub(super) spec: &'a JobSpec,
    pub(super) slot: Slot,
    /// The unit that it was given.
    pub(super) unit: u32,
}

impl GatherParticipant<'_> {
    /// Whether the rounds of a job are for this.
    pub(super) fn can_share(spec: &JobSpec) -> bool {
        matches!(spec.work, Work::Fit { .. }) && spec.plan.has_shards() && spec.plan.fold
    }

    /// What it brings in the end: the state after the last round that all went through, or its own partial; none if it has
    /// neither.
    pub(super) fn run_rounds(&self, state: Option<&Bytes>) -> Option<UnitOutput> {
        let end = Instant::now() + LEG;
        let before = state.map(|state| &**state);
        let mut rounds =
            Rounds::new(&self.shared.engine, self.spec, self.slot.round, before, self.inputs).ok()?;
        let (mut computed, mut partials) = (Computed::default(), Partials::new());
        let mut given_way = Duration::ZERO;
        while rounds.round() < self.spec.plan.rounds {
            partials.clear();
            let Some(told) = self.gather(&rounds, computed, &mut partials, end) else { break };
            let all: Vec<&[u8]> = partials.values().map(|partial| &**partial).collect();
            // On one of the threads that compute, from which to call the others takes no time.
            let next = rayon::scope(|_| {
                let model = rounds.fold(&all)?;
                give_way(&mut given_way);
                let goes_on = model.is_none() && !told.ends;
                let computed = goes_on.then(|| Computed::new(&rounds, told.todo)).transpose();
                Ok::<_, WorkError>((model, computed))
            });
            match next {
                Ok((Some(model), _)) => return Some(self.folded(rounds.round(), model, true)),
                Ok((None, Ok(Some(next)))) => computed = next,
                // It is time; or whatever is at fault comes to light when partials are reported one by one.
                Ok((None, Ok(None) | Err(_))) | Err(_) => break,
            }
        }
        if rounds.round() > self.slot.round {
            return Some(self.folded(rounds.round() - 1, rounds.state().ok()?, false));
        }
        partials.remove(&self.unit).map(|partial| (self.slot, partial.into(), None))
    }

    fn folded(&self, round: u32, state: Vec<u8>, is_last: bool) -> UnitOutput {
        (Slot { round, piece: Piece::Fold, ..self.slot }, state, Some(is_last))
    }

    /// Gets all partials of a round, of which it computes some; none if they cannot be had so.
    fn gather(
        &self,
        rounds: &Rounds,
        mut computed: Computed,
        partials: &mut Partials,
        end: Instant,
    ) -> Option<GatherResponse> {
        let (units, round) = (self.spec.plan.units, rounds.round());
        loop {
            let Computed { mut made, took } = computed;
            partials.extend(made.iter().cloned());
            let is_large = made.iter().any(|(_, partial)| partial.len() * units as usize > LARGE);
            // What is slow once, in the middle, is rather the machine.
            let apart = is_large || took > SLOW && round == self.slot.round;
            if apart {
                made.clear();
            }
            let said = GatherRequest {
                member: format!("{}/{}", self.shared.options.name, self.unit),
                round,
                from: rounds.origin(),
                units,
                first: self.unit,
                has: partials.keys().copied().collect(),
                took_us: took.as_micros() as u64,
                ends: Instant::now() >= end || *self.shared.stop.borrow(),
                apart,
            };
            let told = match self.tell(GatherFrame { about: said, partials: made }) {
                Ok(told) => told,
                Err(why) => {
                    tracing::debug!(%why, round, "this worker goes on by itself");
                    return None;
                }
            };
            partials.extend(told.partials);
            if told.about.complete {
                return Some(told.about);
            }
            computed = Computed::new(rounds, told.about.todo).ok()?;
        }
    }

    fn tell(&self, parcel: GatherFrame<GatherRequest>) -> Result<GatherFrame<GatherResponse>, String> {
        let job = self.slot.job;
        let path = format!("{PATH}/{job}");
        let question = RpcRequest {
            wait: MAX_WAIT,
            body: parcel.encode(),
            ..RpcRequest::post(path, OCTET_STREAM, Bytes::new())
        };
        // As a task: each piece of the answer would else go from the connection's thread to this one, and wake both.
        let link = self.shared.link.clone();
        let asked = self
            .runtime
            .spawn(propagate_async(async move { link.ask_rendezvous_node(job, &question).await }));
        let told = self.runtime.block_on(asked).map_err(|error| error.to_string())?;
        let told = told.map_err(|error| error.to_string())?;
        GatherFrame::decode(told).ok_or_else(|| "a db node answered with something else".into())
    }
}

/// Lets a thread go on that this one has pushed aside as it woke, and adds up how long that takes. Where a db node or another
/// worker shares the machine, it is often the one that hands the same round to that worker: it would wait for a slice of
/// milliseconds, even beside an idle processor, and all would wait for it.
fn give_way(given: &mut Duration) {
    if *given < GIVEN_WAY {
        let begin = Instant::now();
        std::thread::yield_now();
        *given += begin.elapsed();
    }
}
