//! The rows of one stream that have not been encoded yet.

use arrow_array::{RecordBatch, UInt64Array};
use arrow_select::{concat::concat_batches, take::take_record_batch};
use dml_core::stream::Position;
use dml_net_protocol::problem::Problem;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    chunk::{self, Columns, EncodedChunk},
    malformed,
};

/// The number of appends that are joined into one batch. The arrays of a single row are mostly overhead.
const COALESCED_APPENDS: usize = 64;

/// Rows with their positions, in the order of their appends.
pub(super) struct Part {
    pub(super) rows: RecordBatch,
    pub(super) positions: Vec<Position>,
}

impl Part {
    pub(super) fn bytes(&self) -> usize {
        self.rows.get_array_memory_size() + size_of_val(self.positions.as_slice())
    }

    /// Sorts and encodes the rows.
    pub(super) fn encode(mut self, dropped: u64) -> Result<EncodedSegment, Problem> {
        if !self.positions.is_sorted() {
            let mut order: Vec<u64> = (0..self.positions.len() as u64).collect();
            order.sort_unstable_by_key(|row| self.positions[*row as usize]);
            self.rows = take_record_batch(&self.rows, &UInt64Array::from(order)).map_err(malformed)?;
            self.positions.sort_unstable();
        }
        let chunks = chunk::encode(&[chunk::with_system_columns(&self.rows, &self.positions, dropped)?])?;
        Ok(EncodedSegment::new(chunk::columns_of(&self.rows), chunks))
    }
}

/// A segment that is ready to be stored. Every attempt gives the same record.
pub(super) struct EncodedSegment {
    pub(super) columns: Columns,
    pub(super) chunks: Vec<EncodedChunk>,
    /// Its share of the memory for buffered rows.
    _memory: Option<OwnedSemaphorePermit>,
}

impl EncodedSegment {
    pub(super) fn new(columns: Columns, chunks: Vec<EncodedChunk>) -> Self {
        Self { columns, chunks, _memory: None }
    }

    pub(super) fn bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.bytes.len()).sum()
    }
}

#[derive(Default)]
pub(super) struct Buffer {
    coalesced: Vec<Part>,
    recent: Vec<Part>,
    /// One permit for each byte of the parts.
    memory: Option<OwnedSemaphorePermit>,
    /// The number of dropped rows that no segment accounts for yet.
    pub(super) dropped: u64,
}

impl Buffer {
    pub(super) fn bytes(&self) -> usize {
        self.memory.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    pub(super) fn rows(&self) -> u64 {
        self.coalesced.iter().chain(&self.recent).map(|part| part.positions.len() as u64).sum()
    }

    pub(super) fn push(&mut self, part: Part, mut memory: OwnedSemaphorePermit) {
        if let Some(held) = self.memory.take() {
            memory.merge(held);
        }
        self.recent.push(part);
        if self.recent.len() >= COALESCED_APPENDS {
            let before: usize = self.recent.iter().map(Part::bytes).sum();
            let joined = join(std::mem::take(&mut self.recent));
            let after: usize = joined.iter().map(Part::bytes).sum();
            drop(memory.split(before.saturating_sub(after)));
            self.coalesced.extend(joined);
        }
        self.memory = Some(memory);
    }

    /// Encodes one segment for each set of columns, and releases the memory that this saves.
    pub(super) fn encode(mut self) -> Result<Vec<EncodedSegment>, Problem> {
        self.coalesced.append(&mut self.recent);
        let mut segments = Vec::new();
        for part in join(std::mem::take(&mut self.coalesced)) {
            let mut segment = part.encode(std::mem::take(&mut self.dropped))?;
            let bytes = segment.bytes().min(self.bytes());
            segment._memory = self.memory.as_mut().and_then(|memory| memory.split(bytes));
            segments.push(segment);
        }
        Ok(segments)
    }
}

/// Joins the parts that have the same columns.
pub(super) fn join(mut parts: Vec<Part>) -> Vec<Part> {
    let mut joined = Vec::new();
    while let Some(schema) = parts.first().map(|part| part.rows.schema()) {
        let alike: Vec<Part> = parts.extract_if(.., |part| *part.rows.schema_ref() == schema).collect();
        let rows = concat_batches(&schema, alike.iter().map(|part| &part.rows));
        let rows = rows.expect("the schemas are equal, and a buffer has less than 2 GiB of strings");
        joined.push(Part { rows, positions: alike.into_iter().flat_map(|part| part.positions).collect() });
    }
    joined
}
