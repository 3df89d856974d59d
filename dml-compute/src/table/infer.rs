//! The first reading of a table: what type each column has, over all its rows, and where its blocks are. The types of its
//! first rows are mostly those of all, so its chunks are made at the same time, in the hope that they are.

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

/// How many bytes are read at once, on all threads: a few blocks.
pub(super) const BATCH_BYTES: usize = 16 * boundaries::BLOCK_BYTES;

/// What a column's values so far could be: a set, so that the order of rows makes no difference.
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

/// A number that is not finite, in a row that begins on a line: counted from 1, in a block or in the whole table.
#[derive(Debug, Clone)]
struct NonFiniteValue {
    row: u64,
    line: u64,
    /// Shared, as each block begins with a copy of what was seen, and this may have a million digits.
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

    /// Looks at a column of a block, and gives it in the type that it has had so far, if it fits.
    fn read(&mut self, block: &CsvBlock, column: usize, run: &mut NumberParser) -> Option<ArrayRef> {
        let kind = self.column_type();
        let array = block.column(column, kind, run, |row, text| {
            // Text stays text; and what has a point, and fits a column of floats, is no news.
            if !(self.text || kind == ColumnType::Float && text.bytes().any(|byte| byte == b'.')) {
                self.note(block, row, text);
            }
        });
        array.inspect_err(|_| self.look(block, column, run)).ok()
    }

    /// Looks at a column of a block.
    fn look(&mut self, block: &CsvBlock, column: usize, run: &mut NumberParser) {
        for rows in block.runs() {
            if self.text {
                return;
            }
            let numbers = block.numbers(rows.clone(), column, self.column_type(), run);
            for (row, _) in rows.zip(numbers).filter(|(_, number)| number.is_nan()) {
                self.note(block, row, block.value(row, column).0);
            }
        }
    }

    fn note(&mut self, block: &CsvBlock, row: usize, text: &str) {
        let text = value::trim(text);
        match value::classify(text) {
            ValueType::Missing => {}
            ValueType::Integer => self.integer = true,
            ValueType::Float => self.float = true,
            ValueType::Infinite => {
                let (row, line) = (row as u64 + 1, block.rows[row].line);
                self.infinite
                    .get_or_insert_with(|| Box::new(NonFiniteValue { row, line, value: text.into() }));
            }
            ValueType::Boolean => self.boolean = true,
            ValueType::Date => self.date = true,
            ValueType::DateTime => self.date_time = true,
            ValueType::Text => self.text = true,
        }
    }

