//! The size and memory of decision trees and forests.

use super::{GrowthSize, plain_file_bytes, prediction_layout, tree_overhead, with_table};
use crate::{
    FitMemory, FitSize,
    trees::{
        binning::bins::MAX_BINS,
        growth::grow::TreeLimits,
        prediction::ensemble::MAX_PLAIN_BYTES,
        stored::{
            compact::{CLASS_BYTES, LEAF_BYTES, leaf_bytes},
            tree::plain_bytes,
        },
    },
};

/// The working memory of the trees that a unit grows at the same time, unless one tree alone needs more.
const MAX_CONCURRENT_BYTES: f64 = (256 << 20) as f64;

/// The dimensions of a decision tree or a forest.
pub(crate) struct CartSize {
    pub(crate) rows: u64,
    pub(crate) width: usize,
    /// The number of classes, or 0 for regression.
    pub(crate) classes: usize,
    pub(crate) trees: usize,
    /// The number of features that a split considers.
    pub(crate) features: usize,
    pub(crate) bootstrap: bool,
    /// True if the rows have sample weights.
    pub(crate) is_weighted: bool,
    pub(crate) limits: TreeLimits,
}

impl CartSize {
    /// Returns the number of distinct rows of a tree and their total weight. For a bootstrap sample, both are
    /// eight standard deviations above their means.
    fn sample(&self) -> (u64, u64) {
        if !self.bootstrap {
            return (self.rows, self.rows);
        }
        let root = self.rows.isqrt() + 1;
        let distinct = (self.rows / 1000 + 1) * 633 + 4 * root;
        (distinct.min(self.rows), self.rows.saturating_add(8 * root))
    }

    /// Returns the maximum number of leaves per tree, ignoring the byte limit.
    fn unlimited_leaves(&self) -> u64 {
        let (distinct, weight) = self.sample();
        let by_depth =
            if (1..64).contains(&self.limits.max_depth) { 1 << self.limits.max_depth } else { u64::MAX };
        let by_limit = if self.limits.max_leaves > 0 { self.limits.max_leaves as u64 } else { u64::MAX };
        distinct.min(weight / self.limits.min_leaf.max(1) as u64).min(by_depth).min(by_limit).max(1)
    }

    fn leaves(&self) -> u64 {
        self.unlimited_leaves().min(self.compact_tree_bytes() / LEAF_BYTES)
    }

    /// Returns the maximum size of a compact tree, ignoring the byte limit.
    fn unlimited_tree_bytes(&self) -> u64 {
        let rows = self.sample().0.max(1);
        let leaves = self.unlimited_leaves();
        let classes = rows.min(leaves.saturating_mul(self.classes as u64));
        let bytes = leaves.saturating_mul(LEAF_BYTES).saturating_add(classes.saturating_mul(CLASS_BYTES));
        // A leaf with several classes is smaller than one leaf for each of its rows.
        bytes.min(rows.saturating_mul(LEAF_BYTES))
    }

    /// Returns the maximum size of the nodes and leaves of a compact tree.
    pub(crate) fn compact_tree_bytes(&self) -> u64 {
        match self.binding_limits().max_bytes {
            0 => self.unlimited_tree_bytes(),
            limit => limit.max(leaf_bytes(self.classes)),
        }
    }

    /// Returns the limits, without the byte limit if no tree can reach it. Growth is faster without one.
    pub(crate) fn binding_limits(&self) -> TreeLimits {
        let can_bind = self.unlimited_tree_bytes() > self.limits.max_bytes;
        TreeLimits { max_bytes: if can_bind { self.limits.max_bytes } else { 0 }, ..self.limits }
    }

    fn plain_forest_bytes(&self) -> u64 {
        plain_bytes(self.leaves().saturating_mul(self.trees as u64), self.outputs())
    }

    /// Returns true if the forest can be large enough to be stored in the compact form.
    pub(crate) fn may_be_compact(&self) -> bool {
        self.plain_forest_bytes() > MAX_PLAIN_BYTES
    }

    fn outputs(&self) -> usize {
        self.classes.max(1)
    }

    /// Returns the size of a tree in the form that a unit grows it in.
    fn tree_bytes(&self) -> f64 {
        let plain = plain_bytes(self.leaves(), self.outputs());
        let bytes = if self.may_be_compact() { self.compact_tree_bytes() } else { plain };
        bytes as f64 + tree_overhead(self.leaves() as f64, self.width)
    }

