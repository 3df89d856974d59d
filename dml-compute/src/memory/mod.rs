//! Memory estimates of fits, and the memory limit of this process.

mod limit;

use dml_core::Plan;

use crate::learner::Shape;
pub use limit::process_limit;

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
}

impl FitSize {
    /// Returns the size of the largest [`Block`](crate::Block), in bytes.
    pub fn block_bytes(&self) -> u64 {
        self.chunk_rows.saturating_mul((self.width as u64 + 3) * size_of::<f64>() as u64)
    }
}

/// Upper bounds on the memory of a fit, in bytes. The engine adds its own share: chunks being decoded, the
/// preprocessing pipeline, and serialized copies of the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FitMemory {
    /// The learner's peak during any one work unit or reduce step, including the blocks that it holds and the
    /// data that it caches.
    pub peak: u64,
    /// The size of the fitted model, serialized or loaded, whichever is larger.
    pub model: u64,
}

impl FitMemory {
    /// Creates an estimate.
    pub fn new(peak: u64, model: u64) -> Self {
        Self { peak, model }
    }

    /// Returns the estimate for a learner that reads one block per thread at a time and has a few numbers per
    /// feature and class.
    pub fn streaming(size: &FitSize) -> Self {
        let model = (size.width as u64 + 1) * size.shape.classes.max(1) as u64 * 4 * size_of::<f64>() as u64;
        let blocks = size.threads.min(size.shape.chunks) as u64;
        Self::new(blocks.saturating_mul(size.block_bytes() + model), model)
    }
}
