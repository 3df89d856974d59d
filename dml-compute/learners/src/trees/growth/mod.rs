//! Growing one tree on one machine: finding splits, and partitioning the rows.

pub(crate) mod feature_pruning;
pub(crate) mod gain_bound;
pub(crate) mod grow;
pub(crate) mod monotone;
pub(crate) mod partition;
pub(crate) mod split;
pub(crate) mod split_finder;
pub(crate) mod split_noise;
pub(crate) mod split_queue;
pub(crate) mod split_rules;
