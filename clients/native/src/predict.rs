//! Predicts rows chunk by chunk, with the checks and the notes of `dml predict`.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arrow_array::{ArrayRef, RecordBatch, cast::AsArray, types::Float64Type};
use dml_compute::{
    Model, WorkError,
    model::{CategoryReport, FEATURE_SET_MARKER, OutputOptions, Predictor},
    plan::internal::SparseMatrix,
    table::{ChunkSink, Note, RowDecoder, TableError},
};
use dml_core::IntervalCoverage;
use dml_net_protocol::problem::Problem;
use pyo3::FromPyObject;

use crate::rows::Rows;

/// Limits on the rows that are explained between two checks for an interrupt. The cost is in multiplications.
const SLICE_COST: u64 = 1 << 31;
const MIN_SLICE_ROWS: usize = 64;

/// The options of `dml predict`.
#[derive(FromPyObject)]
pub(crate) struct Options {
    explain: bool,
    interval: Option<f64>,
    threshold: Option<f64>,
    positive: Option<String>,
    explained_class: Option<usize>,
}

impl Options {
    fn resolve(&self, model: &Model) -> Result<OutputOptions, Problem> {
        let mut output = OutputOptions::default();
        output.explain = self.explain;
        output.explained_class = self.explained_class;
        if let Some(share) = self.interval {
            let invalid = || {
                Problem::unprocessable(
                    "no-intervals",
                    format!("interval must be from 0.01 to 0.999, not {share}"),
                )
            };
            let coverage = IntervalCoverage::new(share).ok_or_else(invalid)?;
            model.check_interval(coverage)?;
            output.interval = Some(coverage);
        }
        let threshold =
            self.threshold.map(|threshold| model.decision_threshold(threshold, self.positive.as_deref()));
        output.threshold = threshold
            .transpose()
            .map_err(|error| Problem::unprocessable("bad-threshold", error.to_string()))?;
        Ok(output)
    }
}

/// A column of predictions, in NumPy's memory layout.
#[derive(Default)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// An `f64` for each row, or a `u32` index into `labels`.
    pub(crate) values: Vec<u8>,
    pub(crate) labels: Option<Vec<String>>,
    codes: BTreeMap<String, u32>,
}

impl Column {
    fn append(&mut self, array: &ArrayRef) {
        let Some(strings) = array.as_string_opt::<i32>() else {
            self.values.reserve(array.len() * size_of::<f64>());
            for number in array.as_primitive::<Float64Type>() {
                self.values.extend_from_slice(&number.unwrap_or(f64::NAN).to_ne_bytes());
            }
            return;
        };
        let labels = self.labels.get_or_insert_default();
        for label in strings.iter().map(Option::unwrap_or_default) {
            let unused = labels.len() as u32;
            let code = self.codes.get(label).copied().unwrap_or(unused);
            if code == unused {
                self.codes.insert(label.to_owned(), code);
                labels.push(label.to_owned());
            }
            self.values.extend(code.to_ne_bytes());
        }
    }
}

/// The predictions of the chunks so far.
struct Predictions<'a> {
    predictor: &'a Predictor<Box<Model>>,
    options: OutputOptions,
    slice_rows: usize,
    interrupted: &'a AtomicBool,
    categories: CategoryReport,
    columns: Vec<Column>,
}

impl Predictions<'_> {
    fn add_chunk(&mut self, chunk: &RecordBatch) -> Result<(), Problem> {
        let names: Vec<&str> =
            chunk.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        self.predictor.model().find_inputs(&names)?;
        let rows = chunk.num_rows();
        if rows <= self.slice_rows {
            return self.add_slice(chunk);
        }
        for first in (0..rows).step_by(self.slice_rows) {
            self.add_slice(&chunk.slice(first, self.slice_rows.min(rows - first)))?;
        }
        Ok(())
    }

    fn add_slice(&mut self, rows: &RecordBatch) -> Result<(), Problem> {
        if self.interrupted.load(Ordering::Relaxed) {
            return Err(Problem::internal("the prediction was interrupted"));
        }
        let scores = self.predictor.scores_with_report(rows, Some(&mut self.categories))?;
        self.append(&self.predictor.output(rows, &scores, self.options)?);
        Ok(())
    }

    fn add_sparse(&mut self, matrix: &SparseMatrix) -> Result<(), Problem> {
        if self.options.explain || self.options.interval.is_some() {
            return Err(Problem::internal("explanations and intervals need dense rows"));
        }
        let interrupted = self.interrupted;
        let check = || if interrupted.load(Ordering::Relaxed) { Err(WorkError::Cancelled) } else { Ok(()) };
        let scores = self.predictor.sparse_scores(matrix, &mut self.categories, &check)?;
        let model = self.predictor.model();
        self.append(&model.output_with_threshold(&scores, self.options.threshold.or(model.threshold())));
        Ok(())
    }

    fn append(&mut self, output: &RecordBatch) {
        if self.columns.is_empty() {
            let fields = output.schema_ref().fields().iter();
            self.columns =
                fields.map(|field| Column { name: field.name().clone(), ..Column::default() }).collect();
        }
        for (column, array) in self.columns.iter_mut().zip(output.columns()) {
            column.append(array);
        }
    }
}

impl ChunkSink for Predictions<'_> {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        self.add_chunk(&chunk).map_err(io::Error::other)
    }

    fn restart(&mut self) {
        self.categories = CategoryReport::default();
        self.columns.clear();
    }
}

/// Returns the output columns and the notes.
pub(crate) fn run(
    predictor: &Predictor<Box<Model>>,
    rows: &Rows,
    options: &Options,
    interrupted: &AtomicBool,
) -> Result<(Vec<Column>, Vec<Note>), Problem> {
    let model = predictor.model();
    let options = options.resolve(model)?;
    let row_cost = if options.explain { predictor.explanation_cost()?.max(1) } else { 1 };
    let mut predictions = Predictions {
        predictor,
        options,
        slice_rows: ((SLICE_COST / row_cost) as usize).max(MIN_SLICE_ROWS),
        interrupted,
        categories: CategoryReport::default(),
        columns: Vec::new(),
    };
    if let Some(matrix) = rows.as_sparse() {
        predictions.add_sparse(matrix)?;
        return Ok((predictions.columns, predictions.categories.notes()));
    }

    // A feature set is stored in the cluster, so here the rows must show that it has been applied.
    let marker =
        model.features.iter().map(|(name, _)| name).find(|name| name.starts_with(FEATURE_SET_MARKER));
    let read_options = rows.read_options(marker)?;
    let reader =
        RowDecoder::new(Arc::clone(predictor.signature()), read_options).reader().skipping_unused_columns();
    let mut notes = match rows.read(&reader, &mut predictions) {
        Ok(notes) => notes,
        Err(TableError::HeaderOnly { .. }) => {
            predictions.add_chunk(&reader.no_rows())?;
            Vec::new()
        }
        Err(TableError::MissingColumns { found, .. })
            if marker.is_some_and(|marker| !found.contains(marker)) =>
        {
            let detail = "the model needs the output of its feature set: apply that first, or predict in the model's cluster";
            return Err(Problem::unprocessable("missing-column", detail));
        }
        Err(error) => return Err(error.into()),
    };
    notes.extend(predictions.categories.notes());
    Ok((predictions.columns, notes))
}
