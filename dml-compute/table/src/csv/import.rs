//! CSV import into typed chunks.
//!
//! The first pass infers column types as bytes arrive, and builds chunks speculatively with the types of the
//! first rows. It also spools the bytes to a temporary file. If the types change, a second pass rebuilds the
//! chunks from that file. Both passes parse blocks of complete records in parallel. Memory use is bounded by
//! a few blocks and the current chunk, regardless of file size.

use std::{
    collections::VecDeque,
    fs::File,
    io::{Read, Seek, SeekFrom},
    sync::mpsc,
    thread,
};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use dml_core::{Column, ColumnType};
use rayon::prelude::*;

use super::{
    block::{BlockExtent, CsvBlock, FastPaths},
    chunks::{Chunker, RowSegment, batch, concat},
    infer::{self, BATCH_BYTES, InferenceRules, InferredTable, PlannedColumn, TypeInference},
    number::NumberParser,
    records::{CsvRecord, RecordReader},
    remote::parse_locally,
};
use crate::{
    Limits,
    error::{Location, TableError},
    notes::Note,
    schema_of,
    values::{column::ColumnBuilder, statistics::Statistics},
};

/// Number of bytes to read from a file at a time.
const READ_BYTES: usize = 1 << 20;

/// An incremental importer for UTF-8 CSV whose first line is the header. It must not be used after it has
/// returned an error. [`TableReader`](crate::TableReader) reads all other layouts and formats too.
#[derive(Debug)]
pub struct Importer {
    inference: TypeInference,
    spool: File,
}

impl Importer {
    /// Creates an importer. `spool` must be an empty file that is open for reading and writing, such as one
    /// from `tempfile::tempfile()`. The caller is responsible for removing it.
    pub fn new(spool: File, limits: Limits) -> Self {
        Self { inference: TypeInference::new(RecordReader::new(limits), InferenceRules::default()), spool }
    }

    /// Feeds the next bytes of the file, which may be split anywhere, and returns the chunks that they
    /// complete.
    ///
    /// These chunks are provisional, because later rows may change a column's type.
    /// [`CsvTable::reusable_chunks`] reports whether they are valid.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<RecordBatch>, TableError> {
        self.inference.push(bytes, &mut self.spool, &mut parse_locally)?;
        Ok(std::iter::from_fn(|| self.inference.chunk()).collect())
    }

    /// Ends the input and returns the table with its final types. The table yields the remaining chunks, or
    /// all chunks if the provisional ones are invalid.
    pub fn finish(mut self) -> Result<CsvTable, TableError> {
        let found = self.inference.finish(&mut self.spool)?;
        self.spool.rewind()?;
        Ok(CsvTable::new(self.spool, found))
    }
}

/// A CSV table with known types. Iterating yields its chunks in order and accumulates its statistics.
///
/// Chunk boundaries depend only on the file: a chunk ends once it has [`CHUNK_CELLS`](crate::CHUNK_CELLS)
/// values or covers [`CHUNK_BYTES`](crate::CHUNK_BYTES) bytes of input.
#[derive(Debug)]
pub struct CsvTable<R = File> {
    source: R,
    header: RecordReader,
    plan: Vec<PlannedColumn>,
    notes: Vec<Note>,
    /// The blocks that have not been read yet.
    blocks: VecDeque<BlockExtent>,
    /// The extent read from the source so far, excluding the header.
    read: BlockExtent,
    chunks: Chunker,
    reusable_chunks: usize,
    rows: u64,
}

impl<R: Read> CsvTable<R> {
    /// Creates a table from the first pass and the bytes after the header.
    pub(crate) fn new(source: R, found: InferredTable) -> Self {
        let InferredTable { header_reader: header, plan, notes, blocks, total, chunks, .. } = found;
        let blocks = if chunks.is_some() { VecDeque::new() } else { blocks.into() };
        let chunks = chunks.unwrap_or_else(|| Chunker::new(infer::types(&plan)));
        let reusable_chunks = chunks.count();
        Self {
            source,
            header,
            plan,
            notes,
            blocks,
            read: BlockExtent::default(),
            chunks,
            reusable_chunks,
            rows: total.rows,
        }
    }

