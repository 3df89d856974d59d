//! The sequential reference run, which defines the intermediate states and final results that a cluster must produce. A
//! unit's result is a hash of all its inputs.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    id::Digest,
    job::{Job, JobSpec, Progress},
    lease::{Slot, WorkUnit},
    node::{Assignment, WorkOutcome},
    parent::Parent,
};

/// Every round of a job with all its partial results, and the final progress.
pub(super) struct ReferenceRun {
    rounds: Vec<Progress>,
    end: Progress,
}

impl ReferenceRun {
    /// Runs a job sequentially.
    pub(super) fn compute(spec: &JobSpec) -> Self {
        let plan = spec.plan;
        let spec_digest = Digest::of_value(spec);
        let mut rounds = Vec::new();
        let mut progress = Progress::default();
        while progress.round < plan.rounds {
            for index in 0..plan.units {
                let partial = unit(spec_digest, progress.round, index, progress.state);
                let inputs = spec.unit_inputs(index, &progress.units);
                progress.units.insert(index, with_inputs(partial, &inputs));
            }
            rounds.push(progress.clone());
            if !plan.fold {
                break;
            }
            let (state, finished) = reduce(spec_digest, progress.round, progress.state, &progress.units);
            let round = if finished { plan.rounds } else { progress.round + 1 };
            progress = Progress { round, state: Some(state), units: BTreeMap::new() };
        }
        Self { rounds, end: progress }
    }

    /// Returns the progress of the finished job.
    pub(super) fn final_progress(&self) -> &Progress {
        &self.end
    }

    /// Returns `true` if `progress` is a valid intermediate or final state.
    pub(super) fn passes_through(&self, progress: &Progress) -> bool {
        if *progress == self.end {
            return true;
        }
        let round = self.rounds.iter().find(|round| round.round == progress.round);
        round.is_some_and(|round| {
            let known = |(unit, partial): (&u32, &Digest)| round.units.get(unit) == Some(partial);
            round.state == progress.state && progress.units.iter().all(known)
        })
    }
}

/// Runs all jobs of a training or study to completion.
pub(super) fn jobs_of(id: Digest, parent: Parent<'_>) -> Vec<(Digest, ReferenceRun)> {
    let mut jobs = BTreeMap::new();
    let mut runs = Vec::new();
    loop {
        let missing = parent.reconcile(id, |id| jobs.get(id));
        if missing.is_empty() {
            return runs;
        }
        for spec in missing {
            let run = ReferenceRun::compute(&spec);
            jobs.insert(spec.id(), Job { progress: run.end.clone(), ..Job::new(spec.clone()) });
            runs.push((spec.id(), run));
        }
    }
}

/// Returns the result that a worker computes for an assignment.
pub(super) fn compute(assignment: &Assignment) -> WorkOutcome {
    let Assignment { lease, spec, progress, .. } = assignment;
    let round = lease.slot.round;
    let state = progress.state;
    let spec_digest = Digest::of_value(spec);
    match lease.slot.piece {
        WorkUnit::Unit(index) => {
            WorkOutcome::Partial(with_inputs(unit(spec_digest, round, index, state), &progress.units))
        }
        WorkUnit::Fold => {
            let mut partials = progress.units.clone();
            if partials.is_empty() && spec.plan.units == 1 {
                partials.insert(0, unit(spec_digest, round, 0, state));
            }
            let (state, finished) = reduce(spec_digest, round, state, &partials);
            WorkOutcome::State { state, finished }
        }
    }
}

/// Computes up to `rounds` additional rounds, as workers do when they exchange partial results directly. Returns the
/// final reduce step and its result.
pub(super) fn run_ahead(assignment: &Assignment, rounds: u32) -> (Slot, WorkOutcome) {
    let Assignment { lease, spec, progress, .. } = assignment;
    let spec_digest = Digest::of_value(spec);
    let mut state = progress.state;
    let mut slot = Slot { piece: WorkUnit::Fold, ..lease.slot };
    let last = (slot.round + rounds).min(spec.plan.rounds - 1);
    loop {
        let units = (0..spec.plan.units).map(|index| (index, unit(spec_digest, slot.round, index, state)));
        let (next, finished) = reduce(spec_digest, slot.round, state, &units.collect());
        if finished || slot.round == last {
            return (slot, WorkOutcome::State { state: next, finished });
        }
        state = Some(next);
        slot.round += 1;
    }
}

fn unit(job: Digest, round: u32, index: u32, state: Option<Digest>) -> Digest {
    Digest::of_value(&("unit", job, round, index, state))
}

/// Makes a unit's result depend on the partial results that it reads.
fn with_inputs(partial: Digest, inputs: &BTreeMap<u32, Digest>) -> Digest {
    inputs.values().fold(partial, |partial, input| Digest::of_value(&(partial, input)))
}

/// Returns a round's new state, and `true` if the job is finished. One in five rounds stops the job early.
fn reduce(
    job: Digest,
    round: u32,
    state: Option<Digest>,
    partials: &BTreeMap<u32, Digest>,
) -> (Digest, bool) {
    let next = Digest::of_value(&("fold", job, round, state, partials));
    (next, next.seed().is_multiple_of(5))
}
