//! The memory of gradient boosting, with its rows in memory or on disk.

use dml_core::Params;

use super::{GrowthSize, SAMPLE_CELLS, plain_file_bytes, prediction_layout, tree_overhead, with_table};
use crate::{
    FitMemory, FitSize,
    trees::{
        binning::{
            binned::{FEATURE_GROUP, LARGE_TABLE_VALUES},
            sparse_rows::SparseRows,
        },
        boosting::{
            boost::{MAX_STORED_PROBABILITIES, MIN_LEAF_CAP_DIVISOR, ROWS_PER_UPDATE, large_table_values},
            regression_loss::ObjectiveKind,
            row_sampling::{PILOT_ROWS, SamplingPlan},
            score_update::NODES_PER_PASS,
            softmax::PROBABILITY_BLOCK_ROWS,
        },
        group::{MAX_HISTOGRAM_CELLS, can_shard},
        stored::tree::plain_bytes,
    },
    weights::is_weighted,
};

/// The dimensions of a gradient boosting fit.
pub(crate) struct BoostingSize<'a> {
    size: &'a FitSize,
    /// The number of trees per iteration.
    outputs: f64,
    trees: f64,
    /// The maximum number of leaves per tree on this table.
    leaves: f64,
    /// The number of features that a split considers.
    features: usize,
    /// The number of values per bin.
    channels: usize,
    /// The bytes of a row's sample weight.
    weight_bytes: f64,
    sampling: Option<SamplingPlan>,
    spills: bool,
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
        let objective = ObjectiveKind::from_params(params);
        let has_unit_hessians = objective == ObjectiveKind::SquaredError || objective.renews_leaves();
        // A tree with sampled features still allocates whole histograms.
        let fraction =
            if params.float("colsample_bytree") < 1.0 { 1.0 } else { params.float("max_features") };
        Self {
            size,
            outputs,
            trees: outputs * params.int("n_estimators") as f64,
            leaves: (max_leaves as u64).min(by_rows).min(by_depth) as f64,
            features: (fraction * size.width as f64).ceil() as usize,
            channels: if size.shape.classes == 0 && has_unit_hessians && !is_weighted(params) {
                2
            } else {
                3
            },
            weight_bytes: if is_weighted(params) { 8.0 } else { 0.0 },
            sampling: SamplingPlan::new(params, size.shape.rows as f64, size.shape.classes),
            spills: size.spills && can_shard(params),
        }
    }

    /// Returns the memory of the fit.
    pub(crate) fn memory(&self) -> FitMemory {
        let width = self.size.width;
        let tree = plain_bytes(self.leaves as u64, 1) as f64 + tree_overhead(self.leaves, width);
        let trees = self.trees * tree;
        // Recomputing the raw scores converts a limited number of nodes at a time.
        let binned_trees = (NODES_PER_PASS as f64).min(2.0 * self.trees * self.leaves) * 32.0;
        let unit = if self.spills { self.spilled().min(self.in_memory()) } else { self.in_memory() };
        let model = trees + prediction_layout(self.trees, self.trees * self.leaves, 1, width);
        let gains = 16.0 + 10.0 * self.leaves.min(width as f64);
        let file = self.trees * (plain_file_bytes(self.leaves, 1) + gains);
        // The state arrives serialized, and leaves in a buffer that grows by doubling.
        let peak = trees + 2.0 * file + binned_trees + self.pilot() + unit;
        FitMemory::new(peak as u64, model as u64).with_parameters(file as u64)
    }

    /// Returns the bytes of the sampler's pilot, whose values are copied twice while they are binned.
    fn pilot(&self) -> f64 {
        let rows = self.sampling.map_or(0, |_| self.size.shape.rows.min(PILOT_ROWS as u64)) as f64;
        let width = self.size.width as f64;
        20.0 * (rows * width).min(SAMPLE_CELLS.max(64.0 * width)) + rows * (8.0 * self.outputs + 96.0)
    }

    fn growth(&self, rows: f64, threads: usize) -> GrowthSize {
        let Self { size, features, channels, leaves, .. } = *self;
        GrowthSize { rows, width: size.width, features, channels, leaves, by_gain: true, threads }
    }

    /// Returns the bytes that fill up the last block of stored probabilities, or else those of the blocks from
    /// which the threads compute normalizers.
    fn probability_padding(&self) -> f64 {
        8.0 * self.outputs * (self.size.threads * PROBABILITY_BLOCK_ROWS) as f64
    }

    fn in_memory(&self) -> f64 {
        let size = self.size;
        let rows = size.shape.rows as f64;
        let mut working = self.booster(rows);
        if let Some(plan) = self.sampling {
            // The trees grow either on the table or on a copy of the sample, which has a target and an index per row.
            let copied = plan.max_copied_share * rows;
            let width = size.width as f64;
            let table = copied * (size.width.next_multiple_of(FEATURE_GROUP) as f64 + 16.0 + width / 256.0)
                + (copied * width).min(LARGE_TABLE_VALUES as f64)
                + SparseRows::max_bytes(rows, size.width);
            working = working.max(rows * (self.row_bytes() + 4.0) + table + self.booster(copied));
        }
        with_table(size, rows, working)
    }

    /// Returns the memory of a member of a group that has one chunk in memory, and its serialized form.
    fn spilled(&self) -> f64 {
        let size = self.size;
        let rows = size.chunk_rows as f64;
        let growth = self.growth(rows, size.threads);
        let histogram = growth.histogram();
        // Those of a round, as messages too, and those of the open nodes.
        let budget = ((MAX_HISTOGRAM_CELLS * size_of::<i64>()) as f64).max(2.0 * histogram);
        let histograms =
            3.0 * budget.min(2.0 * self.leaves * histogram) + growth.histogram_building(histogram);
        let row = 2.0 * (size.width as f64 + 16.0 + self.row_bytes()) + 16.0 * self.outputs + 12.0;
        with_table(size, rows, rows * row + self.probability_padding() + histograms)
    }

    /// Returns the bytes of a row's raw scores, validation flag, weight and multiplicity.
    fn row_bytes(&self) -> f64 {
        8.0 * self.outputs + 1.0 + self.weight_bytes + f64::from(self.sampling.is_some())
    }

    /// Returns the working memory of iterations on this many rows.
    fn booster(&self, rows: f64) -> f64 {
        let size = self.size;
        // The residuals from which leaves are renewed take less than the grower has freed by then.
        let mut working = rows * self.row_bytes();
        let mut growth = self.growth(rows, size.threads).bytes();
        if self.outputs > 1.0 {
            // Each row also has probabilities or a normalizer, and a slot in the iteration's sample.
            let stored = (rows * self.outputs).min(MAX_STORED_PROBABILITIES as f64);
            working += (8.0 * stored).max(16.0 * rows) + self.probability_padding() + 4.0 * rows;
            // If the training rows are few enough, several trees grow at once.
            let large_table = large_table_values(size.shape.classes, size.threads);
            let few_rows = rows.min(large_table as f64 / size.width.max(1) as f64);
            let several = self.outputs.min(size.threads as f64) * self.growth(few_rows, 1).bytes();
            // The trees wait with their rows until they are applied, which also needs each row's leaf.
            let waiting = (rows * (self.outputs - 1.0)).min(ROWS_PER_UPDATE as f64) * 8.0;
            growth = growth.max(several) + waiting + self.outputs * self.leaves * 80.0;
        }
        working + growth
    }
}
