//! Parallel accumulation over the batches of chunks, in time slices.
//!
//! One chunk can take many seconds if its categories encode to many columns. The pool's threads therefore
//! pause after each slice, and the unit's own thread checks for an interrupt. Each chunk has its own
//! accumulator and adds its batches in order, so the slicing does not affect the result.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use rayon::prelude::*;

use super::{Block, Fit, PartIter};
use crate::WorkError;

/// Chunks processed per thread before their results are consumed.
pub const CHUNKS_PER_THREAD: usize = 2;

/// Larger window for fits with at most [`NARROW_WEIGHTS`] weights, whose accumulators are small. All threads
/// wait for the slowest at the end of each window, so fewer windows mean less idle time.
pub(crate) const NARROW_CHUNKS_PER_THREAD: usize = 8;
const NARROW_WEIGHTS: usize = 256;

const TIME_SLICE: Duration = Duration::from_millis(100);

/// The progress of one thread within a window of chunks.
struct Lane<'a, T> {
    open: Option<OpenChunk<'a, T>>,
    finished: Vec<(usize, Result<T, WorkError>)>,
}

struct OpenChunk<'a, T> {
    chunk: usize,
    parts: PartIter<'a>,
    sum: T,
}

/// Implements [`Fit::accumulate_blocks`].
pub(super) fn accumulate<T: Send>(
    fit: &Fit,
    chunks: Range<usize>,
    init: impl Fn() -> T + Sync,
    add: impl Fn(&mut T, &Block) -> Result<(), WorkError> + Sync,
    mut take: impl FnMut(T),
) -> Result<(), WorkError> {
    let threads = rayon::current_num_threads();
    let is_narrow = fit.rows.width() * fit.classes.saturating_sub(1).max(1) <= NARROW_WEIGHTS;
    let window_len = threads * if is_narrow { NARROW_CHUNKS_PER_THREAD } else { CHUNKS_PER_THREAD };
    for start in chunks.clone().step_by(window_len) {
        let end = chunks.end.min(start + window_len);
        let next = AtomicUsize::new(start);
        let next_chunk = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|chunk| *chunk < end);
        let idle = |_| Lane { open: None, finished: Vec::new() };
        let mut lanes: Vec<Lane<T>> = (0..threads.min(end - start)).map(idle).collect();
        let mut sums = BTreeMap::new();
        while sums.len() < end - start {
            fit.check_interrupt()?;
            let deadline = Instant::now() + TIME_SLICE;
            lanes.par_iter_mut().with_max_len(1).for_each(|lane| {
                while lane.step(fit, next_chunk, &init, &add) && Instant::now() < deadline {}
            });
            sums.extend(lanes.iter_mut().flat_map(|lane| lane.finished.drain(..)));
        }
        for sum in sums.into_values() {
            take(sum?);
        }
    }
    Ok(())
}

impl<'a, T> Lane<'a, T> {
    /// Opens a chunk, adds a batch or finishes a chunk. Returns `false` if there is nothing left to do.
    fn step(
        &mut self,
        fit: &Fit<'a>,
        next_chunk: impl Fn() -> Option<usize>,
        init: impl Fn() -> T,
        add: impl Fn(&mut T, &Block) -> Result<(), WorkError>,
    ) -> bool {
        let Some(mut open) = self.open.take() else {
            let Some(chunk) = next_chunk() else { return false };
            match fit.rows.part_iter(chunk) {
                Ok(parts) => self.open = Some(OpenChunk { chunk, parts, sum: init() }),
                Err(error) => self.finished.push((chunk, Err(error))),
            }
            return true;
        };
        match open.parts.next().map(|part| add(&mut open.sum, &part?)) {
            Some(Ok(())) => self.open = Some(open),
            Some(Err(error)) => self.finished.push((open.chunk, Err(error))),
            None => self.finished.push((open.chunk, Ok(open.sum))),
        }
        true
    }
}
