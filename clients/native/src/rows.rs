//! The forms in which Python passes rows.

use std::{io, ops::Range, sync::Arc};

use arrow_array::{
    Array, ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, RecordBatchReader, StringArray,
    cast::AsArray,
    ffi_stream::ArrowArrayStreamReader,
    types::{Float32Type, Float64Type},
};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef};
use arrow_select::concat::concat_batches;
use dml_compute::{
    plan::internal::SparseMatrix,
    table::{ChunkSink, Note, ReadOptions, TableError, TableReader, TableSummary},
};
use pyo3::{
    exceptions::PyValueError,
    prelude::*,
    types::{PyBool, PyCapsule, PyFloat, PyInt, PyString},
};
use rayon::prelude::*;

/// The size of the part of a matrix that is transposed at a time. It fits in the L1 cache.
const TILE_ROWS: usize = 128;
const TILE_COLUMNS: usize = 16;

/// Rows that can be read without the GIL.
#[pyclass(frozen, module = "dml._native")]
pub(crate) struct Rows(Source);

enum Source {
    /// A table file, with its reading options.
    File(Vec<u8>, Vec<(String, String)>),
    Memory(Arrays),
    /// The features of a booster in order. No reader takes them.
    Sparse(Arc<SparseMatrix>),
}

#[derive(Clone)]
enum Arrays {
    Batches(SchemaRef, Vec<RecordBatch>),
    /// Floats in row-major order.
    Matrix(SchemaRef, ArrayRef),
    /// The columns of two tables with equally many rows.
    Joined(SchemaRef, Box<[Arrays; 2]>),
}

impl Arrays {
    fn schema(&self) -> &SchemaRef {
        let (Self::Batches(schema, _) | Self::Matrix(schema, _) | Self::Joined(schema, _)) = self;
        schema
    }

    fn count(&self) -> usize {
        match self {
            Self::Batches(_, batches) => batches.iter().map(RecordBatch::num_rows).sum(),
            Self::Matrix(schema, values) => values.len() / schema.fields().len(),
            Self::Joined(_, parts) => parts[0].count(),
        }
    }

    fn slice(&self, rows: Range<usize>) -> Result<RecordBatch, ArrowError> {
        match self {
            Self::Batches(schema, batches) => slice_batches(schema, batches, rows),
            Self::Matrix(schema, values) => slice_matrix(schema, values, rows),
            Self::Joined(schema, parts) => {
                let left = parts[0].slice(rows.clone())?;
                let right = parts[1].slice(rows)?;
                RecordBatch::try_new(Arc::clone(schema), [left.columns(), right.columns()].concat())
            }
        }
    }
}

#[pymethods]
impl Rows {
    /// Takes the content of a table file.
    #[staticmethod]
    fn file(content: &[u8], options: Vec<(String, String)>) -> Self {
        Self(Source::File(content.to_vec(), options))
    }

    /// Borrows the memory of an Arrow table.
    #[staticmethod]
    fn arrow(table: &Bound<'_, PyAny>) -> PyResult<Self> {
        let (schema, batches) = import_stream(table)?;
        Ok(Self(Source::Memory(Arrays::Batches(schema, batches))))
    }

    /// Borrows a matrix of floats, which is flattened into the only column of an Arrow batch.
    #[staticmethod]
    fn matrix(names: Vec<String>, flat: &Bound<'_, PyAny>, is_row_major: bool) -> PyResult<Self> {
        let (_, batches) = import_stream(flat)?;
        let values = batches.first().and_then(|batch| batch.columns().first());
        let values =
            values.filter(|values| matches!(values.data_type(), DataType::Float32 | DataType::Float64));
        let Some(values) = values.filter(|_| !names.is_empty()) else {
            return Err(PyValueError::new_err("expected a matrix of floats with at least one column"));
        };
        if is_row_major {
            let fields: Vec<_> =
                names.into_iter().map(|name| Field::new(name, DataType::Float64, true)).collect();
            return Ok(Self(Source::Memory(Arrays::Matrix(
                Arc::new(Schema::new(fields)),
                Arc::clone(values),
            ))));
        }
        let rows = values.len() / names.len();
        let columns = (0..names.len()).map(|at| values.slice(at * rows, rows)).collect();
        Self::from_columns(names, columns)
    }

