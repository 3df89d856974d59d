//! Announces the memory of the chunks that pass through a table reader.

use dml_memory_limit::meter::{Purpose, require};

use super::error::TableError;

/// The size from which a table counts as large. Up to that, it is only buffered until its end.
pub(super) const SMALL_TABLE_BYTES: u64 = 2 << 20;

/// The memory per byte of a small table, in which a cell of two bytes becomes several copies of eight.
const SMALL_TABLE_FACTOR: u64 = 16;

/// The memory for the chunks of a large table that are being parsed, summarized, encoded and sent.
const LARGE_TABLE_MEMORY: u64 = 80 << 20;

/// Announces the buffers for a table that has `bytes` so far. A large one takes all at once, because readers that grow
/// step by step would exhaust the memory together.
pub(super) fn require_buffers(bytes: u64) -> Result<(), TableError> {
    let memory = if bytes > SMALL_TABLE_BYTES { LARGE_TABLE_MEMORY } else { SMALL_TABLE_FACTOR * bytes };
    Ok(require(Purpose::Buffers, memory)?)
}
