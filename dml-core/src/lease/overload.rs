//! Leases on an overloaded cluster, which delays renewals and drops grants.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Leases, Slot};

/// The longest extension for congestion, in lease durations. Lasting overload must not block a dead worker's unit forever.
const MAX_GRACE: u32 = 5;

impl Leases {
    /// Extends all leases by `delay`, but to no more than a full duration from `now`.
    pub(crate) fn extend_all(&mut self, now: Duration, delay: Duration) {
        self.held.extend(now + self.duration, |_| delay);
    }

    /// Like [`Self::extend_all`], for at most [`MAX_GRACE`] between two renewals.
    pub(crate) fn extend_for_congestion(&mut self, now: Duration, delay: Duration) {
        self.congested_at = Some(now);
        self.held.extend(now + self.duration, |lease| {
            let delay = delay.min(MAX_GRACE * self.duration - lease.grace);
            lease.grace += delay;
            delay
        });
    }

    /// Ends the expired leases that their workers do not hold, without counting them as lost. Returns the slots that
    /// became free.
    ///
    /// `is_orphan` receives a lease's worker and the time of its last renewal, and returns `None` if that worker has not been
    /// heard since. Shortly after congestion, such a lease is an orphan if it was never renewed.
    pub(crate) fn release_orphans(
        &mut self,
        now: Duration,
        is_orphan: impl Fn(&str, Duration) -> Option<bool>,
    ) -> Vec<Slot> {
        let was_congested = self.congested_at.is_some_and(|at| now < at + 2 * self.duration);
        let mut freed = self.held.by_slot().due(now);
        freed.retain(|slot| {
            self.held.get(slot).is_some_and(|lease| {
                is_orphan(&lease.worker, lease.renewed_at).unwrap_or(was_congested && !lease.is_confirmed)
            })
        });
        freed.iter().for_each(|slot| self.vacate(slot));
        self.total_orphaned += freed.len() as u64;
        freed
    }
}
