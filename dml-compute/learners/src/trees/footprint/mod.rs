//! Upper bounds on the memory of tree learners. They are computed in floating point, which cannot overflow.

mod boosting;
mod cart;

pub(crate) use boosting::BoostingSize;
pub(crate) use cart::CartSize;

use super::{
    binning::{
        binned::{FEATURE_GROUP, LARGE_TABLE_VALUES},
        sparse_rows::SparseRows,
    },
    growth::{
        grow::{MAX_CACHED_CELLS, MAX_HISTOGRAM_CHANNELS, MIN_HISTOGRAM_ROWS},
        split_finder::MAX_RETAINED_WORDS,
    },
    histograms::{
        accumulate::Accumulator,
        histogram::{BATCHES_PER_THREAD, min_batch_rows},
        node_sums::MIN_PACKED_ROWS,
    },
    prediction::quickscorer::MAX_LEAVES,
};
use crate::{FitSize, interface::learner::PART_ROWS};

/// The bytes of 256 numbers: a feature's cut points, or one channel of its histogram.
const FEATURE_BYTES: f64 = 2048.0;

/// The maximum rows and cells of the sample that bins are computed from.
const SAMPLE_ROWS: f64 = (1 << 14) as f64;
const SAMPLE_CELLS: f64 = (1 << 20) as f64;

/// Returns the peak of a unit that bins `rows` rows and then needs `working` bytes besides the table.
fn with_table(size: &FitSize, rows: f64, working: f64) -> f64 {
    let width = size.width as f64;
    let row_major = size.width.next_multiple_of(FEATURE_GROUP) as f64;
    let column_major = (rows * width).min(LARGE_TABLE_VALUES as f64);
    // Each row also has a target, an index and a group key, and a share of the occupancy bounds.
    let table = rows * (row_major + 24.0 + width / 256.0) + column_major;
    // The vectors of a chunk grow by doubling.
    let chunk = 2.5 * size.chunk_rows as f64 * (row_major + width + 24.0);
    let batch = size.chunk_rows.min(PART_ROWS as u64) as f64 * (width + 3.0) * 8.0;
    let chunks = size.threads.min(size.shape.chunks) as f64 * (chunk + batch);
    let sample_rows = (size.shape.rows as f64).min(SAMPLE_ROWS).min(SAMPLE_CELLS / width.max(1.0)).max(64.0);
    let sample = sample_rows * ((width + 3.0) * 8.0 + size.threads as f64 * 72.0);
    // The cut points are held, serialized and hashed as JSON.
    let bins = width * FEATURE_BYTES * 12.0;
    // The sparse copy is made once all chunks are read.
    let working = working + SparseRows::max_bytes(rows, size.width);
    bins + (table + working.max(chunks)).max(sample)
}

/// Returns the bytes of a tree besides its nodes and leaf values, which are mostly its gains.
fn tree_overhead(leaves: f64, width: usize) -> f64 {
    480.0 + 32.0 * leaves.min(width as f64)
}

/// Returns the serialized size of plain trees with this many leaves in all, without their gains.
fn plain_file_bytes(leaves: f64, outputs: usize) -> f64 {
    // A split has a threshold, two flags and two varints, and a leaf has a flag and a varint.
    leaves * (20.0 + 8.0 * outputs as f64)
}

/// Returns the bytes of the layouts that prediction builds for plain trees.
fn prediction_layout(trees: f64, leaves: f64, outputs: usize, width: usize) -> f64 {
    let flat = leaves * (40.0 + 8.0 * outputs as f64);
    // Leaf masks exist only for small trees and a limited number of splits. Their layout grows by doubling.
    let small = leaves.min(trees * MAX_LEAVES as f64);
    let masked = small * (40.0 + 24.0 * outputs as f64) + small.min(f64::from(1 << 14)) * 400.0;
    flat.max(masked) + (leaves.min(width as f64) + 2.0) * 2.0 * FEATURE_BYTES
}

