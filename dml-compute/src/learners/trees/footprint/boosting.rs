//! The memory of gradient boosting, on one machine and sharded.

use dml_core::Params;

use super::{FEATURE_BYTES, GrowthSize, prediction_layout, tree_overhead, with_table};
use crate::{
    learners::trees::{
        binned::reserved_rows,
        binned_tree::NODES_PER_PASS,
        boost::{LARGE_TABLE, MAX_STORED_PROBABILITIES, MIN_LEAF_CAP_DIVISOR, ROWS_PER_UPDATE},
        distributed::max_requested_nodes,
        shard::MAX_CACHED_CELLS,
        tree::plain_bytes,
    },
    memory::{FitMemory, FitSize},
};

/// The maximum bytes of a bin in a shard's report.
const REPORTED_BIN_BYTES: f64 = 16.0;

/// The dimensions of a gradient boosting fit.
pub(crate) struct BoostingSize<'a> {
    size: &'a FitSize,
    /// The number of trees per iteration.
    outputs: f64,
    trees: f64,
    max_leaves: usize,
    /// The maximum number of leaves per tree on this table.
    leaves: f64,
    /// The number of features that a split considers.
    features: usize,
}

impl<'a> BoostingSize<'a> {
    pub(crate) fn new(params: &Params, size: &'a FitSize) -> Self {
        let outputs = if size.shape.classes > 2 { size.shape.classes as f64 } else { 1.0 };
        let max_leaves = params.int("max_leaves").max(2) as usize;
        // The minimum leaf size is capped at a share of the rows, rounded down.
        let by_rows =
            (size.shape.rows / params.int("min_samples_leaf").max(1) as u64).max(2 * MIN_LEAF_CAP_DIVISOR);
        let depth = params.int("max_depth");
        let by_depth = if (1..64).contains(&depth) { 1 << depth } else { u64::MAX };
        Self {
            size,
            outputs,
            trees: outputs * params.int("n_estimators") as f64,
            max_leaves,
            leaves: (max_leaves as u64).min(by_rows).min(by_depth) as f64,
            features: (params.float("max_features") * size.width as f64).ceil() as usize,
        }
    }

    /// Returns the memory of the fit.
    pub(crate) fn memory(&self) -> FitMemory {
        let width = self.size.width;
        let tree = plain_bytes(self.leaves as u64, 1) as f64 + tree_overhead(self.leaves, width);
        let trees = self.trees * tree;
        // Recomputing the raw scores converts a limited number of nodes at a time.
        let binned_trees = (NODES_PER_PASS as f64).min(2.0 * self.trees * self.leaves) * 32.0;
        let unit = if self.size.plan.units > 1 { self.sharded() } else { self.unsharded() };
        let model = trees + prediction_layout(self.trees, self.trees * self.leaves, 1, width);
        FitMemory::new((trees + binned_trees + unit) as u64, model as u64).with_parameters(trees as u64)
    }

    fn growth(&self, rows: f64, threads: usize) -> GrowthSize {
        let channels = if self.size.shape.classes == 0 { 2 } else { 3 };
        let Self { size, features, leaves, .. } = *self;
        GrowthSize { rows, width: size.width, features, channels, leaves, by_gain: true, threads }
    }

    fn unsharded(&self) -> f64 {
        let size = self.size;
        let rows = size.shape.rows as f64;
        // Each row has its raw scores and a validation flag.
        let mut working = rows * (8.0 * self.outputs + 1.0);
        let mut growth = self.growth(rows, size.threads).bytes();
        if self.outputs > 1.0 {
            // Each row also has probabilities or a normalizer, and a slot in the iteration's sample.
            let stored = (rows * self.outputs).min(MAX_STORED_PROBABILITIES as f64);
            working += (8.0 * stored).max(16.0 * rows) + 4.0 * rows;
            // If the training rows are few enough, several trees grow at once and wait with their rows.
            let few_rows = rows.min(LARGE_TABLE as f64 / size.width.max(1) as f64);
            let waiting = (few_rows * self.outputs).min(ROWS_PER_UPDATE as f64 + few_rows) * 4.0;
            let several = self.outputs.min(size.threads as f64) * self.growth(few_rows, 1).bytes();
            growth = growth.max(several + waiting + self.outputs * self.leaves * 16.0);
        }
        with_table(size, rows, working + growth)
    }

    /// Returns the larger of the memory of one shard's unit and that of the reduce step.
    fn sharded(&self) -> f64 {
        let size = self.size;
        let chunks = size.shape.chunks.div_ceil(size.plan.units as usize);
        let max_rows = size.chunk_rows.saturating_mul(chunks as u64).min(size.shape.rows);
        let reserved = reserved_rows(size.shape.rows, chunks, size.shape.chunks);
        let rows = max_rows as f64;
        // A shard with more rows than were reserved grows by an eighth, which copies its largest array.
        let (table_rows, regrowth) = match max_rows > reserved {
            true => (rows * 1.125, rows * (size.width + 8) as f64),
            false => (reserved as f64, 0.0),
        };
        let growth = self.growth(rows, size.threads);
        let histogram = growth.histogram();
        let requested = self.outputs * (max_requested_nodes(self.max_leaves) as f64).min(self.leaves);
        let open = self.outputs * self.leaves * histogram;
        let histograms = open.min((MAX_CACHED_CELLS * size_of::<i64>()) as f64) + requested * histogram;
        let report = requested * size.width as f64 * (rows.min(256.0) * REPORTED_BIN_BYTES + 64.0);
        // The state has the candidate nodes of two iterations, and is cloned and serialized.
        let candidates = self.outputs * (self.leaves + requested) * 4096.0;

        // Each row has a raw score, a word and a slot per tree, and two buffer slots and a validation flag.
        let probabilities = if self.outputs > 1.0 { 8.0 * self.outputs } else { 0.0 };
        let state = rows * (20.0 * self.outputs + probabilities + 9.0);
        // The report grows by doubling.
        let working = state + histograms + growth.histogram_building(histogram) + 3.0 * report;
        let unit = with_table(size, table_rows, working.max(regrowth));
        // The reports are held both serialized and decoded. The shard's own data can be evicted.
        let reports = 2.0 * f64::from(size.plan.units) * report;
        let scratch = size.threads as f64 * (histogram + 4.0 * FEATURE_BYTES);
        candidates + unit.max(with_table(size, 0.0, reports + histograms + scratch))
    }
}
