//! Gradient boosting: its objectives, and its loop on one machine.

pub(crate) mod binned_tree;
pub(crate) mod boost;
pub(crate) mod boosting_stats;
pub(crate) mod class_weights;
pub(crate) mod early_stopping;
pub mod gradient_boosting;
pub(crate) mod logistic;
pub(crate) mod objective;
pub(crate) mod regression_loss;
pub(crate) mod row_sampling;
pub(crate) mod score_update;
pub(crate) mod softmax;
mod sparse_scores;
pub(crate) mod trend;
