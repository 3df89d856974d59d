//! Optional restrictions on the splits and leaf values of one boosted tree.

use dml_core::rng;

use crate::{Fit, trees::histograms::stats::SplitStats};

/// The restrictions on one tree. All shards derive the same ones from the tree's seed.
#[derive(Debug, Clone)]
pub(crate) struct SplitRules {
    /// The features that the tree may use, in ascending order, or `None` for all. Histograms of the others
    /// stay empty.
    pub(crate) features: Option<Vec<usize>>,
    /// If true, each feature offers one [random cut](random_cut) per node.
    pub(crate) random_splits: bool,
    /// For each feature, 1 or -1 if predictions must rise or fall with it, or else 0. Empty if all are 0.
    pub(crate) monotone: Vec<i8>,
    /// The maximum magnitude of a leaf's Newton step, before the learning rate is applied.
    pub(crate) max_step: f64,
    /// The standard deviation of the [noise](super::split_noise) on split scores.
    pub(crate) noise: f64,
    pub(crate) penalties: Option<Penalties>,
    /// If true, the larger child is the one with the higher [count](SplitStats::count), as on shards, and not the one with
    /// more distinct rows.
    pub(crate) compares_counts: bool,
}

/// The regularization that only the [constrained search](super::monotone) applies.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Penalties {
    /// The L1 penalty on leaf values.
    pub(crate) l1: f64,
    /// The minimum sum of Hessians in a leaf.
    pub(super) min_hessian: f64,
    /// The gain that a split must exceed.
    pub(crate) min_gain: f64,
}

impl Penalties {
    /// Returns the penalties of a fit, or `None` if all are 0.
    pub(crate) fn of(fit: &Fit) -> Option<Self> {
        // An omitted hyperparameter is NaN, which `max` ignores.
        let given = |name: &str| fit.params.float(name).max(0.0);
        let penalties = Self {
            l1: given("l1_regularization"),
            min_hessian: given("min_child_weight"),
            min_gain: given("min_split_gain"),
        };
        (penalties != Self::default()).then_some(penalties)
    }
}

/// No restrictions.
pub(crate) static NO_RULES: SplitRules = SplitRules {
    features: None,
    random_splits: false,
    monotone: Vec::new(),
    max_step: f64::INFINITY,
    noise: 0.0,
    penalties: None,
    compares_counts: false,
};

/// Returns the number of features that each tree of a fit may use.
pub(crate) fn features_per_tree(fit: &Fit, width: usize) -> usize {
    let fraction = fit.params.float("colsample_bytree");
    if fraction < 1.0 { (fraction * width as f64).ceil() as usize } else { width }
}

/// Draws the features of the tree with this seed, or returns `None` if it may use all of them.
pub(crate) fn sample_features(fit: &Fit, width: usize, seed: u64) -> Option<Vec<usize>> {
    let count = features_per_tree(fit, width);
    if count >= width {
        return None;
    }
    let seed = rng::draw(seed, u64::MAX - 1);
    let mut features: Vec<usize> = (0..width).collect();
    for i in 0..count {
        features.swap(i, i + rng::below(seed, i as u64, (width - i) as u64) as usize);
    }
    features.truncate(count);
    features.sort_unstable();
    Some(features)
}

/// Draws a bin uniformly from the cuts that can leave `min_leaf` of a node's rows on each side. Bins are
/// quantiles, so a skewed feature is cut as evenly as any other. `missing` is the bin for missing values.
pub(super) fn random_cut<S: SplitStats>(
    total: &[i64],
    cells: &[i64],
    occupied: impl Iterator<Item = usize>,
    missing: usize,
    min_leaf: i64,
    seed: u64,
) -> Option<usize> {
    let count = |bin: usize| S::count(&cells[bin * total.len()..][..total.len()]);
    let min_left = min_leaf - count(missing);
    let max_left = S::count(total) - min_leaf.max(1);
    let mut left = 0;
    let mut first = None;
    let mut end = 0;
    for bin in occupied.take_while(|&bin| bin < missing) {
        left += count(bin);
        if left > max_left {
            end = bin;
            break;
        }
        if left >= min_left {
            first.get_or_insert(bin);
        }
        end = bin + 1;
    }
    first.map(|first| first + rng::below(seed, 0, (end - first) as u64) as usize)
}
