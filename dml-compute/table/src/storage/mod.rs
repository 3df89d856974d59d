//! Chunks as bytes, temporary files, and the limits on the memory and disk space of a reader.

pub(crate) mod codec;
pub(crate) mod expansion;
pub(crate) mod footprint;
pub(crate) mod sparse_blob;
pub(crate) mod temporary;
