//! Gradient boosting on shards of the rows, which grows the same trees as one machine.

pub(crate) mod distributed;
pub(crate) mod histogram_codec;
pub(crate) mod shard;
pub(crate) mod shortlist;
