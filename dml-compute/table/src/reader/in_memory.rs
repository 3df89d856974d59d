//! Reading of rows for prediction from Arrow arrays in memory.
//!
//! The result is that of reading the same rows from an Arrow stream. *Plain* tables, whose conversion can cause no note
//! and no error, go straight to the last stage. All others are encoded as a stream.

mod dataset;

use std::{
    collections::VecDeque,
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

use arrow_array::{
    Array, ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray,
    cast::AsArray,
    types::{Float32Type, Float64Type},
};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, DataType, Schema, SchemaRef};
use dml_core::ColumnType;
use rayon::prelude::*;

use super::{ChunkSink, ReadContext, TableReader, output};
use crate::{
    CHUNK_CELLS, Note, Statistics, TableError,
    columnar::{TypedTable, columns_per_task, integers},
    condense,
    csv::chunks::batch,
    names::unique_names,
    schema_of,
};

/// Maximum length of a plain string. It keeps a row within the default limits, and a chunk below 2 GiB.
const MAX_PLAIN_BYTES: usize = 1 << 10;

/// Returns a range of a table's rows.
type Slicer<'a> = &'a dyn Fn(Range<usize>) -> Result<RecordBatch, ArrowError>;

impl TableReader {
    /// Like [`Self::read`], for a table of `rows` rows in memory. Returns the notes.
    #[doc(hidden)]
    pub fn read_in_memory(
        &self,
        schema: &Schema,
        rows: usize,
        slice: Slicer<'_>,
        sink: &mut dyn ChunkSink,
    ) -> Result<Vec<Note>, TableError> {
        let context = ReadContext::new(self);
        if let Some(decoder) = &self.decoder
            && let Some(mut table) = PlainTable::open(&context, schema, rows, slice)
        {
            let summary = output::decode_typed(&context, decoder, &mut table, sink);
            if table.is_plain {
                let notes = summary.map_err(TableError::unwrap_io)?.notes;
                return Ok(condense([self.options.notes(), context.notes.take(), notes].concat()));
            }
            sink.restart();
        }
        let writer = StreamWriter::try_new(VecDeque::new(), schema).map_err(bad_arrow)?;
        let chunks = Chunks::new(rows, schema.fields().len(), slice);
        Ok(self.read(Stream { writer, chunks: Some(chunks) }, sink)?.notes)
    }
}

fn bad_arrow(error: ArrowError) -> TableError {
    TableError::BadArrow { why: error.to_string() }
}

/// A table's rows, in batches of a chunk's size.
struct Chunks<'a> {
    remaining: Range<usize>,
    chunk_rows: usize,
    slice: Slicer<'a>,
}

impl<'a> Chunks<'a> {
    fn new(rows: usize, columns: usize, slice: Slicer<'a>) -> Self {
        Self { remaining: 0..rows, chunk_rows: CHUNK_CELLS.div_ceil(columns.max(1)), slice }
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rows = self.remaining.start..self.remaining.end.min(self.remaining.start + self.chunk_rows);
        self.remaining.start = rows.end;
        (!rows.is_empty()).then(|| (self.slice)(rows))
    }
}

/// An Arrow stream that is encoded as it is read.
struct Stream<'a> {
    writer: StreamWriter<VecDeque<u8>>,
    /// `None` after the end has been written.
    chunks: Option<Chunks<'a>>,
}

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.writer.get_ref().is_empty()
            && let Some(chunks) = &mut self.chunks
        {
            let written = match chunks.next() {
                Some(chunk) => chunk.and_then(|chunk| self.writer.write(&chunk)),
                None => {
                    self.chunks = None;
                    self.writer.finish()
                }
            };
            written.map_err(|error| bad_arrow(error).into_io())?;
        }
        self.writer.get_mut().read(buffer)
    }
}

/// A table with a plain schema. It ends early, and clears `is_plain`, at a chunk whose values are not plain.
struct PlainTable<'a> {
    chunks: Chunks<'a>,
    names: Vec<String>,
    /// The positions of the columns that are read.
    positions: Vec<usize>,
    types: Vec<(String, ColumnType)>,
    schema: SchemaRef,
    /// Empty, because the decoding stage keeps its own.
    statistics: Statistics,
    is_plain: bool,
}