    /// Adds what was seen in the block that follows.
    fn add(&mut self, block: Self, before: BlockExtent) {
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

/// Reads a table as it comes in, and keeps its types and the extents of its blocks. What follows the header goes on to
/// a spool, block by block.
#[derive(Debug)]
pub(super) struct TypeInference {
    head: RecordReader,
    /// What was not read yet: it begins where a record does.
    pending: Vec<u8>,
    /// At how many pending bytes they are read.
    due: usize,
    seen: Vec<ObservedTypes>,
    blocks: Vec<BlockExtent>,
    total: BlockExtent,
    guess: SpeculativeChunks,
}

/// The chunks of the table, if its types are those of its first rows.
#[derive(Debug)]
enum SpeculativeChunks {
    /// Nothing was read yet.
    Open,
    Made(Box<Chunker>),
    /// The types are others, or nobody asks for the chunks.
    Dropped,
}

/// What is found in a block.
type BlockScan = (BlockExtent, Vec<ObservedTypes>, Option<RowSegment>);

/// What the first reading finds.
#[derive(Debug)]
pub(super) struct InferredTable {
    /// The reader at the end of the header.
    pub(super) header_reader: RecordReader,
    pub(super) columns: Vec<(String, ColumnType)>,
    /// The blocks in the spool, one after the other.
    pub(super) blocks: Vec<BlockExtent>,
    pub(super) total: BlockExtent,
    /// The chunks, if they are made already.
    pub(super) chunks: Option<Chunker>,
}

impl TypeInference {
    /// Finds types alone, or makes chunks at the same time, which are to be taken.
    pub(super) fn new(limits: Limits, with_chunks: bool) -> Self {
        let due = BATCH_BYTES.min(limits.max_record_bytes + 1);
        let head = RecordReader::new(limits);
        Self {
            head,
            pending: Vec::new(),
            due,
            seen: Vec::new(),
            blocks: Vec::new(),
            total: BlockExtent::default(),
            guess: if with_chunks { SpeculativeChunks::Open } else { SpeculativeChunks::Dropped },
        }
    }

    /// The next chunk, if the types found so far are those of the whole table.
    pub(super) fn chunk(&mut self) -> Option<RecordBatch> {
        match &mut self.guess {
            SpeculativeChunks::Made(chunks) => chunks.next_chunk(),
            SpeculativeChunks::Open | SpeculativeChunks::Dropped => None,
        }
    }

    /// The next bytes of the file.
    pub(super) fn push(
        &mut self,
        mut bytes: &[u8],
        spool: &mut (impl Write + Send),
    ) -> Result<(), TableError> {
        self.head.advance_header(&mut bytes)?;
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(self.due - self.pending.len()));
            self.pending.extend_from_slice(now);
            bytes = later;
            if self.pending.len() == self.due {
                self.read(spool)?;
                self.check_open()?;
            }
        }
        Ok(())
    }

    /// After the last byte.
    pub(super) fn finish(mut self, spool: &mut (impl Write + Send)) -> Result<InferredTable, TableError> {
        self.head.finish()?;
        if self.pending.last().is_some_and(|last| *last != b'\n') {
            self.pending.push(b'\n');
            self.read(spool)?;
            self.pending.pop();
        }
        self.read(spool)?;
        let mut last = self.head.resume_at(self.total.rows, self.total.lines);
        last.advance(&mut self.pending.as_slice())?;
        last.finish()?;

        let names = self.head.names();
        if names.is_empty() {
            return Err(TableError::EmptyFile);
        }
        if self.total.rows == 0 {
            return Err(TableError::HeaderOnly { columns: names.len() });
        }
        let types: Vec<_> = self.seen.iter().map(ObservedTypes::column_type).collect();
        let columns = names.iter().cloned().zip(types);
        let numbers = columns.clone().zip(self.seen).filter(|((_, column), _)| column.is_numeric());
        let infinite = numbers.filter_map(|((name, _), seen)| Some((name, seen.infinite?)));
        if let Some((name, first)) = infinite.min_by_key(|(_, infinite)| infinite.row) {
            let line = self.head.lines() + first.line;
            let place = Location { row: Some(first.row), line: Some(line), column: Some(name) };
            return Err(TableError::NotFinite { place, value: first.value.to_string() });
        }
        let columns: Vec<_> = columns.collect();
        let chunks = match self.guess {
            SpeculativeChunks::Made(chunks) if chunks.types() == columns => Some(*chunks),
            SpeculativeChunks::Made(_) | SpeculativeChunks::Open | SpeculativeChunks::Dropped => None,
        };
        Ok(InferredTable {
            header_reader: self.head,
            columns,
            blocks: self.blocks,
            total: self.total,
            chunks,
        })
    }

