//! The interface between the inference pipeline and a model format, and its implementation for DML's own models.

use std::sync::Arc;

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::{
    Model, Scores,
    model::{
        CategoryReport, OutputOptions, Predictor,
        drift::{Baseline, Sample},
    },
    table::{InputSignature, ReadOptions, RowDecoder},
};
use dml_core::{ColumnType, ErrorCode};
use dml_net_protocol::{
    problem::Problem,
    random::random,
    tensor::{ElementType, Tensor, TensorSpec},
};
use dml_net_sql::FeatureTransform;
use futures_util::future::BoxFuture;

use super::{onnx::OutputNames, trial_columns::TrialColumns};

/// The most rows in one call of a native model. It would predict more in parallel, on threads outside the slot.
const MAX_NATIVE_ROWS: usize = 2048;

/// A decoded native model.
pub type LoadedModel = Predictor<Box<Model>>;

/// A model's inputs and outputs, by which protocols decode requests.
#[derive(Clone, Copy, Default)]
#[doc(hidden)]
pub struct ModelSignature<'a> {
    /// The runtime's name in the Open Inference Protocol.
    pub platform: &'static str,
    /// The features, categories and classes of a model that DML trained. Other models declare tensors.
    pub trained: Option<&'a Model>,
    /// The target and classes of a tabular ONNX model.
    pub described: Option<&'a Model>,
    /// The feature set that the model was trained with. Its queries are then raw rows.
    pub feature_set: Option<&'a FeatureTransform>,
    /// The columns and formats of the raw rows, or `None` if the model takes no named columns.
    pub table: Option<&'a Arc<InputSignature>>,
    pub inputs: &'a [TensorSpec],
    pub outputs: &'a [TensorSpec],
    /// The model's columns, or `None` if it takes them by position or takes no tables.
    pub columns: Option<&'a [(String, ColumnType)]>,
    pub takes_images: bool,
    /// The type of an imported model's labels, if its graph defines it.
    pub label_type: Option<ElementType>,
    /// Set for an ONNX model of MLflow, whose clients expect the names of the graph's outputs.
    pub output_names: Option<&'a OutputNames>,
    /// The form of a Python model's predictions, once it has made any.
    pub python_output: Option<&'a super::python::PythonOutput>,
    /// The column that decoders append to the queries as [`REQUEST_ID_COLUMN`](super::REQUEST_ID_COLUMN).
    pub id_column: Option<&'a str>,
    /// A further column that a request may have, although the model does not take it.
    pub ignored_column: Option<&'a str>,
    /// The columns that a request may have for other versions of the deployment.
    pub trial_columns: Option<&'a TrialColumns>,
    /// Set if the queries go to a prediction log.
    pub is_logged: bool,
}

impl ModelSignature<'_> {
    pub fn is_python(&self) -> bool {
        self.platform == dml_core::capabilities::PYTHON
    }

    /// Estimates the memory for predicting `rows` rows: three copies of their features and scores.
    pub fn prediction_bytes(&self, rows: u64) -> u64 {
        let features = self.columns.map_or(0, <[_]>::len);
        let scores = 1 + self.trained.map_or(0, |model| model.classes.len());
        rows.saturating_mul((3 * size_of::<f64>() * (features + scores)) as u64)
    }

    /// Returns the decoder for the model's raw rows.
    pub fn decoder(&self, options: ReadOptions) -> RowDecoder {
        match self.table {
            Some(table) => RowDecoder::new(table.clone(), options),
            None => {
                let lists = self.inputs.iter().filter(|input| super::onnx::takes_lists(input));
                RowDecoder::by_position(super::onnx::column_types(self.inputs), options)
                    .with_lists(lists.map(|input| input.name.clone()).collect())
            }
        }
    }
}

/// The input of one call of a model.
#[derive(Clone)]
#[doc(hidden)]
pub enum Queries {
    Rows(RecordBatch),
    /// JPEG or PNG files.
    Images(Vec<Bytes>),
    Tensors(Vec<Tensor>),
}

impl Queries {
    /// Returns the number of queries. For tensors, that is the first dimension of the first one.
    pub fn count(&self) -> usize {
        match self {
            Self::Rows(rows) => rows.num_rows(),
            Self::Images(files) => files.len(),
            Self::Tensors(inputs) => {
                let first = inputs.first().filter(|tensor| !tensor.data().is_empty());
                first.map_or(0, |tensor| tensor.shape().first().copied().unwrap_or(1))
            }
        }
    }
}

