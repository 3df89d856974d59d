//! Turns a table with sparse features into one that can be validated. See [`PackedChunk`].

use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arrow_array::{ArrayRef, Float64Array, RecordBatch};
use arrow_schema::{DataType, Field, Schema};
use dml_compute_learners::SparseMatrix;

use super::{LocalTable, PlanError};
use crate::{
    engine::PackedChunk,
    table::{ChunkSink, ReadOptions, TableReader, concat, decode_shared},
};

impl LocalTable {
    /// Returns the table that reading the [sparse features](Self::with_sparse_features) as dense columns would give, with
    /// the same ID. Only the chunks that are being read are dense at any time.
    pub fn packed(&self, target: &str, cancelled: &AtomicBool) -> Result<Self, PlanError> {
        let Some(features) = &self.sparse else {
            return Err(PlanError::internal("only a table with sparse features can be packed"));
        };
        let mut batches = Vec::new();
        for (_, bytes) in &self.chunks {
            batches.push(decode_shared(bytes.clone())?);
        }
        let others = concat(&batches);
        let mut fields =
            Vec::from_iter(features.names.iter().map(|name| Field::new(name, DataType::Float64, true)));
        for field in others.schema_ref().fields().iter() {
            fields.push(Field::new(field.name(), field.data_type().clone(), true));
        }
        let schema = Arc::new(Schema::new(fields));
        let slice = |rows: Range<usize>| {
            let mut columns = dense_columns(&features.matrix, rows.clone());
            columns.extend_from_slice(others.slice(rows.start, rows.len()).columns());
            RecordBatch::try_new(Arc::clone(&schema), columns)
        };

        let mut options = ReadOptions::default();
        options.set("target", target)?;
        let mut sink = PackingSink { chunks: Vec::new(), cancelled };
        let reader = TableReader::new(options);
        let summary = reader.read_dataset_in_memory(&schema, others.num_rows(), &slice, &mut sink)?;
        Ok(Self { chunks: Vec::new(), packed: sink.chunks, summary, sparse: None })
    }
}

fn dense_columns(matrix: &SparseMatrix, rows: Range<usize>) -> Vec<ArrayRef> {
    let mut columns = vec![vec![0.0_f64; rows.len()]; matrix.width()];
    for (at, row) in rows.enumerate() {
        for (column, value) in matrix.entries(row) {
            columns[column][at] = value;
        }
    }
    columns.into_iter().map(|column| Arc::new(Float64Array::from(column)) as ArrayRef).collect()
}

/// Packs a table's chunks, and stops the reader once a flag is set.
struct PackingSink<'a> {
    chunks: Vec<Arc<PackedChunk>>,
    cancelled: &'a AtomicBool,
}

impl ChunkSink for PackingSink<'_> {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        self.chunks.push(Arc::new(PackedChunk::new(&chunk)));
        if self.cancelled.load(Ordering::Relaxed) { Err(io::Error::other("cancelled")) } else { Ok(()) }
    }

    fn restart(&mut self) {
        self.chunks.clear();
    }
}
