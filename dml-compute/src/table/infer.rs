//! The first pass over a CSV file: infers each column's type from all rows, and records the block boundaries.
//!
//! The types of the first rows usually hold for the whole file, so this pass also builds chunks
//! speculatively.

use std::{io::Write, ops::Range, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch};
use dml_core::ColumnType;
use rayon::prelude::*;

use super::{
    Limits,
    block::{BlockExtent, CsvBlock},
    boundaries,
    chunks::{Chunker, RowSegment},
    error::{Location, TableError},
    number::NumberParser,
    records::RecordReader,
    value::{self, ValueType},
};

/// Number of bytes to parse in one parallel batch of blocks.
pub(super) const BATCH_BYTES: usize = 16 * boundaries::BLOCK_BYTES;

/// The set of value types seen in a column. Using a set makes the result independent of row order.
#[derive(Debug, Default, Clone)]
struct ObservedTypes {
    integer: bool,
    float: bool,
    boolean: bool,
    date: bool,
    date_time: bool,
    text: bool,
    /// The first number that is not finite.
    infinite: Option<Box<NonFiniteValue>>,
}

/// A non-finite number and its position. The row and line are counted from 1, relative to a block or to the
/// whole table.
#[derive(Debug, Clone)]
struct NonFiniteValue {
    row: u64,
    line: u64,
    /// The number's text. It is shared because every block clones the observed types, and it may have a
    /// million digits.
    value: Arc<str>,
}

impl ObservedTypes {
    fn column_type(&self) -> ColumnType {
        let number = self.integer || self.float || self.infinite.is_some();
        let day = self.date || self.date_time;
        match (number, self.boolean, day) {
            (true, false, false) if !self.text => match self.float || self.infinite.is_some() {
                true => ColumnType::Float,
                false => ColumnType::Integer,
            },
            (false, true, false) if !self.text => ColumnType::Boolean,
            (false, false, true) if !self.text => match self.date_time {
                true => ColumnType::DateTime,
                false => ColumnType::Date,
            },
            _ => ColumnType::Text,
        }
    }

    /// Observes a column of a block, and returns it parsed as the type inferred so far if all values convert.
    fn observe_and_parse(
        &mut self,
        block: &CsvBlock,
        column: usize,
        parser: &mut NumberParser,
    ) -> Option<ArrayRef> {
        let ty = self.column_type();
        let array = block.column(column, ty, parser, |row, text| {
            // A text column stays text, and a valid float with a decimal point cannot change a float column's
            // type.
            if !(self.text || ty == ColumnType::Float && text.bytes().any(|byte| byte == b'.')) {
                self.observe_value(block, row, text);
            }
        });
        array.inspect_err(|_| self.observe_column(block, column, parser)).ok()
    }

    /// Observes a column of a block without building an array.
    fn observe_column(&mut self, block: &CsvBlock, column: usize, parser: &mut NumberParser) {
        for rows in block.batches() {
            if self.text {
                return;
            }
            let numbers = block.numbers(rows.clone(), column, self.column_type(), parser);
            for (row, _) in rows.zip(numbers).filter(|(_, number)| number.is_nan()) {
                self.observe_value(block, row, block.value(row, column).0);
            }
        }
    }

    fn observe_value(&mut self, block: &CsvBlock, row: usize, text: &str) {
        let text = value::trim(text);
        match value::classify(text) {
            ValueType::Missing => {}
            ValueType::Integer => self.integer = true,
            ValueType::Float => self.float = true,
            ValueType::Infinite => {
                let line = block.rows[row].line;
                let row = row as u64 + 1;
                self.infinite
                    .get_or_insert_with(|| Box::new(NonFiniteValue { row, line, value: text.into() }));
            }
            ValueType::Boolean => self.boolean = true,
            ValueType::Date => self.date = true,
            ValueType::DateTime => self.date_time = true,
            ValueType::Text => self.text = true,
        }
    }

    /// Merges the observations of the next block. `before` is the extent that precedes it.
    fn merge(&mut self, block: Self, before: BlockExtent) {
        self.integer |= block.integer;
        self.float |= block.float;
        self.boolean |= block.boolean;
        self.date |= block.date;
        self.date_time |= block.date_time;
        self.text |= block.text;
        if self.infinite.is_none() {
            self.infinite = block.infinite.map(|mut infinite| {
                infinite.row += before.rows;
                infinite.line += before.lines;
                infinite
            });
        }
    }
}

/// Incremental type inference over a CSV stream. It records the column types and block extents, and writes
/// everything after the header to a spool.
#[derive(Debug)]
pub(super) struct TypeInference {
    header_reader: RecordReader,
    /// Unparsed input, which starts at a record boundary.
    pending: Vec<u8>,
    /// The length of `pending` that triggers the next parse.
    parse_threshold: usize,
    observed: Vec<ObservedTypes>,
    blocks: Vec<BlockExtent>,
    total: BlockExtent,
    speculation: SpeculativeChunks,
}

