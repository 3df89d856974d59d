//! Cancellation and suspension of tree learners. See [`Fit::check_interrupt`](crate::Fit::check_interrupt).
//!
//! Any thread can notice a cancellation, but only the work unit's own thread can be suspended. Parallel work
//! therefore runs in time slices, and control returns to that thread after each. The clock decides only when
//! work runs, never its result.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use rayon::prelude::*;

use crate::{Rows, WorkError};

/// The time after which threads take no new work in a slice.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// A fit's interrupt check, which remembers a cancellation.
///
/// Inner loops call [`Interrupt::is_cancelled`] and skip their remaining work, which leaves an incomplete
/// result. Their caller must call [`Interrupt::check`] before it uses that result.
#[derive(Default)]
pub(crate) struct Interrupt<'a> {
    /// The source of interrupts, or `None` if the work cannot be interrupted.
    rows: Option<&'a dyn Rows>,
    cancelled: AtomicBool,
}

impl<'a> Interrupt<'a> {
    pub(crate) fn new(rows: &'a dyn Rows) -> Self {
        Self { rows: Some(rows), cancelled: AtomicBool::new(false) }
    }

    /// Returns true if this or any earlier call found the fit cancelled. May block.
    pub(crate) fn is_cancelled(&self) -> bool {
        if self.rows.is_some_and(|rows| rows.check_interrupt().is_err()) {
            self.cancelled.store(true, Ordering::Relaxed);
        }
        self.cancelled.load(Ordering::Relaxed)
    }

    /// Returns an error if [`Interrupt::is_cancelled`].
    pub(crate) fn check(&self) -> Result<(), WorkError> {
        if self.is_cancelled() { Err(WorkError::Cancelled) } else { Ok(()) }
    }

    /// Returns `make(i)` for each `i` in `0..count`, with at most `concurrency` calls running at a time. With
    /// a concurrency of 1, they run on the calling thread.
    pub(crate) fn map<T: Send>(
        &self,
        count: usize,
        concurrency: usize,
        make: impl Fn(usize) -> Result<T, WorkError> + Sync,
    ) -> Result<Vec<T>, WorkError> {
        let next = AtomicUsize::new(0);
        let mut made = Vec::with_capacity(count);
        while made.len() < count {
            self.check()?;
            let slice = TimeSlice::start();
            let work = |_| {
                let mut made = Vec::new();
                while made.is_empty() || !slice.is_over() {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= count {
                        break;
                    }
                    made.push((index, make(index)?));
                }
                Ok(made)
            };
            let lanes = (0..concurrency.clamp(1, count)).into_par_iter().with_max_len(1);
            for lane in lanes.map(work).collect::<Vec<Result<_, WorkError>>>() {
                made.extend(lane?);
            }
        }
        made.sort_unstable_by_key(|(index, _)| *index);
        Ok(made.into_iter().map(|(_, value)| value).collect())
    }
}

/// A period of parallel work.
#[derive(Clone, Copy)]
pub(super) struct TimeSlice(Instant);

impl TimeSlice {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn is_over(self) -> bool {
        self.0.elapsed() > TIME_SLICE
    }
}
