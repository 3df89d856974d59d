//! Imported ONNX models. ONNX Runtime runs them in child processes, called hosts.
//!
//! ```text
//! table ──> table_input ──┐                                ┌──> predictions ──> table
//! tensors ────────────────┼──> pool ──> host process ──────┤
//! image files ────────────┘                                └──> tensors
//! ```
//!
//! This crate does not link ONNX Runtime. The host is part of the programs `dml` and `worker`.

#[doc(hidden)]
pub mod batch;
mod declaration;
mod image_input;
mod launch;
mod list_input;
mod options;
mod predictions;
mod signature;
mod table_input;
mod tabular;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod wire;

use std::sync::Arc;

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::{
    Model, Scores, import,
    model::{
        CategoryReport,
        drift::{Baseline, Sample},
    },
    table::InputSignature,
};
use dml_core::{ErrorCode, Note, Task};
use dml_net_protocol::{
    compile_once,
    format::size,
    problem::Problem,
    tensor::{ElementType, Tensor, TensorSpec},
};
use dml_net_transport::memory::Reservation;
use futures_util::future::BoxFuture;

use self::{
    launch::OnnxLauncher,
    signature::Signature,
    table_input::TableInput,
    wire::{ImagePipeline, Request},
};
use super::{
    hosts::pool::{self, Pool},
    part_output::image_position,
    runtime::{LoadedModel, ModelRuntime, ModelSignature, Predictions, Queries, RuntimeOutput, no_scores},
};

#[doc(hidden)]
pub use super::hosts::host::LoadError;
pub use declaration::{Channels, Declaration, DeclarationError, Interpolation, TensorLayout};
#[doc(hidden)]
pub use dml_compute::import::protobuf;
pub(super) use list_input::takes_lists;
#[doc(hidden)]
pub use options::MAX_FILE_BYTES;
pub use options::OnnxOptions;
#[doc(hidden)]
pub use predictions::OutputNames;
pub(super) use predictions::empty as no_predictions;
pub(super) use table_input::column_types;
#[doc(hidden)]
pub use tabular::load_predictor;
pub(super) use tabular::{apply_threshold, block_on, check_labels};

/// The most rows that a task passes in one call.
const MAX_ROWS: usize = 16 << 10;

/// Maximum number of images in one request.
const MAX_IMAGES: usize = 1_024;

/// Maximum size of an image file.
const MAX_IMAGE_BYTES: usize = 64 << 20;

/// The number of images in one run of a model whose batch size varies. It bounds the memory for activations.
const IMAGES_PER_RUN: usize = 8;

/// The number of values up to which a conversion costs less than moving to a blocking thread.
const SMALL_CONVERSION_VALUES: usize = 16 << 10;

const CATEGORY_CODES: &str = "the trees split on category codes, and a conversion to ONNX drops the labels of pandas categories: \
    if the model was trained on those, predictions are wrong unless you send their codes (`.cat.codes`); import the \
    library's own model file instead";

/// Returns `true` if `bytes` start like an ONNX file, whose first field is the version of its format.
pub fn has_magic(bytes: &[u8]) -> bool {
    import::onnx::has_magic(bytes)
}

/// Returns the memory to reserve before a host loads a file of this size. After that, the host is measured.
#[doc(hidden)]
pub fn host_bytes(file_bytes: u64) -> u64 {
    const RUNTIME_BYTES: u64 = 24 << 20;
    RUNTIME_BYTES + 2 * file_bytes
}

/// A loaded ONNX model. Dropping it stops its hosts, once their current runs have ended.
#[doc(hidden)]
pub struct OnnxModel {
    signature: Arc<Signature>,
    pool: Arc<Pool>,
    notes: Vec<Note>,
    /// Reads a tabular model's columns for drift. It does not score.
    sampler: Option<LoadedModel>,
}

#[compile_once]
impl OnnxModel {
    /// Loads a model in its first host, for which `memory` is reserved. Under load, the hosts use up to `slots` threads together.
    pub async fn load(
        options: &OnnxOptions,
        slots: usize,
        bytes: Bytes,
        memory: Reservation,
    ) -> Result<Self, LoadError> {
        let launcher = Box::new(OnnxLauncher::new(options, bytes.clone())?);
        let (pool, description) = Pool::start(launcher, options.timeout, slots, memory).await?;
        // DML's own exports encode their categories in the graph.
        let is_exported = description.metadata.contains_key("dml.schema");
        let has_codes = !is_exported && import::onnx::splits_on_codes(&bytes) == Ok(true);
        let notes = Vec::from_iter(has_codes.then(|| Note::warning("category-codes", CATEGORY_CODES)));
        let signature = Signature::new(description).map_err(LoadError::Invalid)?;
        let sampler = signature.tabular.clone().ok().map(|model| {
            LoadedModel::external(model, InputSignature::default(), Box::new(|_| Err(no_scores().detail)))
        });
        Ok(Self { signature: Arc::new(signature), pool, notes, sampler })
    }