    /// Returns the working memory of growing one tree.
    fn growth_bytes(&self, threads: usize) -> f64 {
        let growth = GrowthSize {
            rows: self.rows as f64,
            width: self.width,
            features: self.features,
            channels: match (self.is_weighted, self.classes) {
                (false, classes) => classes.max(2),
                (true, 0) => 4,
                (true, classes) => classes + 1,
            },
            leaves: self.leaves() as f64,
            by_gain: self.limits.max_bytes > 0,
            threads,
        };
        let weights = if self.bootstrap { 4.0 * self.rows as f64 } else { 0.0 };
        // The tree that is being written grows by doubling.
        growth.bytes() + weights + 2.0 * self.tree_bytes()
    }

    /// Returns how many of a unit's `trees` to grow at the same time, and true if each should use all threads.
    pub(crate) fn concurrency(&self, trees: usize, threads: usize) -> (usize, bool) {
        let affordable = (MAX_CONCURRENT_BYTES / self.growth_bytes(1)) as usize;
        let concurrency = affordable.min(trees).min(threads).max(1);
        (concurrency, concurrency == 1)
    }

    /// Returns the serialized size of a compact tree, without its gains.
    fn compact_file_bytes(&self) -> f64 {
        let leaves = self.leaves() as f64;
        let values = (leaves * self.outputs() as f64).min(self.sample().0 as f64).max(leaves);
        let mixed_leaves = leaves.min(values - leaves);
        let thresholds = leaves.min((self.width * MAX_BINS) as f64);
        (12.0 * values + 5.0 * mixed_leaves + 10.0 * thresholds).min(self.compact_tree_bytes() as f64)
    }

    /// Returns the memory of the fit.
    pub(crate) fn memory(&self, size: &FitSize) -> FitMemory {
        // A weighted bootstrap sample may have every row of a rare class.
        let rows = if self.is_weighted { self.rows } else { self.sample().0 };
        let limits = TreeLimits { max_leaves: size.leaves.of(rows) as usize, ..self.binding_limits() };
        Self { limits, ..*self }.memory_within_limits(size)
    }

    fn memory_within_limits(&self, size: &FitSize) -> FitMemory {
        let unit_trees = self.trees.div_ceil(size.plan.units.max(1) as usize);
        // Fewer training rows than the table has can allow more trees at a time, within the same budget.
        let several = unit_trees.min(size.threads) as f64 * self.growth_bytes(1);
        let growth = several.min(MAX_CONCURRENT_BYTES).max(self.growth_bytes(size.threads));
        // A weighted row also has a bootstrap rate, and a weight before and after quantization.
        let targets = if self.is_weighted { 28.0 } else { 8.0 } * self.rows as f64;
        // Serializing a compact tree needs tables of its distinct values. The buffer grows by doubling.
        let encoding = if self.may_be_compact() { 8.0 } else { 3.0 } * self.tree_bytes();
        let trees = unit_trees as f64 * self.tree_bytes();
        let unit = with_table(size, self.rows as f64, trees + (targets + growth).max(encoding + 2.0 * trees));

        let forest = self.trees as f64 * self.tree_bytes();
        // A forest that turns out small is stored in the plain form.
        let plain = self.plain_forest_bytes().min(MAX_PLAIN_BYTES) as f64;
        let plain_leaves = plain / plain_bytes(1, self.outputs()) as f64;
        let overhead = self.trees as f64 * tree_overhead(self.leaves() as f64, self.width);
        let loaded_plain =
            plain + overhead + prediction_layout(self.trees as f64, plain_leaves, self.outputs(), self.width);
        let compact_file = if self.may_be_compact() { self.compact_file_bytes() } else { 0.0 };
        let file =
            overhead + plain_file_bytes(plain_leaves, self.outputs()).max(self.trees as f64 * compact_file);
        // The partial results stay in memory while they are decoded.
        let reduce = with_table(size, 0.0, 0.0).max(file + forest.max(plain + overhead) + encoding);
        FitMemory::new(unit.max(reduce) as u64, forest.max(loaded_plain) as u64).with_parameters(file as u64)
    }
}
