//! The training table, with each value replaced by the index of its bin.

pub(crate) mod binned;
pub mod bins;
pub(crate) mod column_cache;
pub(crate) mod sparse_columns;
pub(crate) mod sparse_rows;