    /// Copies the arrays of a CSR matrix: two of `u32`s and one of `f64`s.
    #[staticmethod]
    fn sparse(width: usize, starts: &[u8], columns: &[u8], values: &[u8]) -> PyResult<Self> {
        let indices = |bytes: &[u8]| bytes.as_chunks().0.iter().copied().map(u32::from_ne_bytes).collect();
        let values = values.as_chunks().0.iter().copied().map(f64::from_ne_bytes).collect();
        let matrix = SparseMatrix::new(width, indices(starts), indices(columns), values);
        let matrix = matrix.map_err(|error| PyValueError::new_err(error.to_string()))?;
        Ok(Self(Source::Sparse(Arc::new(matrix))))
    }

    /// Takes one row. Returns `None` unless every value is a built-in number, boolean or string, or `None`.
    #[staticmethod]
    fn single(names: Vec<String>, values: Vec<Bound<'_, PyAny>>) -> PyResult<Option<Self>> {
        let columns: Option<Vec<ArrayRef>> = values.iter().map(cell).collect();
        columns.map(|columns| Self::from_columns(names, columns)).transpose()
    }

    /// Returns these rows with the columns of `other` appended.
    fn beside(&self, other: &Bound<'_, Self>) -> PyResult<Self> {
        match (&self.0, &other.get().0) {
            (Source::Memory(left), Source::Memory(right)) if left.count() == right.count() => {
                let fields = left.schema().fields().iter().chain(right.schema().fields().iter());
                let schema = Arc::new(Schema::new(fields.cloned().collect::<Vec<_>>()));
                Ok(Self(Source::Memory(Arrays::Joined(schema, Box::new([left.clone(), right.clone()])))))
            }
            _ => Err(PyValueError::new_err("expected two tables in memory with equally many rows")),
        }
    }
}

impl Rows {
    fn from_columns(names: Vec<String>, columns: Vec<ArrayRef>) -> PyResult<Self> {
        let batch = RecordBatch::try_from_iter(names.into_iter().zip(columns)).map_err(invalid)?;
        Ok(Self(Source::Memory(Arrays::Batches(batch.schema(), vec![batch]))))
    }

    /// Returns the number of rows, if it is known without reading them.
    pub(crate) fn count(&self) -> Option<usize> {
        match &self.0 {
            Source::File(..) => None,
            Source::Memory(arrays) => Some(arrays.count()),
            Source::Sparse(matrix) => Some(matrix.rows()),
        }
    }

    pub(crate) fn as_sparse(&self) -> Option<&Arc<SparseMatrix>> {
        if let Source::Sparse(matrix) = &self.0 { Some(matrix) } else { None }
    }

    /// Returns the reading options, with a further column that the rows must have.
    pub(crate) fn read_options(&self, keep: Option<&String>) -> Result<ReadOptions, TableError> {
        let mut pairs = if let Source::File(_, options) = &self.0 { options.clone() } else { Vec::new() };
        pairs.extend(keep.map(|name| ("keep".to_owned(), name.clone())));
        ReadOptions::from_pairs(pairs)
    }

    /// Passes the decoded rows to `sink`, and returns the notes.
    pub(crate) fn read(
        &self,
        reader: &TableReader,
        sink: &mut dyn ChunkSink,
    ) -> Result<Vec<Note>, TableError> {
        match &self.0 {
            Source::File(content, _) => Ok(reader.read(content.as_slice(), sink)?.notes),
            Source::Sparse(_) => Err(not_a_table()),
            Source::Memory(arrays) => {
                reader.read_in_memory(arrays.schema(), arrays.count(), &|rows| arrays.slice(rows), sink)
            }
        }
    }

    /// Passes the chunks of a table to train on to `sink`.
    pub(crate) fn read_dataset(
        &self,
        reader: &TableReader,
        sink: &mut dyn ChunkSink,
    ) -> Result<TableSummary, TableError> {
        match &self.0 {
            Source::File(content, _) => reader.read(content.as_slice(), sink),
            Source::Sparse(_) => Err(not_a_table()),
            Source::Memory(arrays) => reader.read_dataset_in_memory(
                arrays.schema(),
                arrays.count(),
                &|rows| arrays.slice(rows),
                sink,
            ),
        }
    }
}

