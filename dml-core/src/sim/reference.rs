//! The one-machine for-loop: what every run of a cluster must end with, and pass through on the way. Units are hashes of
//! all that they may depend on.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    id::Digest,
    job::{Job, JobSpec, Progress},
    lease::{Slot, WorkUnit},
    node::{Assignment, WorkOutcome},
    parent::Parent,
};

/// Every round of a job with all its units, and the end.
pub(super) struct ReferenceRun {
    rounds: Vec<Progress>,
    end: Progress,
}

impl ReferenceRun {
    /// Carries a job out.
    pub(super) fn compute(spec: &JobSpec) -> Self {
        let (plan, name) = (spec.plan, Digest::of_value(spec));
        let mut rounds = Vec::new();
        let mut now = Progress::default();
        while now.round < plan.rounds {
            now.units =
                (0..plan.units).map(|index| (index, unit(name, now.round, index, now.state))).collect();
            rounds.push(now.clone());
            if !plan.fold {
                break;
            }
            let (state, finished) = fold(name, now.round, now.state, &now.units);
            let round = if finished { plan.rounds } else { now.round + 1 };
            now = Progress { round, state: Some(state), units: BTreeMap::new() };
        }
        Self { rounds, end: now }
    }

    /// The job's progress when it is finished.
    pub(super) fn final_progress(&self) -> &Progress {
        &self.end
    }

    /// Whether the for-loop passes through this.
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

/// All jobs of a training or study, finished.
pub(super) fn jobs_of(id: Digest, parent: Parent<'_>) -> Vec<(Digest, ReferenceRun)> {
    let (mut jobs, mut courses) = (BTreeMap::new(), Vec::new());
    loop {
        let missing = parent.reconcile(id, |id| jobs.get(id));
        if missing.is_empty() {
            return courses;
        }
        for spec in missing {
            let course = ReferenceRun::compute(&spec);
            jobs.insert(spec.id(), Job { progress: course.end.clone(), ..Job::new(spec.clone()) });
            courses.push((spec.id(), course));
        }
    }
}

/// What a worker makes of a piece of work.
pub(super) fn compute(assignment: &Assignment) -> WorkOutcome {
    let Assignment { lease, spec, progress, .. } = assignment;
    let (round, state, name) = (lease.slot.round, progress.state, Digest::of_value(spec));
    match lease.slot.piece {
        WorkUnit::Unit(index) => WorkOutcome::Partial(unit(name, round, index, state)),
        WorkUnit::Fold => {
            let mut partials = progress.units.clone();
            if partials.is_empty() && spec.plan.units == 1 {
                partials.insert(0, unit(name, round, 0, state));
            }
            let (state, finished) = fold(name, round, state, &partials);
            WorkOutcome::State { state, finished }
        }
    }
}

/// The same for a worker that goes on through so many rounds, as those do that exchange their partials: the piece that it
/// brings in the end, and its result.
pub(super) fn run_ahead(assignment: &Assignment, rounds: u32) -> (Slot, WorkOutcome) {
    let Assignment { lease, spec, progress, .. } = assignment;
    let (name, mut state) = (Digest::of_value(spec), progress.state);
    let mut slot = Slot { piece: WorkUnit::Fold, ..lease.slot };
    let last = (slot.round + rounds).min(spec.plan.rounds - 1);
    loop {
        let units = (0..spec.plan.units).map(|index| (index, unit(name, slot.round, index, state)));
        let (next, finished) = fold(name, slot.round, state, &units.collect());
        if finished || slot.round == last {
            return (slot, WorkOutcome::State { state: next, finished });
        }
        (state, slot.round) = (Some(next), slot.round + 1);
    }
}

fn unit(job: Digest, round: u32, index: u32, state: Option<Digest>) -> Digest {
    Digest::of_value(&("unit", job, round, index, state))
}

/// A round's new state, and whether the job is finished with it: some jobs are before their last round.
fn fold(job: Digest, round: u32, state: Option<Digest>, partials: &BTreeMap<u32, Digest>) -> (Digest, bool) {
    let next = Digest::of_value(&("fold", job, round, state, partials));
    (next, next.seed().is_multiple_of(5))
}
