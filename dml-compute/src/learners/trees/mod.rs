//! The kernel under decision trees, random forests and gradient boosting: features cut into at most 255 bins, integer
//! sums a bin, best splits from those sums.
//!
//! Histograms follow LightGBM (Ke et al. 2017, "LightGBM: A Highly Efficient Gradient Boosting Decision Tree"): bytes
//! for values, leaf-wise growth, and the sibling's histogram by subtraction. Unlike there, all sums are of integers:
//! they are exact, so that they are the same in any order, on any number of threads, and over any split of the rows.
//! What each tree learns (gradients, targets, classes) is told by `stats`.
//!
//! `grow` makes a tree on one machine, whose threads `split_queue` keeps busy; `distributed` and `shard` make the same one where
//! each unit has a shard of the rows, and `shortlist` spares shards most of what they would have to tell.

pub(crate) mod binned;
pub(crate) mod binned_tree;
pub mod bins;
pub(crate) mod boost;
pub(crate) mod cart;
pub(crate) mod distributed;
pub(crate) mod early_stopping;
pub mod ensemble;
pub(crate) mod forest;
mod gain_bound;
pub(crate) mod grow;
pub(crate) mod histogram;
pub(crate) mod histogram_codec;
mod leaf_masks;
pub(crate) mod logistic;
pub(crate) mod objective;
mod onnx;
pub(crate) mod partition;
mod quickscorer;
pub(crate) mod shard;
pub(crate) mod shortlist;
pub(crate) mod split;
pub(crate) mod split_finder;
mod split_queue;
pub(crate) mod stats;
mod traversal;
pub mod tree;

pub use bins::Bins;
pub use ensemble::TreeEnsemble;
pub use forest::Forest;
pub use tree::{Tree, TreeNode};

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[allow(deprecated)]
pub use ensemble::Ensemble;

#[doc(hidden)]
#[allow(deprecated)]
pub use tree::Node;