    /// Returns the number of valid chunks among those that [`Importer::push`] returned. This is either all of
    /// them, and iteration continues after them, or zero if a column's type changed, and iteration starts
    /// from the first row.
    pub fn reusable_chunks(&self) -> usize {
        self.reusable_chunks
    }

    /// Returns the number of rows in the whole table.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the names and types of the columns.
    pub fn types(&self) -> &[(String, ColumnType)] {
        self.chunks.types()
    }

    /// Returns the columns with statistics over the chunks yielded so far. After the last chunk, they cover
    /// the whole table.
    pub fn columns(&self) -> Vec<Column> {
        self.chunks.columns()
    }

    /// Returns what was inferred about the values, such as a decimal comma or an infinity read as missing.
    pub fn notes(&self) -> Vec<Note> {
        self.notes.clone()
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        self.chunks.statistics()
    }

    fn read_chunk(&mut self) -> Result<Option<RecordBatch>, TableError> {
        loop {
            if let Some(chunk) = self.chunks.next_chunk() {
                return Ok(Some(chunk));
            }
            if !self.read_blocks()? {
                return Ok(self.chunks.last_chunk());
            }
        }
    }

    /// Parses the next few blocks. Returns false if there are none left.
    fn read_blocks(&mut self) -> Result<bool, TableError> {
        let mut bytes = 0;
        let mut blocks = Vec::new();
        while let Some(block) = self.blocks.front()
            && (blocks.is_empty() || bytes + block.bytes <= BATCH_BYTES as u64)
        {
            blocks.push((self.read, bytes as usize, *block));
            bytes += block.bytes;
            self.read.add(*block);
            self.blocks.pop_front();
        }
        let mut text = vec![0; bytes as usize];
        self.source.read_exact(&mut text)?;
        let header = &self.header;
        let plan = &self.plan;
        let segment = |(before, at, block): (BlockExtent, usize, BlockExtent)| {
            read_segment(header, plan, before, &text[at..at + block.bytes as usize])
        };
        let read: Vec<_> = blocks.par_iter().map(|block| segment(*block)).collect();
        for segment in read {
            self.chunks.push(segment?);
        }
        Ok(!blocks.is_empty())
    }
}

/// Parses a block with known formats. Conversion can fail only in a column whose type was not inferred.
fn read_segment(
    header: &RecordReader,
    plan: &[PlannedColumn],
    before: BlockExtent,
    bytes: &[u8],
) -> Result<RowSegment, TableError> {
    let block = CsvBlock::split(header, before, bytes)?;
    let mut parser = NumberParser::new();
    let arrays = plan.iter().map(|PlannedColumn { source, name, format }| {
        block.column(*source, format, FastPaths::of(format), &mut parser, |_, _| (), |_, _| ()).map_err(
            |(row, error)| {
                let line = Some(header.lines() + before.lines + block.rows[row].line);
                let place = Location { line, ..location(before.rows as usize + row, name) };
                error.error(place, block.value(row, *source).0.into(), format.r#type)
            },
        )
    });
    Ok(RowSegment::new(arrays.collect::<Result<_, _>>()?, &block, header.consumed() + before.bytes))
}

impl<R: Read> Iterator for CsvTable<R> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let chunk = self.read_chunk();
        if chunk.is_err() {
            self.blocks.clear();
            self.chunks.clear();
        }
        chunk.transpose()
    }
}

/// A builder that converts records to a chunk, row by row.
struct ChunkBuilder {
    schema: SchemaRef,
    /// The index of the file column that each output column is read from.
    source_columns: Vec<usize>,
    types: Vec<ColumnType>,
    builders: Vec<ColumnBuilder>,
    rows: usize,
}

