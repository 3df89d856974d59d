//! The shared core of decision trees, random forests and gradient boosting: features are discretized into at
//! most 255 bins, each bin accumulates integer statistics, and splits are chosen from those histograms.
//!
//! The design follows LightGBM (Ke et al. 2017, "LightGBM: A Highly Efficient Gradient Boosting Decision
//! Tree"): one byte per value, leaf-wise growth and sibling histogram subtraction. Unlike in LightGBM, all
//! statistics are integers. Their sums are exact, so they do not depend on the order of the rows, the number
//! of threads or how the rows are sharded.
//!
//! A fit passes through `binning`, `histograms` and `growth`, driven by `forests` or `boosting`. The same trees grow in `group`
//! when one work unit spreads its rows over idle workers or `spill`s them to disk. The result is `stored`, and used in
//! `prediction`. `footprint` bounds the memory of all of them.

mod binning;
mod boosting;
mod footprint;
mod forests;
mod group;
mod growth;
mod histograms;
pub(crate) mod interrupt;
mod intrinsics;
mod prediction;
mod spill;
mod stored;
#[cfg(test)]
mod tests;

pub(crate) use self::forests::cart::mean;
pub use self::{
    binning::bins::{self, Bins},
    boosting::{
        class_weights::named_class_weights,
        early_stopping::StoppingSplit,
        gradient_boosting,
        objective::monotone_columns,
        regression_loss::{ObjectiveKind, weighted_quantile},
    },
    forests::{decision_tree, extra_trees, forest::Forest, random_forest},
    prediction::ensemble::{self, TreeEnsemble},
    stored::tree::{self, Tree, TreeNode},
};
#[doc(hidden)]
pub use group::{assist, can_shard};
