//! Trees as a model stores them.

pub(crate) mod compact;
pub(crate) mod compact_codec;
pub mod tree;
pub(crate) mod tree_codec;
