//! The choice of how each node's statistics are summed by bin. It affects only speed and memory.

use super::{
    histogram::{Histogram, has_few_rows},
    packed_histogram::{PackedHistogram, unpack_into},
    stats::{SplitStats, WORD_CAPACITY},
};
use crate::trees::{
    binning::sparse_rows::SparseRows,
    growth::grow::{MAX_CACHED_CELLS, MAX_HISTOGRAM_CHANNELS, MIN_HISTOGRAM_ROWS, TreeGrower},
};

/// The minimum number of rows for which a packed histogram is kept until the node is split. It is at most half
/// as large as an unpacked one, so it takes no more memory per row.
pub(crate) const MIN_PACKED_ROWS: usize = MIN_HISTOGRAM_ROWS / 2;
/// The approximate number of bins from which a histogram no longer fits in the L2 cache.
const CACHED_BINS: usize = 1 << 15;

/// The sums of a node's rows for all features.
pub(crate) enum NodeSums {
    /// The search sums the rows itself.
    None,
    Packed(PackedHistogram),
    Unpacked(Histogram),
}

impl NodeSums {
    pub(crate) fn unpacked(&self) -> Option<&Histogram> {
        match self {
            Self::Unpacked(histogram) => Some(histogram),
            Self::None | Self::Packed(_) => None,
        }
    }

    /// Returns the number of `i64` values.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::None => 0,
            Self::Packed(packed) => packed.words().len(),
            Self::Unpacked(histogram) => histogram.size(),
        }
    }
}

impl<S: SplitStats> TreeGrower<'_, S> {
    /// Sums `rows` if that is worthwhile. `cached_cells` is the size of the histograms in memory.
    pub(crate) fn sums(&self, rows: &[u32], cached_cells: usize) -> NodeSums {
        let Self { table, stats, parallel, .. } = *self;
        if table.is_compressed() {
            return match self.packs(rows.len()) {
                true => NodeSums::Packed(PackedHistogram::build(table, stats, rows, parallel)),
                false => NodeSums::Unpacked(Histogram::build(table, stats, rows, parallel, self.interrupt)),
            };
        }
        // A histogram of all features pays off only if most features are searched.
        let width = stats.rules().features.as_ref().map_or(table.width, Vec::len);
        if width == 0 || self.sampling.features * 2 <= width || cached_cells >= MAX_CACHED_CELLS {
            return NodeSums::None;
        }
        if self.packs(rows.len()) {
            let is_cheap = SparseRows::for_tree(table, stats).is_some() && !has_few_rows(table, rows.len());
            return match is_cheap || rows.len() >= self.min_packed_rows() {
                true => NodeSums::Packed(PackedHistogram::build(table, stats, rows, parallel)),
                false => NodeSums::None,
            };
        }
        // With many classes, a histogram may have more values than the rows themselves.
        let channels = stats.zero().as_ref().len();
        let is_dense =
            S::PACKED || table.bin_offsets[table.width] as usize * channels <= rows.len() * table.width;
        match is_dense && channels <= MAX_HISTOGRAM_CHANNELS && rows.len() >= self.min_unpacked_rows() {
            true => NodeSums::Unpacked(Histogram::build(table, stats, rows, parallel, self.interrupt)),
            false => NodeSums::None,
        }
    }

    /// Returns the sums of the smaller and the larger child. The larger's are the parent's minus the smaller's.
    pub(crate) fn child_sums(
        &self,
        parent: NodeSums,
        [small, large]: [&[u32]; 2],
        cached_cells: usize,
    ) -> [NodeSums; 2] {
        let Self { table, stats, parallel, .. } = *self;
        match parent {
            NodeSums::Packed(mut rest) if small.len() + large.len() >= self.min_packed_rows() => {
                let packed = PackedHistogram::build(table, stats, small, parallel);
                rest.subtract(&packed);
                let has_space = cached_cells < MAX_CACHED_CELLS;
                let keeps_small = table.is_compressed() || has_space && !has_few_rows(table, small.len());
                [if keeps_small { NodeSums::Packed(packed) } else { NodeSums::None }, NodeSums::Packed(rest)]
            }
            NodeSums::Unpacked(mut rest) if large.len() >= self.min_unpacked_rows() => {
                let sums = self.sums(small, cached_cells);
                match &sums {
                    NodeSums::None => rest.subtract_rows(table, stats, small, parallel),
                    NodeSums::Packed(packed) => unpack_into::<S, -1>(stats, packed.words(), rest.cells_mut()),
                    NodeSums::Unpacked(histogram) => rest.subtract(histogram),
                }
                [sums, NodeSums::Unpacked(rest)]
            }
            NodeSums::None | NodeSums::Packed(_) | NodeSums::Unpacked(_) => {
                drop(parent);
                [small, large].map(|rows| self.sums(rows, cached_cells))
            }
        }
    }

    /// Returns true if the sums of this many rows can be scored while they are packed.
    fn packs(&self, rows: usize) -> bool {
        S::PACKED && self.prunes_features() && rows <= WORD_CAPACITY as usize
    }

    /// Returns true if a histogram does not fit in the cache. A pass over it then costs as much as one over a
    /// thousand rows.
    fn has_large_histograms(&self) -> bool {
        self.table.bin_offsets[self.table.width] as usize > CACHED_BINS
    }

    /// Returns the minimum number of rows for which a node of a dense table has a packed histogram.
    fn min_packed_rows(&self) -> usize {
        if self.has_large_histograms() { 4 * MIN_PACKED_ROWS } else { MIN_PACKED_ROWS }
    }

    /// Returns the minimum number of rows for which a node has an unpacked histogram.
    fn min_unpacked_rows(&self) -> usize {
        if S::PACKED && S::HAS_SCORE_BOUND && (self.has_large_histograms() || self.prunes_features()) {
            WORD_CAPACITY as usize + 1
        } else {
            MIN_HISTOGRAM_ROWS
        }
    }
}

#[cfg(test)]
mod tests;
