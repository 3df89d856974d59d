//! The shared core of decision trees, random forests and gradient boosting: features are discretized into at
//! most 255 bins, each bin accumulates integer statistics, and splits are chosen from those histograms.
//!
//! The design follows LightGBM (Ke et al. 2017, "LightGBM: A Highly Efficient Gradient Boosting Decision
//! Tree"): one byte per value, leaf-wise growth and sibling histogram subtraction. Unlike in LightGBM, all
//! statistics are integers. Their sums are exact, so they do not depend on the order of the rows, the number
//! of threads or how the rows are sharded. `stats` defines the statistics for gradients, regression targets
//! and classes. `node_sums` chooses the form of each node's histogram, and `sparse_rows` skips each feature's most
//! frequent bin on sparse tables.
//!
//! `grow` builds a tree on one machine, and `split_queue` schedules its threads. `distributed` and `shard`
//! build the same tree when each work unit has one shard of the rows, and `shortlist` lets the shards omit
//! most of their histograms. `footprint` bounds the memory of all of them.

mod accumulate;
pub(crate) mod binned;
pub(crate) mod binned_tree;
pub mod bins;
pub(crate) mod boost;
pub(crate) mod boosting_stats;
mod bootstrap;
pub(crate) mod cart;
mod column_cache;
mod compact;
mod compact_codec;
pub(crate) mod distributed;
pub(crate) mod early_stopping;
pub mod ensemble;
mod feature_pruning;
mod flat_node;
pub(crate) mod footprint;
pub(crate) mod forest;
mod gain_bound;
pub(crate) mod grow;
pub(crate) mod histogram;
pub(crate) mod histogram_codec;
pub(crate) mod interrupt;
mod intrinsics;
mod leaf_masks;
pub(crate) mod logistic;
mod monotone;
mod node_sums;
pub(crate) mod objective;
mod onnx;
mod packed_histogram;
pub(crate) mod partition;
mod quickscorer;
pub(crate) mod regression_loss;
mod score_update;
mod shap;
pub(crate) mod shard;
pub(crate) mod shortlist;
mod softmax;
mod sparse_rows;
pub(crate) mod split;
pub(crate) mod split_finder;
mod split_noise;
mod split_queue;
mod split_rules;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
mod traversal;
pub mod tree;
mod tree_codec;
mod trend;
mod weighted_stats;

pub use crate::compat::learners_trees::*;
pub use bins::Bins;
pub use ensemble::TreeEnsemble;
pub use forest::Forest;
pub use tree::{Tree, TreeNode};
