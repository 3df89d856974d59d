//! Selection of the next work unit to lease. A search resumes where the previous one ended.

use core::{ops::Range, time::Duration};

use super::{Leases, Slot, WorkUnit};
use crate::{
    id::Digest,
    job::{Plan, Progress},
};

/// The positions in a job's round at which searches resume.
#[derive(Clone, Copy, Default)]
pub(super) struct SearchCursor {
    round: u32,
    /// The first unit that may be free.
    free: u32,
    /// The first unit that may be free and have no previous worker.
    unassigned: u32,
}

impl SearchCursor {
    /// Makes the next searches include `unit`.
    pub(super) fn rewind(&mut self, unit: u32) {
        self.free = self.free.min(unit);
        self.unassigned = self.unassigned.min(unit);
    }
}

impl Leases {
    /// Returns a free work unit of a job, and whether another worker ran it last. Units from `end` on cannot start yet.
    ///
    /// In a sharded job, a worker gets its own previous units first, then unassigned ones, then those of
    /// other workers.
    pub(crate) fn free_slot(
        &mut self,
        now: Duration,
        job: Digest,
        plan: &Plan,
        progress: &Progress,
        end: u32,
        worker: &str,
    ) -> Option<(Slot, bool)> {
        let round = progress.round;
        if plan.fold && (plan.units == 1 || progress.is_ready_to_reduce(plan)) {
            let reduce = Slot { job, round, piece: WorkUnit::Fold };
            return self.is_free(now, &reduce).then_some((reduce, false));
        }
        let slot = |unit| Slot { job, round, piece: WorkUnit::Unit(unit) };
        let is_free = |unit: &u32| self.is_free(now, &slot(*unit));
        let free_from = |start| unfinished_units(progress, start..end).filter(is_free);
        let cursor = self.cursors.get(&job).copied().filter(|cursor| cursor.round == round);
        let mut cursor = cursor.unwrap_or(SearchCursor { round, ..SearchCursor::default() });
        // The cursor is only a hint, because a merge can replace the progress within a round. The search therefore wraps
        // around before it fails, which parks the job.
        cursor.free = free_from(cursor.free).chain(free_from(0)).next()?;
        let mut unit = cursor.free;
        if let Some(affinity) = self.affinity.get(&job) {
            let is_unfinished = |unit: &u32| *unit < end && !progress.units.contains_key(unit);
            let mut preferred = affinity.units_of(worker, cursor.free).filter(is_unfinished).find(is_free);
            if preferred.is_none() {
                preferred = free_from(cursor.unassigned).find(|unit| affinity.worker_of(*unit).is_none());
                cursor.unassigned = preferred.unwrap_or(end);
            }
            unit = preferred.unwrap_or(unit);
        }
        self.cursors.insert(job, cursor);
        Some((slot(unit), self.last_worker(job, unit).is_some_and(|last| last != worker)))
    }
}

/// Returns those of `units` that have no result.
fn unfinished_units(progress: &Progress, units: Range<u32>) -> impl Iterator<Item = u32> {
    let mut finished = progress.units.range(units.start..).map(|(unit, _)| *unit).peekable();
    units.filter(move |unit| finished.next_if_eq(unit).is_none())
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    const JOB: Digest = Digest::MIN;
    const SECOND: Duration = Duration::from_secs(1);

    proptest! {
        #[test]
        fn the_choice_equals_that_of_a_full_scan(rounds in 1u32..3, steps in vec((0u8..12, 0usize..60), 0..80)) {
            let plan = Plan { rounds, units: 9, fold: false };
            let mut leases = Leases::new(3 * SECOND, 0);
            let mut progress = Progress::default();
            let mut granted = Vec::new();
            let mut now = Duration::ZERO;
            for (operation, n) in steps {
                let worker = ["a", "b", "c"][n % 3];
                let round = progress.round;
                let slot = |unit| Slot { job: JOB, round, piece: WorkUnit::Unit(unit) };
                match operation {
                    0 => {
                        now += SECOND;
                        leases.expire(now);
                    }
                    1 => drop(leases.release_all(worker, true)),
                    2 if !granted.is_empty() => leases.release(now, &granted[n % granted.len()], SECOND * (n as u32 % 2)),
                    3 | 4 => {
                        let unit = n as u32 % plan.units;
                        progress.units.insert(unit, JOB);
                        leases.complete(&slot(unit));
                    }
                    5 if n < 20 => {
                        progress = Progress { round: round + 1, ..Progress::default() };
                        leases.advance_round(JOB, round + 1);
                    }
                    _ => {
                        let rank = |unit: &u32| leases.last_worker(JOB, *unit).map_or(1, |last| 2 * u8::from(last != worker));
                        let is_free = |unit: &u32| !progress.units.contains_key(unit) && leases.is_free(now, &slot(*unit));
                        let best = (0..plan.units).filter(is_free).min_by_key(rank);
                        let expected = best.map(|unit| (slot(unit), rank(&unit) == 2));
                        prop_assert_eq!(leases.free_slot(now, JOB, &plan, &progress, plan.units, worker), expected);
                        if let Some((slot, _)) = expected {
                            granted.push(leases.grant(now, slot, JOB, worker));
                            if plan.has_shards() {
                                leases.record_affinity(slot, worker);
                            }
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn a_search_resumes_at_the_cursor_and_wraps_around() {
        let plan = Plan { rounds: 1, units: 2, fold: true };
        let mut leases = Leases::new(SECOND, 0);
        let mut next = |finished: &[u32]| {
            let progress =
                Progress { units: finished.iter().map(|unit| (*unit, JOB)).collect(), ..Progress::default() };
            leases.free_slot(SECOND, JOB, &plan, &progress, plan.units, "a").map(|(slot, _)| slot.piece)
        };
        assert_eq!([next(&[0]), next(&[]), next(&[1])], [1, 1, 0].map(|unit| Some(WorkUnit::Unit(unit))));
    }
}
