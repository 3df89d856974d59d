//! Delimited text: splitting it into records, inferring the types of its columns, and parsing it into chunks.

pub(crate) mod block;
pub(crate) mod boundaries;
pub(crate) mod chunks;
pub(crate) mod format;
pub(crate) mod import;
pub(crate) mod infer;
pub(crate) mod losses;
pub(crate) mod number;
pub(crate) mod other_formats;
pub(crate) mod padding;
pub(crate) mod records;
pub(crate) mod remote;
pub(crate) mod structural_index;
