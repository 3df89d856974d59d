//! The predictions of a booster after each iteration, for early stopping on a validation set.

use std::sync::Arc;

use arrow_array::RecordBatch;
use dml_compute::{
    Model,
    model::{Predictor, boosting},
    table::RowDecoder,
};
use dml_net_protocol::problem::Problem;
use pyo3::{prelude::*, types::PyByteArray};

use crate::{pool, rows::Rows};

/// Encoded rows and their raw scores so far.
#[pyclass(module = "dml._native")]
pub(crate) struct Stages(boosting::Stages);

impl Stages {
    pub(crate) fn new(predictor: &Predictor<Box<Model>>, rows: &Rows) -> Result<Self, Problem> {
        Ok(Self(encode(predictor, rows)?))
    }
}

/// Encodes `rows` for a booster.
pub(crate) fn encode(predictor: &Predictor<Box<Model>>, rows: &Rows) -> Result<boosting::Stages, Problem> {
    if let Some(matrix) = rows.as_sparse() {
        return Ok(predictor.sparse_stages(matrix)?);
    }
    let decoder = RowDecoder::new(Arc::clone(predictor.signature()), rows.read_options(None)?);
    let mut chunks: Vec<RecordBatch> = Vec::new();
    rows.read(&decoder.reader().skipping_unused_columns(), &mut chunks)?;
    Ok(predictor.stages(&chunks)?)
}

/// Copies numbers to a buffer for NumPy.
pub(crate) fn to_array<'py>(py: Python<'py>, values: &[f64]) -> PyResult<Bound<'py, PyByteArray>> {
    PyByteArray::new_with(py, size_of_val(values), |bytes| {
        for (cell, value) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(values) {
            *cell = value.to_ne_bytes();
        }
        Ok(())
    })
}

#[pymethods]
impl Stages {
    /// Returns the predictions after one more iteration as `f64`s, or `None` after the last.
    fn advance<'py>(&mut self, py: Python<'py>, threads: usize) -> PyResult<Option<Bound<'py, PyByteArray>>> {
        pool::run(py, threads, |_| self.0.next())?.map(|scores| to_array(py, &scores)).transpose()
    }

    /// Returns the raw scores of the whole model as `f64`s.
    fn raw_scores<'py>(&self, py: Python<'py>, threads: usize) -> PyResult<Bound<'py, PyByteArray>> {
        to_array(py, &pool::run(py, threads, |_| self.0.raw_scores())?)
    }
}