/// The result of one call of a model: tensors for tensors, and otherwise one row per query.
#[derive(Clone)]
#[doc(hidden)]
pub enum Predictions {
    Table(RecordBatch),
    Tensors(Vec<Tensor>),
}

impl Predictions {
    /// Returns the predictions for rows or images.
    pub fn into_table(self) -> Result<RecordBatch, Problem> {
        match self {
            Self::Table(table) => Ok(table),
            Self::Tensors(_) => Err(Problem::internal("the model returned no table")),
        }
    }

    /// Returns the size in memory.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Table(table) => table.get_array_memory_size(),
            Self::Tensors(tensors) => tensors.iter().map(|tensor| tensor.data().len()).sum(),
        }
    }
}

pub(super) enum RuntimeOutput {
    /// Rows and their scores, to which thresholds, explanations and drift apply.
    Scored(RecordBatch, Scores),
    Final(Predictions),
}

/// A loaded model of any format. Only a runtime that returns scores implements the methods that take them.
pub(super) trait ModelRuntime: Send + Sync {
    fn signature(&self) -> ModelSignature<'_>;

    /// Returns `true` if [`Self::run`] computes on the calling thread. It must then complete on its first poll.
    fn is_blocking(&self) -> bool;

    /// Returns the most rows that a task passes in one call.
    fn max_rows(&self) -> usize;

    /// Runs the model, and adds unseen categories to `report`.
    fn run<'a>(
        &'a self,
        queries: Queries,
        report: Option<&'a mut CategoryReport>,
    ) -> BoxFuture<'a, Result<RuntimeOutput, Problem>>;

    /// Converts scores to predictions, with the requested threshold and explanations.
    fn tabulate(&self, _: &RecordBatch, _: &Scores, _: OutputOptions) -> Result<RecordBatch, Problem> {
        Err(no_scores())
    }

    /// Counts up to `limit` random rows and their scores in the bins of a drift baseline.
    fn sample(&self, _: &Baseline, _: &RecordBatch, _: &Scores, _limit: usize) -> Result<Sample, Problem> {
        Err(no_scores())
    }

    /// Returns the number of multiplications that explaining one row takes.
    fn cost_of_explanation(&self) -> Result<u64, Problem> {
        Err(Problem::of(ErrorCode::NotExplainable, "this model has no explanations"))
    }

    /// Returns input tensors as a table for the prediction log, if they can be one.
    fn input_table(&self, _: &[Tensor], _rows: usize) -> Option<RecordBatch> {
        None
    }

    /// Returns output tensors as the predictions for a table.
    fn output_table(&self, _: &[Tensor], _rows: usize) -> Option<RecordBatch> {
        None
    }

    /// Releases idle resources. It is called about once a second.
    fn trim(&self) {}
}

pub(super) fn no_scores() -> Problem {
    Problem::internal("this model has no scores")
}

impl ModelRuntime for LoadedModel {
    fn signature(&self) -> ModelSignature<'_> {
        let model = self.model();
        ModelSignature {
            platform: "dml",
            trained: Some(model),
            table: Some(Predictor::signature(self)),
            columns: Some(&model.features),
            ..Default::default()
        }
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn max_rows(&self) -> usize {
        MAX_NATIVE_ROWS
    }

    fn run<'a>(
        &'a self,
        queries: Queries,
        report: Option<&'a mut CategoryReport>,
    ) -> BoxFuture<'a, Result<RuntimeOutput, Problem>> {
        Box::pin(async move {
            let Queries::Rows(rows) = queries else {
                return Err(Problem::internal("the model takes only rows"));
            };
            let scores = self.scores_with_report(&rows, report)?;
            Ok(RuntimeOutput::Scored(rows, scores))
        })
    }

    fn tabulate(
        &self,
        rows: &RecordBatch,
        scores: &Scores,
        options: OutputOptions,
    ) -> Result<RecordBatch, Problem> {
        Ok(self.output(rows, scores, options)?)
    }

    fn sample(
        &self,
        baseline: &Baseline,
        rows: &RecordBatch,
        scores: &Scores,
        limit: usize,
    ) -> Result<Sample, Problem> {
        Ok(baseline.tally(self, rows, scores, limit, random())?)
    }

    fn cost_of_explanation(&self) -> Result<u64, Problem> {
        Ok(self.explanation_cost()?)
    }
}