/// Reads a table through "The Arrow PyCapsule Interface", without copying its buffers.
#[expect(unsafe_code, reason = "the C stream interface is a raw pointer")]
fn import_stream(table: &Bound<'_, PyAny>) -> PyResult<(SchemaRef, Vec<RecordBatch>)> {
    let capsule = table.call_method0("__arrow_c_stream__")?;
    let stream = capsule.cast::<PyCapsule>()?.pointer_checked(Some(c"arrow_array_stream"))?;
    // SAFETY: A capsule of this name owns a valid `ArrowArrayStream`, and `capsule` keeps it alive. `from_raw` moves the
    // stream out and marks the original as released, so the capsule's destructor does not release it again.
    let reader = unsafe { ArrowArrayStreamReader::from_raw(stream.as_ptr().cast()) };
    let reader = reader.map_err(invalid)?;
    let schema = reader.schema();
    Ok((schema, reader.collect::<Result<Vec<_>, _>>().map_err(invalid)?))
}

fn not_a_table() -> TableError {
    io::Error::other("a sparse matrix cannot be read as a table").into()
}

fn invalid(error: ArrowError) -> PyErr {
    PyValueError::new_err(format!("cannot read the table: {error}"))
}

fn cell(value: &Bound<'_, PyAny>) -> Option<ArrayRef> {
    if value.is_exact_instance_of::<PyFloat>() {
        Some(Arc::new(Float64Array::from(vec![value.extract::<f64>().ok()?])))
    } else if value.is_exact_instance_of::<PyInt>() {
        Some(Arc::new(Int64Array::from(vec![value.extract::<i64>().ok()?])))
    } else if value.is_exact_instance_of::<PyString>() {
        Some(Arc::new(StringArray::from(vec![value.extract::<String>().ok()?])))
    } else if value.is_exact_instance_of::<PyBool>() {
        Some(Arc::new(BooleanArray::from(vec![value.extract::<bool>().ok()?])))
    } else if value.is_none() {
        Some(Arc::new(StringArray::new_null(1)))
    } else {
        None
    }
}

fn slice_batches(
    schema: &SchemaRef,
    batches: &[RecordBatch],
    rows: Range<usize>,
) -> Result<RecordBatch, ArrowError> {
    let mut parts = Vec::new();
    let mut offset = 0;
    for batch in batches {
        let overlap = rows.start.max(offset)..rows.end.min(offset + batch.num_rows());
        if overlap.len() == batch.num_rows() {
            parts.push(batch.clone());
        } else if !overlap.is_empty() {
            parts.push(batch.slice(overlap.start - offset, overlap.len()));
        }
        offset += batch.num_rows();
    }
    if parts.len() == 1 { Ok(parts.remove(0)) } else { concat_batches(schema, &parts) }
}

fn slice_matrix(
    schema: &SchemaRef,
    values: &ArrayRef,
    rows: Range<usize>,
) -> Result<RecordBatch, ArrowError> {
    let width = schema.fields().len();
    let cells = rows.start * width..rows.end * width;
    let columns = match values.as_primitive_opt::<Float32Type>() {
        Some(floats) => transpose(&floats.values()[cells], width),
        None => transpose(&values.as_primitive::<Float64Type>().values()[cells], width),
    };
    RecordBatch::try_new(Arc::clone(schema), columns)
}

fn transpose<T: Copy + Into<f64> + Sync>(cells: &[T], width: usize) -> Vec<ArrayRef> {
    let mut columns: Vec<Vec<f64>> = (0..width).map(|_| Vec::with_capacity(cells.len() / width)).collect();
    columns.par_chunks_mut(TILE_COLUMNS).enumerate().for_each(|(group, columns)| {
        for tile in cells.chunks(TILE_ROWS * width) {
            for (at, column) in (group * TILE_COLUMNS..).zip(columns.iter_mut()) {
                column.extend(tile.chunks_exact(width).map(|row| -> f64 { row[at].into() }));
            }
        }
    });
    columns.into_iter().map(|column| Arc::new(Float64Array::from(column)) as ArrayRef).collect()
}
