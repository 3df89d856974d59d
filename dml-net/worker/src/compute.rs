//! The computation of one work unit in a thread pool.

use std::{panic::AssertUnwindSafe, sync::Arc};

use axum::body::Bytes;
use dml_compute::{Engine, Inputs, WorkError, engine::RoundOutcome};
use dml_core::{
    Digest, JobSpec, Work,
    lease::{MAX_LOST_LEASES, Slot, WorkUnit},
    node::{Assignment, Continuation, WorkOutcome},
};
use dml_net_client::link::LinkError;
use dml_net_transport::telemetry::trace::propagate;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

use crate::{
    WorkerState,
    assistance::{Host, HostRole, Invitation, Recruiter},
    inputs::BlockingInputs,
    report::{UnitReport, UnitResult, upload_result},
    rounds::{GatherParticipant, UnitOutput, run_sequential_rounds},
    slots::UnitPermit,
};

/// The number of partial results that a work unit fetches at a time.
const CONCURRENT_FETCHES: usize = 8;

/// The reason that a work unit produced no result.
pub(super) enum UnitError {
    /// The input is invalid, so a retry would fail too.
    Input(String),
    /// An input or a db node is temporarily unavailable.
    Transient(String),
    /// The lease was lost, or the worker is stopping.
    Cancelled,
}

impl From<LinkError> for UnitError {
    fn from(error: LinkError) -> Self {
        if let LinkError::Problem(problem) = &error
            && problem.status == 413
        {
            return Self::Input(problem.detail.clone());
        }
        Self::Transient(error.to_string())
    }
}

impl From<WorkError> for UnitError {
    fn from(error: WorkError) -> Self {
        match error {
            WorkError::Unavailable(why) => Self::Transient(why),
            WorkError::Cancelled => Self::Cancelled,
            WorkError::Input(_) | WorkError::Corrupt { .. } | _ => Self::Input(error.to_string()),
        }
    }
}

/// Computes a work unit and uploads its result to a db node. `host` is that of the job's previous round on this worker, if
/// any, and receives that of this one.
pub(super) async fn compute(
    shared: &Arc<WorkerState>,
    assignment: Assignment,
    permit: &UnitPermit,
    host: &mut Option<Arc<Host>>,
) -> Result<UnitReport, UnitError> {
    let Assignment { lease, spec, progress, lost, .. } = assignment;
    let host = match host {
        Some(host) => host,
        None => {
            let invitation =
                || Invitation { job: spec.clone(), lease, requirements: permit.class().requirements };
            let recruiter = is_sequential_fit(&spec).then(|| Recruiter::new(shared, invitation)).flatten();
            let role = recruiter.map_or(HostRole::Alone, HostRole::Coordinator);
            host.insert(Arc::new(Host::new(
                shared.clone(),
                spec.work.dataset(),
                permit.reserve_memory().await?,
                role,
            )))
        }
    };
    permit.track_memory(host.held_memory.clone());
    let spec = Arc::new(spec);
    let state = match progress.state {
        Some(state) => Some(shared.blob(state).await?),
        None => None,
    };
    let mut partials = Vec::new();
    let digests: Vec<_> = progress.units.values().copied().collect();
    for digests in digests.chunks(CONCURRENT_FETCHES) {
        permit.interrupt.check_cancelled()?;
        let fetches: Vec<_> = digests.iter().map(|digest| shared.blob(*digest)).collect();
        partials.extend(try_join_all(fetches).await?);
    }
    let inputs = |is_suspendable| {
        BlockingInputs::for_job(shared.clone(), &spec)
            .with_host(host.clone())
            .with_interrupt(permit.interrupt.clone(), is_suspendable)
    };
    let task = UnitTask {
        shared: shared.clone(),
        runtime: Handle::current(),
        spec: spec.clone(),
        slot: lease.slot,
        state,
        partials,
        is_abandoned: lost >= MAX_LOST_LEASES && spec.work.can_abandon_units(),
        inputs: inputs(true),
        gather_inputs: inputs(false),
    };
    let ((slot, bytes, finished), reuse_key) = run_blocking(task, permit.threads).await?;
    let is_final = finished == Some(true);
    if is_final {
        shared.create_children(&spec, &bytes).await?;
    }
    let (bytes, prefix) = match spec.work {
        Work::Predict { .. } => shared.link.put_predictions(lease.root, bytes.into()).await?,
        Work::Prepare { .. } | Work::Fit { .. } | Work::Evaluate { .. } | Work::Search { .. } => {
            (bytes.into(), None)
        }
    };
    let result = UnitResult { bytes, is_model: is_final && spec.work.produces_model() };
    let stored = upload_result(shared, &result).await?;
    if let Some(key) = reuse_key.filter(|_| is_final) {
        shared.results.insert(key, stored.digest);
    }
    if spec.plan.rounds > 1 {
        // The next round starts from this state, possibly on this worker.
        shared.cache.insert_blob(stored.digest, &result.bytes);
    }
    let outcome = match finished {
        None => WorkOutcome::Partial(stored.digest),
        Some(finished) => WorkOutcome::State { state: stored.digest, finished },
    };
    let continuation =
        Continuation { speed: shared.slots.resources().speed.filter(|_| !host.has_assistants()) };
    Ok(UnitReport {
        continuation: (spec.plan.units == 1 && finished == Some(false)).then_some(continuation),
        keeps_turn: host.keeps_turn(),
        slot,
        outcome,
        parts: stored.parts,
        prefix,
        variant: spec.variant(),
        result: Some(result),
    })
}