    /// Returns the warnings about the graph.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Returns the name of the target, which is empty unless the model is tabular and states it.
    pub fn target(&self) -> &str {
        self.signature.tabular.as_ref().map_or("", |model| &model.target)
    }

    /// Returns `true` if the declaration has `positive` or `threshold`.
    pub fn declares_rule(&self) -> bool {
        self.signature.declares_rule
    }

    /// Returns the target, the classes and the decision rule of a tabular model.
    pub fn described(&self) -> Option<&Model> {
        self.signature.tabular.as_ref().ok()
    }

    /// Returns the graph's inputs.
    pub fn inputs(&self) -> &[TensorSpec] {
        &self.signature.inputs
    }

    /// Returns the graph's outputs. The output of a `ZipMap` is a tensor with one column per class.
    pub fn outputs(&self) -> &[TensorSpec] {
        &self.signature.outputs
    }

    /// Returns classification if the predictions are classes, and otherwise regression.
    pub fn task(&self) -> Task {
        self.signature.predictions.task()
    }

    /// Returns the columns, if the model takes them by name.
    pub fn columns(&self) -> Option<&Arc<InputSignature>> {
        self.signature.columns.as_ref()
    }

    /// Returns `true` if the model takes several columns by position.
    pub fn is_positional(&self) -> bool {
        self.signature.table.as_ref().is_some_and(TableInput::is_positional)
    }

    /// Returns the warning about a model that [`Self::is_positional`].
    pub fn positional_note() -> Note {
        Note::warning(
            "columns-by-position",
            "the model has no column names, so it takes columns and JSON keys in the order in which they are sent; \
             register it with the names as `columns` in its declaration",
        )
    }

    /// Returns `true` if the model declares the preprocessing of image files.
    pub fn takes_images(&self) -> bool {
        self.signature.image.is_some()
    }

    /// Returns the names of the classes, if they are known.
    pub fn classes(&self) -> &[String] {
        self.signature.predictions.classes()
    }

    /// Returns `true` for a classifier whose scores are not known to be probabilities.
    pub fn has_raw_scores(&self) -> bool {
        self.signature.predictions.has_raw_scores()
    }

    /// Returns `true` if MLflow's clients get the graph's outputs by name.
    pub fn names_outputs(&self) -> bool {
        self.signature.output_names.is_some()
    }

    /// Returns the declared `output` and `top_k`.
    pub fn selection(&self) -> (Option<String>, Option<usize>) {
        self.signature.selection.clone()
    }

    /// Runs the graph and returns all its outputs. An image model also accepts one `BYTES` tensor of image files.
    async fn infer(&self, inputs: Vec<Tensor>) -> Result<Vec<Tensor>, Problem> {
        if let (Some(pipeline), [files]) = (&self.signature.image, inputs.as_slice())
            && files.datatype() == ElementType::Bytes
        {
            let files = files.strings().take(MAX_IMAGES + 1).map(|file| files.data().slice_ref(file));
            return self.run_images(pipeline, files.collect()).await;
        }
        self.signature.check(&inputs)?;
        let outputs = self.pool.run(Request::Run { batch_size: None }, inputs).await?;
        self.signature.predictions.check_labels(&outputs).map_err(pool::inference_failed)?;
        self.relabel(outputs).await
    }

    /// Applies the declared threshold to the graph's labels, so that tensors and tables get the same ones.
    async fn relabel(&self, outputs: Vec<Tensor>) -> Result<Vec<Tensor>, Problem> {
        if !self.signature.declares_rule {
            return Ok(outputs);
        }
        let signature = self.signature.clone();
        let values = value_count(&outputs);
        convert(values, move || signature.predictions.relabel(outputs).map_err(pool::inference_failed)).await
    }

    /// Predicts the rows of a table, whose columns are cast to the types of the model's inputs.
    async fn predict_rows(&self, rows: &RecordBatch) -> Result<RecordBatch, Problem> {
        let signature = self.signature.clone();
        let table = rows.clone();
        if list_input::has_lists(&signature, rows) {
            let groups =
                convert(rows.get_array_memory_size(), move || list_input::groups(&signature, &table));
            let mut predicted = Vec::new();
            for group in groups.await? {
                predicted.push((self.predict_tensors(group.tensors, group.rows.len()).await?, group.rows));
            }
            return list_input::in_order(&predicted);
        }
        let inputs = convert(rows.num_rows() * rows.num_columns(), move || signature.tensors(&table)).await?;
        if rows.num_rows() == 0 {
            return Ok(predictions::empty());
        }
        self.predict_tensors(inputs, rows.num_rows()).await
    }

    async fn predict_tensors(&self, inputs: Vec<Tensor>, rows: usize) -> Result<RecordBatch, Problem> {
        let outputs = self.pool.run(Request::Run { batch_size: self.signature.batch_size }, inputs).await?;
        self.predictions(self.relabel(outputs).await?, rows).await
    }

