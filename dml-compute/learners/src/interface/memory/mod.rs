//! Memory estimates of fits, and the memory limit of this process.

#[doc(hidden)]
pub mod exact;
mod leaves;

use dml_core::Plan;

#[doc(hidden)]
pub use self::leaves::LeafBounds;
use crate::interface::learner::{CHUNKS_PER_THREAD, NARROW_CHUNKS_PER_THREAD, PART_ROWS, Shape};

/// Returns the memory that this process can use, in bytes, or `None` if the system reports no limit at all.
///
/// This is the lowest of the machine's memory, the limits of the process's cgroup and its ancestors, and the
/// usable parts of `RLIMIT_AS` and `RLIMIT_DATA`.
pub fn process_limit() -> Option<u64> {
    dml_memory_limit::process_limit()
}

/// The dimensions that determine the memory of a fit. All are upper bounds that are known before the table
/// is read.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct FitSize {
    /// The dimensions of the table.
    pub shape: Shape,
    /// Number of features in the learner's encoding.
    pub width: usize,
    /// Number of rows in the largest chunk.
    pub chunk_rows: u64,
    /// The rounds and work units of the fit.
    pub plan: Plan,
    /// Number of threads in the rayon pool.
    pub threads: usize,
    /// Number of leaves of a fully grown tree.
    pub(crate) leaves: LeafBounds,
    /// The bytes of free text in a typical row.
    #[doc(hidden)]
    pub text_bytes: f64,
    /// True if a learner that can keep its rows on disk has only one chunk in memory at a time.
    #[doc(hidden)]
    pub spills: bool,
}

impl FitSize {
    #[doc(hidden)]
    pub fn new(
        shape: Shape,
        width: usize,
        chunk_rows: u64,
        plan: Plan,
        threads: usize,
        leaves: LeafBounds,
    ) -> Self {
        Self { shape, width, chunk_rows, plan, threads, leaves, text_bytes: 0.0, spills: false }
    }

    /// Returns the size of the largest [`Block`](crate::Block), in bytes.
    pub fn block_bytes(&self) -> u64 {
        self.chunk_rows.saturating_mul((self.width as u64 + 3) * size_of::<f64>() as u64)
    }

    /// Returns the size of the encoded [sample](crate::Rows::sample), in bytes.
    pub fn sample_bytes(&self) -> u64 {
        let rows = sample_capacity(self.shape.columns).min(self.shape.rows);
        bytes_of(rows as f64 * self.row_values())
    }

    /// Returns the number of 8-byte values per row of a block.
    pub(crate) fn row_values(&self) -> f64 {
        self.width as f64 + 3.0
    }

    /// Returns the number of chunks of a work unit, if the units divide the chunks among them.
    pub(crate) fn unit_chunks(&self) -> usize {
        self.shape.chunks.div_ceil(self.plan.units.max(1) as usize)
    }

    /// Returns the number of rows in `chunks` chunks.
    pub(crate) fn rows_in(&self, chunks: usize) -> f64 {
        self.chunk_rows.saturating_mul(chunks as u64).min(self.shape.rows) as f64
    }

    /// Returns the number of values in one [batch](crate::Rows::parts).
    pub(crate) fn part_values(&self) -> f64 {
        self.chunk_rows.min(PART_ROWS as u64) as f64 * self.row_values()
    }

    /// Returns the peak number of values in a unit that calls [`Fit::accumulate_blocks`](crate::Fit), given the
    /// values in an accumulator and the temporary values that adding a batch needs.
    pub(crate) fn accumulation_values(&self, accumulator: f64, temporary: f64) -> f64 {
        let chunks = |per_thread: usize| self.unit_chunks().min(per_thread * self.threads) as f64;
        let wide = chunks(CHUNKS_PER_THREAD) * accumulator;
        let narrow = chunks(NARROW_CHUNKS_PER_THREAD) * accumulator.min(MAX_NARROW_ACCUMULATOR);
        // A trial keeps the serialized results of the round's earlier units.
        let sums = f64::from(self.plan.units) * accumulator;
        sums + wide.max(narrow) + chunks(1) * (self.part_values() + temporary)
    }

    /// Returns the number of values in a round's partial results, serialized and decoded, given those in one.
    pub(crate) fn partials_values(&self, partial: f64) -> f64 {
        2.0 * f64::from(self.plan.units) * partial
    }
}

/// Upper bound on the values in an accumulator of a fit that gets the larger window of chunks.
const MAX_NARROW_ACCUMULATOR: f64 = (1 << 18) as f64;

/// The peak memory of a vector that grows by doubling, as a multiple of its length.
#[doc(hidden)]
pub const GROWTH: f64 = 3.0;

/// Converts a number of 8-byte values to bytes. Estimates are computed in floating point, so they cannot
/// overflow, and this conversion saturates.
fn bytes_of(values: f64) -> u64 {
    (values * size_of::<f64>() as f64) as u64
}

/// Upper bounds on the memory of a fit, in bytes. The engine adds its own share: chunks being decoded, the
/// preprocessing pipeline, and serialized copies of the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FitMemory {
    /// The learner's peak during any one work unit or reduce step, including the blocks that it holds, the data
    /// that it caches, and the state and partial results.
    pub peak: u64,
    /// The size of the fitted model, serialized or loaded, whichever is larger.
    pub model: u64,
    /// The size of the serialized model. It equals `model` unless it is set.
    pub parameters: u64,
}

impl FitMemory {
    /// Creates an estimate.
    pub fn new(peak: u64, model: u64) -> Self {
        Self { peak, model, parameters: model }
    }

    /// Sets [`FitMemory::parameters`].
    #[must_use]
    pub fn with_parameters(self, parameters: u64) -> Self {
        Self { parameters, ..self }
    }

    /// Creates an estimate from numbers of 8-byte values.
    pub(crate) fn from_values(peak: f64, model: f64) -> Self {
        Self::new(bytes_of(peak), bytes_of(model))
    }

    /// Returns the estimate for a learner that reads one block per thread at a time and has a few numbers per
    /// feature and class.
    pub fn streaming(size: &FitSize) -> Self {
        let model = 4.0 * size.row_values() * size.shape.classes.max(1) as f64;
        let threads = size.threads.min(size.shape.chunks);
        let unit = size.rows_in(threads) * size.row_values() + size.accumulation_values(model, 0.0);
        Self::from_values(unit.max(size.partials_values(model)), model)
    }
}

/// Returns the maximum number of rows in the [sample](crate::Rows::sample) of a table with this many features.
#[doc(hidden)]
pub fn sample_capacity(features: usize) -> u64 {
    const MAX_ROWS: u64 = 1 << 14;
    const MAX_CELLS: u64 = 1 << 20;
    (MAX_CELLS / (features as u64).max(1)).clamp(MIN_SAMPLE_ROWS, MAX_ROWS)
}

#[doc(hidden)]
pub const MIN_SAMPLE_ROWS: u64 = 64;
