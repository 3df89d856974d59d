//! Reading of a dataset from Arrow arrays in memory.

use std::collections::VecDeque;

use arrow_array::RecordBatch;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{FieldRef, Schema, SchemaRef};
use dml_core::ColumnType;
use rayon::prelude::*;

use super::{Chunks, Slicer, Stream, bad_arrow, plain_array, plain_type};
use crate::{
    Note, Statistics, TableError,
    columnar::{Rechunker, TypedTable, columns_per_task},
    condense,
    csv::chunks::batch,
    names::{is_index_level, unique_names},
    reader::{ChunkSink, ReadContext, TableReader, TableSummary, output},
    schema_of,
};

impl TableReader {
    /// Like [`Self::read`], for a table of `rows` rows in memory. The chunks are those of an upload.
    #[doc(hidden)]
    pub fn read_dataset_in_memory(
        &self,
        schema: &Schema,
        rows: usize,
        slice: Slicer<'_>,
        sink: &mut dyn ChunkSink,
    ) -> Result<TableSummary, TableError> {
        let context = ReadContext::new(self);
        if let Some(mut table) = PlainDataset::open(&context, schema, rows, slice) {
            let summary = output::read_typed(&context, &mut table, sink);
            if table.is_plain {
                let summary = summary.map_err(TableError::unwrap_io)?;
                let notes = condense([self.options.notes(), context.notes.take(), summary.notes].concat());
                return Ok(TableSummary { notes, ..summary });
            }
            sink.restart();
        }
        let writer = StreamWriter::try_new(VecDeque::new(), schema).map_err(bad_arrow)?;
        self.read(Stream { writer, chunks: Some(Chunks::new(rows, schema.fields().len(), slice)) }, sink)
    }
}

/// A table with a plain schema. It ends early, and clears `is_plain`, at a batch whose values are not plain.
struct PlainDataset<'a> {
    batches: Chunks<'a>,
    names: Vec<String>,
    types: Vec<(String, ColumnType)>,
    schema: SchemaRef,
    rechunker: Rechunker,
    statistics: Statistics,
    is_plain: bool,
}

impl<'a> PlainDataset<'a> {
    fn open(context: &ReadContext, schema: &Schema, rows: usize, slice: Slicer<'a>) -> Option<Self> {
        let typed = |field: &FieldRef| {
            let is_plain = field.metadata().is_empty() && !is_index_level(field.name());
            Some((field.name().clone(), plain_type(field.data_type()).filter(|_| is_plain)?))
        };
        let types: Vec<_> = schema.fields().iter().map(typed).collect::<Option<_>>()?;
        let names = Vec::from_iter(types.iter().map(|(name, _)| name.clone()));
        let is_plain = !names.is_empty()
            && schema.metadata().is_empty()
            && !context.reader.is_for_prediction()
            && !context.reader.reports_losses
            && unique_names(&names, context.limits, &mut Vec::new()).ok()? == names;
        is_plain.then(|| Self {
            batches: Chunks::new(rows, types.len(), slice),
            schema: schema_of(&types),
            rechunker: Rechunker::new(types.clone()),
            statistics: Statistics::new(&types),
            is_plain,
            names,
            types,
        })
    }

    fn push(&mut self, rows: &RecordBatch) -> Option<()> {
        let columns = rows.columns().par_iter().with_min_len(columns_per_task(rows.num_rows()));
        let arrays = columns.map(plain_array).collect::<Option<Vec<_>>>()?;
        self.rechunker.push(batch(&self.schema, arrays, rows.num_rows())).ok()
    }
}

impl Iterator for PlainDataset<'_> {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.is_plain {
            let chunk = match self.rechunker.next_chunk() {
                Some(chunk) => chunk,
                None => match self.batches.next() {
                    Some(rows) => {
                        self.is_plain = rows.ok().and_then(|rows| self.push(&rows)).is_some();
                        continue;
                    }
                    None => self.rechunker.last_chunk()?,
                },
            };
            self.statistics.update(&chunk);
            return Some(Ok(chunk));
        }
        None
    }
}

impl TypedTable for PlainDataset<'_> {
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