    /// Reads all records that have ended. An error is that of the first block that has one.
    fn read(&mut self, spool: &mut (impl Write + Send)) -> Result<(), TableError> {
        let ranges = boundaries::split_blocks(&self.pending, self.head.delimiter());
        let Some(end) = ranges.last().map(|last| last.end) else { return Ok(()) };
        let (first, mut parts) = (self.total, Vec::new());
        self.seen.resize_with(self.head.names().len(), ObservedTypes::default);
        let (written, read) =
            rayon::join(|| spool.write_all(&self.pending[..end]), || self.read_blocks(first, &ranges));
        for (range, read) in ranges.iter().zip(read) {
            // Only now is it known which rows these are.
            let (extent, seen, part) = read.or_else(|_| self.read_block(first, self.total, range))?;
            self.seen.iter_mut().zip(seen).for_each(|(all, block)| all.add(block, self.total));
            self.blocks.push(extent);
            self.total.add(extent);
            parts.push(part);
        }
        if let SpeculativeChunks::Open = self.guess {
            self.guess = SpeculativeChunks::Made(Box::new(Chunker::new(self.columns())));
            let again = self.read_blocks(first, &ranges).into_iter();
            parts = again.map(|read| read.ok().and_then(|(.., part)| part)).collect();
        }
        self.keep(parts);
        self.pending.drain(..end);
        Ok(written?)
    }

    /// Adds what was read to the chunks, if they may still be right.
    fn keep(&mut self, parts: Vec<Option<RowSegment>>) {
        let columns = self.columns();
        if let SpeculativeChunks::Made(chunks) = &mut self.guess
            && chunks.types() == columns
            && let Some(parts) = parts.into_iter().collect::<Option<Vec<_>>>()
        {
            parts.into_iter().for_each(|part| chunks.push(part));
        } else {
            self.guess = SpeculativeChunks::Dropped;
        }
    }

    fn columns(&self) -> Vec<(String, ColumnType)> {
        let types = self.seen.iter().map(ObservedTypes::column_type);
        self.head.names().iter().cloned().zip(types).collect()
    }

    /// Reads pending blocks; `first` is what was read before all of them.
    fn read_blocks(&self, first: BlockExtent, ranges: &[Range<usize>]) -> Vec<Result<BlockScan, TableError>> {
        ranges.par_iter().map(|range| self.read_block(first, BlockExtent::default(), range)).collect()
    }

    /// Reads a pending block; `before` is what lies between the header and it, as far as that is known.
    fn read_block(
        &self,
        first: BlockExtent,
        before: BlockExtent,
        range: &Range<usize>,
    ) -> Result<BlockScan, TableError> {
        let block = CsvBlock::split(&self.head, before, &self.pending[range.clone()])?;
        let (mut seen, mut run) = (self.seen.clone(), NumberParser::new());
        let columns = seen.iter_mut().enumerate();
        let SpeculativeChunks::Made(_) = self.guess else {
            columns.for_each(|(column, seen)| seen.look(&block, column, &mut run));
            return Ok((block.extent, seen, None));
        };
        let arrays: Vec<_> =
            columns.filter_map(|(column, seen)| seen.read(&block, column, &mut run)).collect();
        let start = self.head.consumed() + first.bytes + range.start as u64;
        let part = (arrays.len() == seen.len()).then(|| RowSegment::new(arrays, &block, start));
        Ok((block.extent, seen, part))
    }

    /// Bounds a record that does not end.
    fn check_open(&mut self) -> Result<(), TableError> {
        let (open, limits) = (self.pending.len(), self.head.limits());
        if open > limits.max_field_bytes.min(limits.max_record_bytes) {
            let mut records = self.head.resume_at(self.total.rows, self.total.lines);
            records.advance(&mut self.pending.as_slice())?;
        }
        self.due = match open <= limits.max_record_bytes {
            true => (open + BATCH_BYTES).min(limits.max_record_bytes + 1),
            false => open + BATCH_BYTES,
        };
        Ok(())
    }
}

/// Where the header's columns are, read without the rows.
pub(super) fn header(mut text: &[u8], limits: &Limits) -> Result<Vec<String>, TableError> {
    let mut records = RecordReader::new(limits.clone());
    records.advance_header(&mut text)?;
    records.finish()?;
    match records.names() {
        [] => Err(TableError::EmptyFile),
        names => Ok(names.to_vec()),
    }
}