/// Chunks built on the assumption that the types of the first rows hold for the whole table.
#[derive(Debug)]
enum SpeculativeChunks {
    /// No rows have been parsed yet.
    NotStarted,
    Active(Box<Chunker>),
    /// A type changed, or the caller does not need chunks.
    Abandoned,
}

/// The result of scanning one block.
type BlockScan = (BlockExtent, Vec<ObservedTypes>, Option<RowSegment>);

/// The result of the first pass.
#[derive(Debug)]
pub(super) struct InferredTable {
    /// The reader at the end of the header.
    pub(super) header_reader: RecordReader,
    pub(super) columns: Vec<(String, ColumnType)>,
    /// The blocks in the spool, in order.
    pub(super) blocks: Vec<BlockExtent>,
    pub(super) total: BlockExtent,
    /// The chunker, if the speculative chunks are valid.
    pub(super) chunks: Option<Chunker>,
}

impl TypeInference {
    /// Starts inference. If `with_chunks` is set, it also builds chunks, which the caller must drain with
    /// [`Self::chunk`].
    pub(super) fn new(limits: Limits, with_chunks: bool) -> Self {
        let parse_threshold = BATCH_BYTES.min(limits.max_record_bytes + 1);
        let header_reader = RecordReader::new(limits);
        Self {
            header_reader,
            pending: Vec::new(),
            parse_threshold,
            observed: Vec::new(),
            blocks: Vec::new(),
            total: BlockExtent::default(),
            speculation: if with_chunks {
                SpeculativeChunks::NotStarted
            } else {
                SpeculativeChunks::Abandoned
            },
        }
    }

    /// Returns the next speculative chunk, if one is complete.
    pub(super) fn chunk(&mut self) -> Option<RecordBatch> {
        match &mut self.speculation {
            SpeculativeChunks::Active(chunks) => chunks.next_chunk(),
            SpeculativeChunks::NotStarted | SpeculativeChunks::Abandoned => None,
        }
    }

