//! A chunk of a table that is held without its zeros, and restored for each read.

use arrow_array::RecordBatch;
use bytes::Bytes;
use dml_core::{Chunk, Digest};

use crate::table::encode;

/// The size of a float.
const WORD_BYTES: usize = 8;

/// The bytes of a chunk, in memory that grows only with its non-zero values.
#[derive(Debug)]
pub(crate) struct PackedChunk {
    /// The description of the unpacked bytes.
    pub(crate) chunk: Chunk,
    /// The words that are not zero, each with its index.
    words: Vec<(u32, [u8; WORD_BYTES])>,
}

impl PackedChunk {
    pub(crate) fn new(rows: &RecordBatch) -> Self {
        let mut bytes = encode(rows);
        let chunk =
            Chunk { digest: Digest::of(&bytes), rows: rows.num_rows() as u64, bytes: bytes.len() as u64 };
        bytes.resize(bytes.len().next_multiple_of(WORD_BYTES), 0);
        let all = bytes.as_chunks::<WORD_BYTES>().0.iter().copied();
        let words = (0_u32..).zip(all).filter(|(_, word)| *word != [0; WORD_BYTES]).collect();
        Self { chunk, words }
    }

    /// Returns what [`encode`] returns for the rows.
    pub(crate) fn unpack(&self) -> Bytes {
        let length = self.chunk.bytes as usize;
        let mut bytes = vec![0_u8; length.next_multiple_of(WORD_BYTES)];
        for (index, word) in &self.words {
            bytes[*index as usize * WORD_BYTES..][..WORD_BYTES].copy_from_slice(word);
        }
        bytes.truncate(length);
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Float64Array};

    use super::*;

    #[test]
    fn zeros_take_no_memory_and_are_restored() {
        let values = (0..10_000).map(|row| if row % 1000 == 7 { f64::from(row) } else { 0.0 });
        let column: ArrayRef = Arc::new(Float64Array::from_iter_values(values));
        let rows = RecordBatch::try_from_iter([("x", column)]).unwrap();
        let packed = PackedChunk::new(&rows);
        assert!(packed.words.len() < 300, "{}", packed.words.len());
        assert_eq!(packed.unpack().to_vec(), encode(&rows));
    }
}