impl std::fmt::Debug for ChunkBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkBuilder")
            .field("types", &self.types)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl ChunkBuilder {
    fn new(columns: &[(String, ColumnType)], source_columns: Vec<usize>) -> Self {
        let types: Vec<_> = columns.iter().map(|(_, column)| *column).collect();
        let builders = types.iter().map(|column| ColumnBuilder::new(*column)).collect();
        Self { schema: schema_of(columns), source_columns, types, builders, rows: 0 }
    }

    fn push(&mut self, records: &RecordReader, record: &CsvRecord) -> Result<(), TableError> {
        for ((builder, source), wanted) in self.builders.iter_mut().zip(&self.source_columns).zip(&self.types)
        {
            let (field, quoted) = record.field(*source);
            builder
                .push_field(field, quoted)
                .map_err(|error| error.error(records.location(*source), field.to_owned(), *wanted))?;
        }
        self.rows += 1;
        Ok(())
    }

    fn finish(&mut self) -> RecordBatch {
        let arrays = self.builders.iter_mut().map(ColumnBuilder::finish).collect();
        batch(&self.schema, arrays, std::mem::take(&mut self.rows))
    }
}

/// Reads a whole CSV file of the kind that [`Importer`] accepts into memory, and returns its chunks and its columns
/// with their statistics.
///
/// Reading overlaps with parsing. The file is read a second time if later rows change a column's type.
pub fn read_table(
    mut csv: impl Read + Seek + Send,
    limits: Limits,
) -> Result<(Vec<RecordBatch>, Vec<Column>), TableError> {
    let start = csv.stream_position()?;
    let mut inference = TypeInference::new(RecordReader::new(limits), InferenceRules::default());
    let mut chunks = Vec::new();
    thread::scope(|scope| {
        let (sender, buffers) = mpsc::sync_channel(1);
        let csv = &mut csv;
        scope.spawn(move || {
            loop {
                let mut buffer = Vec::with_capacity(READ_BYTES);
                let count = csv.by_ref().take(READ_BYTES as u64).read_to_end(&mut buffer);
                let is_last = !count.as_ref().is_ok_and(|count| *count > 0);
                // The receiver hangs up after an error.
                if sender.send(count.map(|_| buffer)).is_err() || is_last {
                    return;
                }
            }
        });
        buffers.into_iter().try_for_each(|buffer| {
            inference.push(&buffer?, &mut std::io::sink(), &mut parse_locally)?;
            chunks.extend(std::iter::from_fn(|| inference.chunk()));
            Ok::<_, TableError>(())
        })
    })?;
    let found = inference.finish(&mut std::io::sink())?;
    csv.seek(SeekFrom::Start(start + found.header_reader.consumed()))?;
    // The last line may lack a line feed.
    let mut table = CsvTable::new(csv.chain(&b"\n"[..]), found);
    chunks.truncate(table.reusable_chunks());
    table.by_ref().try_for_each(|chunk| chunk.map(|chunk| chunks.push(chunk)))?;
    Ok((chunks, table.columns()))
}

/// Reads a small CSV file into one batch, inferring types as [`Importer`] does.
pub fn read_rows(text: &[u8], limits: &Limits) -> Result<RecordBatch, TableError> {
    let (chunks, _) = read_table(std::io::Cursor::new(text), limits.clone())?;
    Ok(concat(&chunks))
}

/// Reads a small CSV file into one batch with the given columns and types.
///
/// The file may have the columns in any order, may have additional columns, and may have no rows. Text
/// columns are kept as written, even if all their values look like numbers.
pub fn read_rows_as(
    mut text: &[u8],
    limits: &Limits,
    columns: &[(String, ColumnType)],
) -> Result<RecordBatch, TableError> {
    let found = infer::header(text, limits)?;
    let wanted: Vec<_> =
        columns.iter().map(|(name, _)| found.iter().position(|other| other == name)).collect();
    let missing = columns.iter().zip(&wanted).filter(|(_, source)| source.is_none());
    let missing: Vec<_> = missing.map(|((name, _), _)| name.clone()).collect();
    if !missing.is_empty() {
        return Err(TableError::MissingColumns { missing, found });
    }
    let mut records = RecordReader::new(limits.clone());
    let mut chunk = ChunkBuilder::new(columns, wanted.into_iter().flatten().collect());
    while let Some(found) = records.advance(&mut text)? {
        chunk.push(&records, &records.record(found))?;
    }
    if let Some(found) = records.finish()? {
        chunk.push(&records, &records.record(found))?;
    }
    Ok(chunk.finish())
}

/// Returns the error location for a zero-based row of a batch.
pub(crate) fn location(row: usize, column: &str) -> Location {
    Location { row: Some(row as u64 + 1), line: None, column: Some(column.to_owned()) }
}