    /// Feeds the next bytes of the file.
    pub(super) fn push(
        &mut self,
        mut bytes: &[u8],
        spool: &mut (impl Write + Send),
    ) -> Result<(), TableError> {
        self.header_reader.advance_header(&mut bytes)?;
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(self.parse_threshold - self.pending.len()));
            self.pending.extend_from_slice(now);
            bytes = later;
            if self.pending.len() == self.parse_threshold {
                self.parse_pending(spool)?;
                self.check_open_record()?;
            }
        }
        Ok(())
    }

    /// Ends the input and returns the final types.
    pub(super) fn finish(mut self, spool: &mut (impl Write + Send)) -> Result<InferredTable, TableError> {
        self.header_reader.finish()?;
        if self.pending.last().is_some_and(|last| *last != b'\n') {
            self.pending.push(b'\n');
            self.parse_pending(spool)?;
            self.pending.pop();
        }
        self.parse_pending(spool)?;
        // Any input that is still pending is an unterminated record. Parse it to report the error.
        let mut last = self.header_reader.resume_at(self.total.rows, self.total.lines);
        last.advance(&mut self.pending.as_slice())?;
        last.finish()?;

        let names = self.header_reader.names();
        if names.is_empty() {
            return Err(TableError::EmptyFile);
        }
        if self.total.rows == 0 {
            return Err(TableError::HeaderOnly { columns: names.len() });
        }
        let types: Vec<_> = self.observed.iter().map(ObservedTypes::column_type).collect();
        let columns = names.iter().cloned().zip(types);
        let numbers = columns.clone().zip(self.observed).filter(|((_, column), _)| column.is_numeric());
        let infinite = numbers.filter_map(|((name, _), observed)| Some((name, observed.infinite?)));
        if let Some((name, first)) = infinite.min_by_key(|(_, infinite)| infinite.row) {
            let line = self.header_reader.lines() + first.line;
            let place = Location { row: Some(first.row), line: Some(line), column: Some(name) };
            return Err(TableError::NotFinite { place, value: first.value.to_string() });
        }
        let columns: Vec<_> = columns.collect();
        let chunks = match self.speculation {
            SpeculativeChunks::Active(chunks) if chunks.types() == columns => Some(*chunks),
            SpeculativeChunks::Active(_) | SpeculativeChunks::NotStarted | SpeculativeChunks::Abandoned => {
                None
            }
        };
        Ok(InferredTable {
            header_reader: self.header_reader,
            columns,
            blocks: self.blocks,
            total: self.total,
            chunks,
        })
    }

    /// Parses all complete pending records. If several blocks have errors, returns that of the first.
    fn parse_pending(&mut self, spool: &mut (impl Write + Send)) -> Result<(), TableError> {
        let ranges = boundaries::split_blocks(&self.pending, self.header_reader.delimiter());
        let Some(end) = ranges.last().map(|last| last.end) else { return Ok(()) };
        let first = self.total;
        let mut segments = Vec::new();
        self.observed.resize_with(self.header_reader.names().len(), ObservedTypes::default);
        let (written, read) =
            rayon::join(|| spool.write_all(&self.pending[..end]), || self.read_blocks(first, &ranges));
        for (range, read) in ranges.iter().zip(read) {
            // The block's row offset is only known now, so parse a failed block again to get the right error
            // location.
            let (extent, observed, segment) = read.or_else(|_| self.read_block(first, self.total, range))?;
            self.observed.iter_mut().zip(observed).for_each(|(all, block)| all.merge(block, self.total));
            self.blocks.push(extent);
            self.total.add(extent);
            segments.push(segment);
        }
        // The first batch only established the initial types. Parse it again to build its arrays.
        if let SpeculativeChunks::NotStarted = self.speculation {
            self.speculation = SpeculativeChunks::Active(Box::new(Chunker::new(self.columns())));
            let reparsed = self.read_blocks(first, &ranges).into_iter();
            segments = reparsed.map(|read| read.ok().and_then(|(.., segment)| segment)).collect();
        }
        self.append_segments(segments);
        self.pending.drain(..end);
        Ok(written?)
    }

    /// Appends the segments to the speculative chunks, or abandons speculation if a type changed.
    fn append_segments(&mut self, segments: Vec<Option<RowSegment>>) {
        let columns = self.columns();
        if let SpeculativeChunks::Active(chunks) = &mut self.speculation
            && chunks.types() == columns
            && let Some(segments) = segments.into_iter().collect::<Option<Vec<_>>>()
        {
            segments.into_iter().for_each(|segment| chunks.push(segment));
        } else {
            self.speculation = SpeculativeChunks::Abandoned;
        }
    }

    fn columns(&self) -> Vec<(String, ColumnType)> {
        let types = self.observed.iter().map(ObservedTypes::column_type);
        self.header_reader.names().iter().cloned().zip(types).collect()
    }

    /// Parses pending blocks in parallel. `first` is the extent that precedes all of them.
    fn read_blocks(&self, first: BlockExtent, ranges: &[Range<usize>]) -> Vec<Result<BlockScan, TableError>> {
        ranges.par_iter().map(|range| self.read_block(first, BlockExtent::default(), range)).collect()
    }

    /// Parses one pending block. `before` is the extent between the header and the block, if known.
    fn read_block(
        &self,
        first: BlockExtent,
        before: BlockExtent,
        range: &Range<usize>,
    ) -> Result<BlockScan, TableError> {
        let block = CsvBlock::split(&self.header_reader, before, &self.pending[range.clone()])?;
        let mut observed = self.observed.clone();
        let mut parser = NumberParser::new();
        let columns = observed.iter_mut().enumerate();
        let SpeculativeChunks::Active(_) = self.speculation else {
            columns.for_each(|(column, observed)| observed.observe_column(&block, column, &mut parser));
            return Ok((block.extent, observed, None));
        };
        let arrays: Vec<_> = columns
            .filter_map(|(column, observed)| observed.observe_and_parse(&block, column, &mut parser))
            .collect();
        let start = self.header_reader.consumed() + first.bytes + range.start as u64;
        let segment = (arrays.len() == observed.len()).then(|| RowSegment::new(arrays, &block, start));
        Ok((block.extent, observed, segment))
    }

    /// Enforces the size limits on an unterminated record, and sets the next parse threshold.
    fn check_open_record(&mut self) -> Result<(), TableError> {
        let open = self.pending.len();
        let limits = self.header_reader.limits();
        if open > limits.max_field_bytes.min(limits.max_record_bytes) {
            let mut records = self.header_reader.resume_at(self.total.rows, self.total.lines);
            records.advance(&mut self.pending.as_slice())?;
        }
        self.parse_threshold = match open <= limits.max_record_bytes {
            true => (open + BATCH_BYTES).min(limits.max_record_bytes + 1),
            false => open + BATCH_BYTES,
        };
        Ok(())
    }
}

/// Returns the column names without parsing any rows.
pub(super) fn header(mut text: &[u8], limits: &Limits) -> Result<Vec<String>, TableError> {
    let mut records = RecordReader::new(limits.clone());
    records.advance_header(&mut text)?;
    records.finish()?;
    match records.names() {
        [] => Err(TableError::EmptyFile),
        names => Ok(names.to_vec()),
    }
}