    /// Predicts one row for each JPEG or PNG file.
    async fn predict_images(&self, files: Vec<Bytes>) -> Result<RecordBatch, Problem> {
        let Some(pipeline) = &self.signature.image else {
            return Err(bad_image("this model takes no images: register it with an `image` declaration"));
        };
        let rows = files.len();
        let outputs = self.run_images(pipeline, files).await?;
        self.predictions(outputs, rows).await
    }

    async fn run_images(&self, pipeline: &ImagePipeline, files: Vec<Bytes>) -> Result<Vec<Tensor>, Problem> {
        if !(1..=MAX_IMAGES).contains(&files.len()) {
            return Err(bad_image(format!("a request must have 1 to {MAX_IMAGES} images")));
        }
        // Names the image that caused a problem, given the number of those in earlier runs.
        let locate = |problem: Problem, earlier: u64| match problem.row.map(|row| earlier + row) {
            Some(row) if files.len() > 1 => {
                Problem { detail: format!("{}{problem}", image_position(row)), row: Some(row), ..problem }
            }
            Some(_) | None => problem,
        };
        if let Some(index) = files.iter().position(|file| file.len() > MAX_IMAGE_BYTES) {
            let detail = format!("an image file may have at most {}", size(MAX_IMAGE_BYTES as u64));
            return Err(locate(bad_image(detail).at(Some(index as u64 + 1), None), 0));
        }
        let batch_size = self.signature.batch_size;
        let mut outputs = batch::Concatenation::default();
        let mut done = 0;
        for files in files.chunks(batch_size.unwrap_or(IMAGES_PER_RUN)) {
            let request = Request::RunImages { pipeline: pipeline.clone(), batch_size };
            let result = self.pool.run(request, files.iter().cloned().map(wire::file).collect()).await;
            let part = result.map_err(|problem| locate(problem, done))?;
            outputs.push(&part, files.len(), files.len()).map_err(pool::inference_failed)?;
            done += files.len() as u64;
        }
        outputs.finish().map_err(pool::inference_failed)
    }

    async fn predictions(&self, outputs: Vec<Tensor>, rows: usize) -> Result<RecordBatch, Problem> {
        let signature = self.signature.clone();
        let values = value_count(&outputs);
        let table = move || {
            signature.predictions.check_finite(&outputs)?;
            signature.predictions.table(&outputs, rows)
        };
        convert(values, move || table().map_err(pool::inference_failed)).await
    }
}

impl ModelRuntime for OnnxModel {
    fn signature(&self) -> ModelSignature<'_> {
        ModelSignature {
            platform: "onnxruntime_onnx",
            inputs: self.inputs(),
            outputs: self.outputs(),
            columns: self.signature.table.as_ref().and_then(|table| table.columns()),
            table: self.columns(),
            described: self.described(),
            label_type: self.signature.label_type,
            output_names: self.signature.output_names.as_ref(),
            takes_images: self.takes_images(),
            ..Default::default()
        }
    }

    fn is_blocking(&self) -> bool {
        false
    }

    fn max_rows(&self) -> usize {
        MAX_ROWS
    }

    fn run<'a>(
        &'a self,
        queries: Queries,
        _: Option<&'a mut CategoryReport>,
    ) -> BoxFuture<'a, Result<RuntimeOutput, Problem>> {
        Box::pin(async move {
            Ok(RuntimeOutput::Final(match queries {
                Queries::Rows(rows) => Predictions::Table(self.predict_rows(&rows).await?),
                Queries::Images(files) => Predictions::Table(self.predict_images(files).await?),
                Queries::Tensors(inputs) => Predictions::Tensors(self.infer(inputs).await?),
            }))
        })
    }

    fn sample(
        &self,
        baseline: &Baseline,
        rows: &RecordBatch,
        scores: &Scores,
        limit: usize,
    ) -> Result<Sample, Problem> {
        self.sampler.as_ref().ok_or_else(no_scores)?.sample(baseline, rows, scores, limit)
    }

    fn input_table(&self, tensors: &[Tensor], rows: usize) -> Option<RecordBatch> {
        predictions::input_table(ModelRuntime::signature(self), tensors, rows)
    }

    fn output_table(&self, tensors: &[Tensor], rows: usize) -> Option<RecordBatch> {
        (rows > 0).then(|| self.signature.predictions.table(tensors, rows).ok()).flatten()
    }

    fn trim(&self) {
        self.pool.trim();
    }
}

fn value_count(tensors: &[Tensor]) -> usize {
    tensors.iter().map(|tensor| tensor.shape().iter().product::<usize>()).sum()
}

fn bad_image(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadImage, detail)
}

/// Runs a conversion of this many values, on a blocking thread unless it is small.
async fn convert<T: Send + 'static>(
    values: usize,
    conversion: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    if values <= SMALL_CONVERSION_VALUES {
        return conversion();
    }
    tokio::task::spawn_blocking(conversion).await.map_err(|error| Problem::internal(error.to_string()))?
}