impl<'a> PlainTable<'a> {
    fn open(context: &ReadContext, schema: &Schema, rows: usize, slice: Slicer<'a>) -> Option<Self> {
        let fields = schema.fields();
        let is_flat =
            fields.iter().all(|field| field.metadata().is_empty() && !field.data_type().is_nested());
        if !is_flat || !schema.metadata().is_empty() || !context.reader.only_expected {
            return None;
        }
        let names: Vec<String> = fields.iter().map(|field| field.name().clone()).collect();
        let mut positions: Vec<usize> = (0..names.len()).collect();
        // Matching the names takes longer than predicting one row.
        let are_features = context.reader.features().map(|column| &column.name).eq(&names);
        if !are_features || !context.options.keep.is_empty() {
            if unique_names(&names, context.limits, &mut Vec::new()).ok()? != names {
                return None;
            }
            context.check_required(&names, false).ok()?;
            let selection = context.selection();
            positions.retain(|at| !selection.excludes(&names[*at]));
        }
        let typed = |at: &usize| Some((names[*at].clone(), plain_type(fields[*at].data_type())?));
        let types =
            positions.iter().map(typed).collect::<Option<Vec<_>>>().filter(|types| !types.is_empty())?;
        Some(Self {
            chunks: Chunks::new(rows, types.len(), slice),
            schema: schema_of(&types),
            statistics: Statistics::new(&[]),
            is_plain: true,
            names,
            positions,
            types,
        })
    }

    fn convert(&self, chunk: &RecordBatch) -> Option<RecordBatch> {
        let positions = self.positions.par_iter().with_min_len(columns_per_task(chunk.num_rows()));
        let arrays = positions.map(|at| plain_array(chunk.column(*at))).collect::<Option<Vec<_>>>()?;
        Some(batch(&self.schema, arrays, chunk.num_rows()))
    }
}

impl Iterator for PlainTable<'_> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let chunk = self.chunks.next()?.ok().and_then(|chunk| self.convert(&chunk));
        self.is_plain &= chunk.is_some();
        chunk.map(Ok)
    }
}

impl TypedTable for PlainTable<'_> {
    fn types(&self) -> &[(String, ColumnType)] {
        &self.types
    }

    fn source_names(&self) -> &[String] {
        &self.names
    }

    fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    fn notes(&self) -> Vec<Note> {
        Vec::new()
    }
}

fn plain_type(found: &DataType) -> Option<ColumnType> {
    let is_text = |found: &DataType| matches!(found, DataType::Utf8 | DataType::LargeUtf8);
    if matches!(found, DataType::Float32 | DataType::Float64) {
        Some(ColumnType::Float)
    } else if found.is_integer() && *found != DataType::UInt64 {
        Some(ColumnType::Integer)
    } else if is_text(found) || matches!(found, DataType::Dictionary(_, values) if is_text(values)) {
        Some(ColumnType::Text)
    } else {
        (*found == DataType::Boolean).then_some(ColumnType::Boolean)
    }
}

/// Converts an array to its [`plain_type`]. Returns `None` if it has an infinite number or a long string.
fn plain_array(array: &ArrayRef) -> Option<ArrayRef> {
    if let Some(floats) = array.as_primitive_opt::<Float64Type>() {
        plain_floats(floats.clone())
    } else if let Some(floats) = array.as_primitive_opt::<Float32Type>() {
        plain_floats(floats.unary(f64::from))
    } else if let Some(strings) = array.as_string_opt::<i32>() {
        plain_strings(strings.iter())
    } else if let Some(strings) = array.as_string_opt::<i64>() {
        plain_strings(strings.iter())
    } else if let Some(dictionary) = array.as_any_dictionary_opt() {
        let values = plain_array(dictionary.values()).filter(|values| !values.is_empty())?;
        arrow_select::take::take(&*values, dictionary.keys(), None).ok()
    } else if array.data_type().is_integer() {
        Some(Arc::new(Int64Array::new(integers(array), array.nulls().cloned())))
    } else {
        Some(Arc::clone(array))
    }
}

fn plain_floats(floats: Float64Array) -> Option<ArrayRef> {
    let values = floats.values();
    // Do not short-circuit: a full vectorized scan is faster than an early exit.
    if values.iter().fold(true, |finite, value| finite & value.is_finite()) {
        return Some(Arc::new(floats));
    }
    if values.iter().fold(false, |infinite, value| infinite | value.is_infinite()) {
        return None;
    }
    let numbers = NullBuffer::new(BooleanBuffer::collect_bool(values.len(), |row| !values[row].is_nan()));
    Some(Arc::new(Float64Array::new(values.clone(), NullBuffer::union(floats.nulls(), Some(&numbers)))))
}

fn plain_strings<'a>(strings: impl Iterator<Item = Option<&'a str>>) -> Option<ArrayRef> {
    let plain = strings.map(|text| match text {
        Some(text) if text.len() > MAX_PLAIN_BYTES => None,
        Some("") | None => Some(None),
        Some(_) => Some(text),
    });
    Some(Arc::new(plain.collect::<Option<StringArray>>()?))
}