fn is_sequential_fit(spec: &JobSpec) -> bool {
    matches!(spec.work, Work::Fit { .. }) && spec.plan.units == 1 && spec.plan.fold
}

/// Runs a task in a pool of `threads` threads.
async fn run_blocking(task: UnitTask, threads: usize) -> Result<(UnitOutput, Option<Digest>), UnitError> {
    let shared = task.shared.clone();
    let run = propagate(move || std::panic::catch_unwind(AssertUnwindSafe(|| task.run())));
    let joined = tokio::task::spawn_blocking(move || shared.pools.run(threads, run)).await;
    let started = joined.map_err(|error| UnitError::Transient(error.to_string()))?;
    match started
        .map_err(|error| UnitError::Transient(format!("the unit's threads did not start: {error}")))?
    {
        Ok(output) => Ok(output?),
        // A panic is a bug in the learner and would recur on any worker, so it fails the job.
        Err(panic) => {
            let message =
                panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(UnitError::Input(format!("the learner panicked: {}", message.unwrap_or("no message"))))
        }
    }
}

/// A work unit with the job state and the partial results that it starts from.
struct UnitTask {
    shared: Arc<WorkerState>,
    runtime: Handle,
    spec: Arc<JobSpec>,
    slot: Slot,
    state: Option<Bytes>,
    partials: Vec<Bytes>,
    /// Set if the unit has crashed so many workers that it gets a substitute result.
    is_abandoned: bool,
    inputs: BlockingInputs,
    /// The inputs for an all-gather, which is not suspended once it has begun because other workers would wait. It ends
    /// within about a second anyway.
    gather_inputs: BlockingInputs,
}

impl UnitTask {
    /// Returns the output, and the key under which the job's result can be reused.
    fn run(self) -> Result<(UnitOutput, Option<Digest>), WorkError> {
        let results = &self.shared.results;
        let key = results.key(&self.spec, &self.inputs);
        let Some(result) = key.and_then(|key| results.find(key, &self.spec, &self.inputs)) else {
            return Ok((self.compute()?, key));
        };
        self.shared.metrics.reused.inc();
        // As after an all-gather, a db node accepts the job's result under the lease of any unit.
        let slot = Slot { piece: WorkUnit::Fold, ..self.slot };
        Ok(((slot, result, Some(true)), key))
    }

    fn compute(self) -> Result<UnitOutput, WorkError> {
        let Self { shared, runtime, spec, slot, state, partials, is_abandoned, inputs, gather_inputs } = self;
        let round = slot.round;
        inputs.check_interrupt()?;
        if let WorkUnit::Unit(unit) = slot.piece
            && GatherParticipant::can_share(&spec)
        {
            let member = GatherParticipant {
                shared: &shared,
                runtime,
                inputs: &gather_inputs,
                spec: &spec,
                slot,
                unit,
            };
            if let Some(output) = member.run_rounds(state.as_ref()) {
                return Ok(output);
            }
        }
        if slot.piece == WorkUnit::Fold && partials.is_empty() && is_sequential_fit(&spec) {
            return run_sequential_rounds(&shared, &spec, slot, state, &inputs);
        }
        let engine = &shared.engine;
        // Besides a reduce step, only a study's trial is assigned partial results.
        let state = match slot.piece != WorkUnit::Fold && !partials.is_empty() {
            true => Some(Bytes::from(Engine::trial_state(state.as_deref(), &partials)?)),
            false => state,
        };
        let state = state.as_deref();
        let unit = |index| match is_abandoned {
            true => Engine::abandon_unit(&spec, round, index, state),
            false => engine.unit(&spec, round, index, state, &inputs),
        };
        match slot.piece {
            WorkUnit::Unit(index) => Ok((slot, unit(index)?, None)),
            WorkUnit::Fold => {
                let RoundOutcome { state, finished } = match partials.is_empty() && spec.plan.units == 1 {
                    true => engine.reduce(&spec, round, state, &[unit(0)?], &inputs)?,
                    false => engine.reduce(&spec, round, state, &partials, &inputs)?,
                };
                Ok((slot, state, Some(finished)))
            }
        }
    }
}
