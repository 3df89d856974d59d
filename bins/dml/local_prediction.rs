//! Prediction in this process: for a model file, and for the options that a stored prediction does not have.

use std::io::Write;

use dml_compute::{
    Model, Registry,
    metrics::Report,
    model::{CategoryReport, OutputOptions, PredictError, Predictor},
    table::{self, ChunkSpool, TableWriter},
};
use dml_net::{
    Problem,
    view::{DownloadOptions, Note},
};

use crate::{args::PredictArgs, console::Console, error::CliError, prediction_output::RowWriter, progress};

/// Limits on the rows that are explained at a time: multiplications, which bound the time between two updates of the
/// progress bar, and contributions.
const SLICE_COST: u64 = 1 << 31;
const SLICE_CELLS: usize = 1 << 20;
const MIN_SLICE_ROWS: usize = 64;

/// A model that is loaded with the options of `dml predict`.
pub(crate) struct LocalPredictor {
    predictor: Predictor<Box<Model>>,
    output: OutputOptions,
    download: DownloadOptions,
    slice_rows: usize,
}

impl LocalPredictor {
    /// Fails if the model does not support `--threshold` or `--explain`.
    pub(crate) fn new(mut model: Model, options: &PredictArgs) -> Result<Self, CliError> {
        if let Some(threshold) = options.threshold {
            model = model
                .with_threshold(threshold, options.positive.as_deref())
                .map_err(|error| Problem::unprocessable("bad-threshold", error.to_string()))?;
        }
        let predictor = Predictor::new(Box::new(model), &Registry::default());
        let predictor = predictor.map_err(PredictError::from).map_err(Problem::from)?;
        let mut output = OutputOptions::default();
        output.explain = options.explain;
        let mut slice_rows = usize::MAX;
        if options.explain {
            let by_cost = SLICE_COST / predictor.explanation_cost().map_err(Problem::from)?.max(1);
            let by_size = SLICE_CELLS / predictor.model().features.len().max(1);
            slice_rows = by_size.min(by_cost as usize).max(MIN_SLICE_ROWS);
        }
        Ok(Self { predictor, output, download: options.output.options(), slice_rows })
    }

    pub(crate) fn model(&self) -> &Model {
        self.predictor.model()
    }

    /// Checks that the rows have the model's features, and returns notes on their unseen categories.
    pub(crate) fn check(&self, rows: &mut ChunkSpool) -> Result<Vec<Note>, Problem> {
        let mut categories = CategoryReport::default();
        for chunk in rows.chunks() {
            let chunk = chunk?;
            let columns: Vec<&str> =
                chunk.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
            self.model().find_inputs(&columns)?;
            self.predictor.check_categories(&chunk, &mut categories)?;
        }
        Ok(categories.notes())
    }

    /// Evaluates the model, with its threshold, on rows that contain the target.
    pub(crate) fn evaluate(&self, rows: &mut ChunkSpool) -> Result<Report, PredictError> {
        self.predictor.evaluate(rows.chunks().map(|chunk| Ok(chunk?)))
    }

    /// Predicts the rows and streams the results to `out`.
    pub(crate) async fn write(
        &self,
        console: &Console,
        rows: &mut ChunkSpool,
        mut out: RowWriter<impl Write>,
    ) -> Result<(), CliError> {
        let bar = progress::prediction(console, 0);
        bar.set_length(rows.rows());
        let mut writer = TableWriter::new(out.format());
        for chunk in rows.chunks() {
            let chunk = chunk.map_err(Problem::from)?;
            // A table without rows still yields its header.
            for first in (0..chunk.num_rows().max(1)).step_by(self.slice_rows) {
                let slice = chunk.slice(first, self.slice_rows.min(chunk.num_rows() - first));
                let mut encode = || -> Result<Vec<u8>, Problem> {
                    let scores = self.predictor.scores(&slice)?;
                    let output = self.predictor.output_with(&slice, &scores, self.output)?;
                    let mut output =
                        table::prepend_columns(std::slice::from_ref(&slice), &self.download.keep, &output)?;
                    if self.download.escape_formulas {
                        output = table::escape_formulas(&output);
                    }
                    Ok(writer.write(&output)?)
                };
                let bytes = encode()?;
                bar.suspend(|| out.write_chunk(&bytes))?;
                bar.inc(slice.num_rows() as u64);
                // Let the command notice Ctrl-C.
                tokio::task::yield_now().await;
            }
        }
        bar.finish_and_clear();
        out.write_chunk(&writer.finish().map_err(Problem::from)?)?;
        Ok(out.finish()?)
    }
}
