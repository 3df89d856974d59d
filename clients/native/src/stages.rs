//! The predictions of a booster after each iteration, for early stopping on a validation set.

use std::{io, sync::Arc};

use arrow_array::RecordBatch;
use dml_compute::{
    Model,
    model::{Predictor, boosting},
    table::{ChunkSink, RowDecoder},
};
use dml_net_protocol::problem::Problem;
use pyo3::{prelude::*, types::PyByteArray};

use crate::{pool, rows::Rows};

struct Chunks(Vec<RecordBatch>);

impl ChunkSink for Chunks {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        self.0.push(chunk);
        Ok(())
    }

    fn restart(&mut self) {
        self.0.clear();
    }
}

/// Encoded rows and their raw scores so far.
#[pyclass(module = "dml._native")]
pub(crate) struct Stages(boosting::Stages);

impl Stages {
    pub(crate) fn new(predictor: &Predictor<Box<Model>>, rows: &Rows) -> Result<Self, Problem> {
        let decoder = RowDecoder::new(Arc::clone(predictor.signature()), rows.read_options(None)?);
        let mut chunks = Chunks(Vec::new());
        rows.read(&decoder.reader().skipping_unused_columns(), &mut chunks)?;
        Ok(Self(predictor.stages(&chunks.0)?))
    }
}

#[pymethods]
impl Stages {
    /// Returns the predictions after one more iteration as `f64`s, or `None` after the last.
    fn advance<'py>(&mut self, py: Python<'py>, threads: usize) -> PyResult<Option<Bound<'py, PyByteArray>>> {
        let Some(scores) = pool::run(py, threads, |_| self.0.next())? else { return Ok(None) };
        let bytes: Vec<u8> = scores.into_iter().flat_map(f64::to_ne_bytes).collect();
        Ok(Some(PyByteArray::new(py, &bytes)))
    }
}
