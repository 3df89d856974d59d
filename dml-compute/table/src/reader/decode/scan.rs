//! Splitting of rows into blocks, or into single records where a block has a malformed row.

use rayon::prelude::*;

use crate::{
    TableError,
    csv::{
        block::{BlockExtent, CsvBlock},
        boundaries::{BLOCK_BYTES, split_blocks},
        records::{CsvRecord, RecordReader, RecordText},
    },
};

/// Maximum number of bytes that are split at a time.
const BATCH_BYTES: usize = 4 * BLOCK_BYTES;

/// Consecutive rows of a table.
pub(super) enum ScannedRows<'a> {
    /// Well-formed rows, which start at the reader's position.
    Blocks(&'a [&'a CsvBlock<'a>]),
    /// The reader's latest record, or the error of a row with the wrong number of fields.
    Record(Result<CsvRecord<'a>, TableError>),
}

impl ScannedRows<'_> {
    /// Calls `visit` with the fields of each well-formed row.
    pub(super) fn for_each_row(&self, mut visit: impl FnMut(RowFields)) {
        match self {
            Self::Blocks(blocks) => {
                for block in *blocks {
                    (0..block.rows.len()).for_each(|row| visit(RowFields::Block(block, row)));
                }
            }
            Self::Record(Ok(record)) => visit(RowFields::Record(record)),
            Self::Record(Err(_)) => {}
        }
    }
}

/// The fields of one row.
#[derive(Clone, Copy)]
pub(super) enum RowFields<'a> {
    Block(&'a CsvBlock<'a>, usize),
    Record(&'a CsvRecord<'a>),
}

impl<'a> RowFields<'a> {
    /// Returns a field's text and whether it was quoted.
    pub(super) fn field(self, column: usize) -> (&'a str, bool) {
        match self {
            Self::Block(block, row) => block.value(row, column),
            Self::Record(record) => record.field(column),
        }
    }
}

/// Visits rows in order as their bytes arrive, until the visitor returns false or an error occurs.
pub(super) struct Scanner<'a, 'v> {
    reader: RecordReader,
    visit: &'a mut Visitor<'v>,
    /// `Ok(true)` while the scan continues.
    outcome: Result<bool, TableError>,
}

impl<'a, 'v> Scanner<'a, 'v> {
    pub(super) fn new(reader: RecordReader, visit: &'a mut Visitor<'v>) -> Self {
        Self { reader, visit, outcome: Ok(true) }
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(self.outcome, Ok(true))
    }

    /// Visits the rows that `bytes` complete. Does nothing once the scan has ended.
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while self.is_active() && !bytes.is_empty() {
            let reader = &mut self.reader;
            let batch = &bytes[..bytes.len().min(BATCH_BYTES)];
            let ranges = if reader.is_between_records() {
                split_blocks(batch, reader.delimiter())
            } else {
                Vec::new()
            };
            self.outcome = if let Some(last) = ranges.last() {
                bytes = &bytes[last.end..];
                let texts: Vec<&[u8]> = ranges.into_iter().map(|range| &batch[range]).collect();
                visit_blocks(reader, &texts, self.visit)
            } else {
                // The reader buffers an incomplete record, within the size limits.
                let found = reader.advance(&mut bytes);
                visit_record(reader, found, self.visit)
            };
        }
    }

    /// Visits a last row that has no line feed. Returns the error that ended the scan, if any.
    pub(super) fn finish(mut self) -> Result<(), TableError> {
        if self.outcome? {
            let last = self.reader.finish();
            visit_record(&self.reader, last, self.visit)?;
        }
        Ok(())
    }
}

pub(super) type Visitor<'a> = dyn FnMut(&RecordReader, ScannedRows) -> Result<bool, TableError> + 'a;

fn visit_blocks(reader: &mut RecordReader, texts: &[&[u8]], visit: &mut Visitor) -> Result<bool, TableError> {
    let blocks: Vec<_> = texts.par_iter().map(|text| (*text, split(reader, text))).collect();
    for run in blocks.chunk_by(|(_, first), (_, second)| first.is_some() && second.is_some()) {
        if let [(mut text, None)] = *run {
            while !text.is_empty() {
                let found = reader.advance(&mut text);
                if !visit_record(reader, found, visit)? {
                    return Ok(false);
                }
            }
            continue;
        }
        let blocks: Vec<_> = run.iter().filter_map(|(_, block)| block.as_ref()).collect();
        if !visit(reader, ScannedRows::Blocks(&blocks))? {
            return Ok(false);
        }
        for CsvBlock { extent, .. } in blocks {
            reader.skip(extent.rows, extent.lines, extent.bytes);
        }
    }
    Ok(true)
}

/// Splits a block, unless it has an error or omits so many fields that its size does not bound that of its columns.
fn split<'a>(reader: &RecordReader, text: &'a [u8]) -> Option<CsvBlock<'a>> {
    let block = CsvBlock::split(reader, BlockExtent::default(), text).ok()?;
    (block.rows.len() * reader.names().len() <= text.len()).then_some(block)
}

fn visit_record(
    reader: &RecordReader,
    found: Result<Option<RecordText>, TableError>,
    visit: &mut Visitor,
) -> Result<bool, TableError> {
    match found {
        Ok(Some(found)) => visit(reader, ScannedRows::Record(Ok(reader.record(found)))),
        Ok(None) => Ok(true),
        Err(error @ TableError::RaggedRow { .. }) => visit(reader, ScannedRows::Record(Err(error))),
        Err(error) => Err(error),
    }
}