/// The dimensions that determine the working memory of a [`TreeGrower`](super::growth::grow::TreeGrower).
struct GrowthSize {
    rows: f64,
    width: usize,
    /// The number of features that a split considers.
    features: usize,
    /// The number of values per bin.
    channels: usize,
    leaves: f64,
    /// True if the leaves are split in order of their gain.
    by_gain: bool,
    /// The number of threads that work on the tree.
    threads: usize,
}

impl GrowthSize {
    fn bytes(&self) -> f64 {
        // Each row has a word, a copy of it during a search, and a slot in the node's rows and in the buffer.
        let rows = self.rows * 24.0;
        // The queue has 80 bytes per node in vectors that grow by doubling, the largest of which is then copied.
        let nodes = (2.0 * self.leaves).log2().ceil().exp2() * 104.0;
        let waiting = if self.by_gain { self.leaves * 200.0 } else { 0.0 };
        let words = 24.0 * self.rows.min(MAX_RETAINED_WORDS as f64);
        let scratch = 3.0 * (self.channels + 1) as f64 * FEATURE_BYTES + 16.0 * self.width as f64 + words;
        // A small node is summed by an accumulator, and has two copies of its features' gain bounds.
        let pruning = self.accumulator() + 16.0 * self.width as f64;
        rows + nodes
            + waiting
            + self.threads as f64 * (scratch + pruning)
            + self.histograms()
            + self.packed_histograms()
    }

    fn accumulator(&self) -> f64 {
        Accumulator::max_bytes(self.rows as usize, self.width) as f64
    }

    /// Returns the bytes of the packed histograms of the siblings that are being searched. Waiting ones take the
    /// place of unpacked ones, except for one on a table that is too small for those.
    fn packed_histograms(&self) -> f64 {
        if self.features * 2 <= self.width || self.channels > 3 {
            return 0.0;
        }
        let pairs = (self.threads as f64).min(self.leaves / 2.0).min(self.rows / 2.0);
        let waiting = if self.rows >= MIN_PACKED_ROWS as f64 { 1.0 } else { 0.0 };
        (2.0 * pairs + waiting) * self.width as f64 * FEATURE_BYTES.min(8.0 * (self.rows + 2.0))
    }

    /// Returns the bytes of the histograms of open nodes and of those being built.
    fn histograms(&self) -> f64 {
        // Class counts that are not packed get a histogram only if it is smaller than the rows. Features with
        // few bins can satisfy that on any table.
        let max_bins = if self.channels > 3 { self.rows / self.channels as f64 } else { f64::INFINITY };
        let min_rows = MIN_HISTOGRAM_ROWS as f64;
        if self.features * 2 <= self.width || self.rows < min_rows || self.channels > MAX_HISTOGRAM_CHANNELS {
            return 0.0;
        }
        let histogram = self.histogram() * max_bins.min(256.0) / 256.0;
        let threads = self.threads as f64;
        let open = match self.by_gain || self.threads > 1 {
            // Speculation can partition a leaf for every one that is committed.
            true => (self.rows / min_rows).min(self.leaves * threads.min(2.0)),
            false => (self.rows / min_rows).log2() + 2.0,
        };
        let budget = (MAX_CACHED_CELLS * size_of::<i64>()) as f64 + 2.0 * threads * histogram;
        (open * histogram).min(budget) + self.histogram_building(histogram)
    }

    /// Returns the maximum size of one histogram.
    fn histogram(&self) -> f64 {
        (self.width * self.channels) as f64 * FEATURE_BYTES
    }

    /// Returns the bytes that the threads need while they build histograms of this size.
    fn histogram_building(&self, histogram: f64) -> f64 {
        let threads = self.threads as f64;
        let batches = (self.rows / min_batch_rows(self.channels) as f64).floor().max(1.0);
        // A thread holds one result for each level of the recursion that divides the rows.
        let levels = if self.threads > 1 { (threads * BATCHES_PER_THREAD as f64).log2() + 2.0 } else { 1.0 };
        batches.min(threads * levels) * histogram + threads * self.accumulator()
    }
}
