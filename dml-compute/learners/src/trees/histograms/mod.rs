//! The statistics of a node's rows, summed by bin.

pub(crate) mod accumulate;
pub(crate) mod histogram;
pub(crate) mod histogram_codec;
pub(crate) mod node_sums;
pub(crate) mod packed_histogram;
pub(crate) mod stats;
pub(crate) mod weighted_stats;
