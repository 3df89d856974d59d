//! Accounting for the rows that aggregates keep, which SQLite's heap limit does not cover.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use dml_memory_limit::meter::{Purpose, require};
use rusqlite::functions::Context;

/// A reservation leaves one byte free for this many of its own, so the largest is refused first. Otherwise a
/// cumulative window, which does not need its rows, could starve a small sliding one, which does.
const HEADROOM_RATIO: usize = 64;

/// The step in which a budget's use is announced to the worker. Less than that needs no announcement.
const ANNOUNCED_STEP: usize = 4 << 20;

/// The memory that the aggregates of one query share.
#[derive(Clone)]
pub(super) struct Budget {
    free: Arc<AtomicUsize>,
    total: usize,
    purpose: Purpose,
}

impl Budget {
    pub(super) fn new(total: usize, purpose: Purpose) -> Self {
        Self { free: Arc::new(AtomicUsize::new(total)), total, purpose }
    }

    pub(super) fn reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }
}

/// A part of a budget, which is returned when this is dropped.
pub(super) struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Reservation {
    /// Returns `false` if the budget is exhausted, or the worker refuses the memory.
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let Budget { free, total, purpose } = &self.budget;
        // A query runs on one thread, so nothing can intervene between the load and the store.
        let Some(rest) = free.load(Relaxed).checked_sub(bytes) else { return false };
        if rest < self.bytes / HEADROOM_RATIO {
            return false;
        }
        let used = total - rest;
        // A vector exists twice while it grows.
        if used % ANNOUNCED_STEP < bytes && require(*purpose, 2 * used as u64).is_err() {
            return false;
        }
        free.store(rest, Relaxed);
        self.bytes += bytes;
        true
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.budget.free.fetch_add(bytes, Relaxed);
        self.bytes -= bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// Returns the approximate memory for keeping the arguments of a call.
pub(super) fn row_bytes(call: &Context<'_>, fixed: usize) -> usize {
    let strings = (0..call.len()).filter_map(|index| call.get_raw(index).as_bytes().ok());
    fixed + strings.map(<[u8]>::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::{Budget, Purpose};

    #[test]
    fn a_large_reservation_does_not_starve_a_small_one() {
        let budget = Budget::new(1 << 16, Purpose::Rows);
        let mut large = budget.reservation();
        while large.grow(24) {}
        let mut small = budget.reservation();
        assert!((0..30).all(|_| small.grow(24)));
        drop((large, small));
        assert!(budget.reservation().grow(1 << 16));
    }
}
