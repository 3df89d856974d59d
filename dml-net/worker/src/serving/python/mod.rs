//! Models with Python code. They run in child processes, and only with an interpreter that the operator allows.
//!
//! A host speaks the [protocol](super::onnx::wire) of ONNX hosts. Its files are Arrow streams or images; see `host.py`.

mod calls;
mod launch;
mod output;

use std::sync::{Arc, Mutex};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::{
    Model, Scores,
    import::python::Manifest,
    model::{
        CategoryReport,
        drift::{Baseline, Sample},
    },
    table::{InputSignature, cast, find_columns},
};
use dml_core::{ColumnType, ErrorCode, capabilities::PYTHON};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tensor::{ElementType, TensorSpec},
};
use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use dml_net_workflows::AllowedPrograms;
use futures_util::future::BoxFuture;

pub(super) use self::output::with_type;
pub use self::output::{Container, OutputField, PythonOutput};
use self::{calls::Calls, launch::PythonLauncher};
use super::{
    hosts::{host::LoadError, pool::Pool},
    onnx::{self, OnnxOptions, apply_threshold, block_on, check_labels},
    runtime::{LoadedModel, ModelRuntime, ModelSignature, Predictions, Queries, RuntimeOutput, no_scores},
};

/// The most rows that a task passes in one call.
const MAX_ROWS: usize = 16 << 10;

/// The most images in one request.
const MAX_IMAGES: usize = 1_024;

/// The interpreters that a worker allows, and the limits of its hosts.
#[derive(Clone)]
pub(crate) struct PythonOptions {
    pub(crate) programs: AllowedPrograms,
    pub(crate) limits: OnnxOptions,
}

/// Returns the memory to reserve before a host loads a package of this size.
pub(super) fn host_bytes(package_bytes: u64) -> u64 {
    const INTERPRETER_BYTES: u64 = 128 << 20;
    INTERPRETER_BYTES + package_bytes
}

/// A Python model. Until it is started, it has only its signature.
pub(super) struct PythonModel {
    manifest: Manifest,
    columns: Vec<(String, ColumnType)>,
    table: Option<Arc<InputSignature>>,
    /// The matrix of a model that takes columns by position.
    inputs: Vec<TensorSpec>,
    /// Has the target, the classes and the decision rule, and reads the columns for drift. It does not score.
    described: Option<LoadedModel>,
    calls: Option<Arc<Calls>>,
}

#[compile_once]
impl PythonModel {
    /// Reads the manifest of a package, and runs nothing.
    pub(super) fn describe(package: &[u8]) -> Result<Self, LoadError> {
        let invalid = |error: dml_compute::import::ImportError| LoadError::Invalid(error.to_string());
        let manifest = Manifest::of_package(package).map_err(invalid)?;
        let columns = manifest.columns().map_err(invalid)?;
        let table = manifest.signature().map_err(invalid)?.map(Arc::new);
        let inputs = Vec::from_iter(
            manifest.width.map(|width| TensorSpec::new("", ElementType::Fp64, vec![-1, width as i64])),
        );
        let described = manifest.described().map_err(invalid)?;
        let described = described.map(|model| {
            LoadedModel::external(model, InputSignature::default(), Box::new(|_| Err(no_scores().detail)))
        });
        Ok(Self { manifest, columns, table, inputs, described, calls: None })
    }

    /// Loads the model of `owner` in its first host, which checks the predictions for the package's example.
    pub(super) async fn start(
        options: &PythonOptions,
        owner: &str,
        slots: usize,
        package: Bytes,
        memory: Reservation,
    ) -> Result<Self, LoadError> {
        let model = Self::describe(&package)?;
        let launcher = PythonLauncher::new(options, owner, &model.manifest, package).await?;
        let (pool, description) =
            Pool::start(Box::new(launcher), options.limits.timeout, slots, memory).await?;
        let calls = Calls::new(pool, description.metadata.contains_key("dml.row_wise"));
        if description.metadata.contains_key("dml.example") {
            // This fixes the form of the predictions before any request.
            calls.predict_files(Vec::new()).await.map_err(|problem| LoadError::Invalid(problem.detail))?;
        }
        Ok(Self { calls: Some(calls), ..model })
    }

    fn output(&self) -> Option<&PythonOutput> {
        self.calls.as_ref()?.output.get()
    }

    /// Returns the declared columns, with their names and types.
    fn select(&self, rows: RecordBatch) -> Result<RecordBatch, Problem> {
        if let Some(width) = self.manifest.width.filter(|width| *width != rows.num_columns()) {
            let detail = format!(
                "the model takes {width} columns by position, but the table has {}",
                rows.num_columns()
            );
            return Err(Problem::of(ErrorCode::BadTensor, detail));
        }
        if self.columns.is_empty() {
            return Ok(rows);
        }
        let (wanted, types): (Vec<String>, Vec<ColumnType>) = self.columns.iter().cloned().unzip();
        let names = Vec::from_iter(rows.schema_ref().fields().iter().map(|field| field.name().as_str()));
        let spelled = find_columns(&wanted, &names)?.into_iter().map(|at| names[at].to_owned());
        let selected = cast(&rows, &Vec::from_iter(spelled.zip(types)))?;
        let columns =
            wanted.into_iter().zip(selected.columns()).map(|(name, values)| (name, values.clone(), true));
        RecordBatch::try_from_iter_with_nullable(columns)
            .map_err(|error| Problem::internal(error.to_string()))
    }

    async fn predict(&self, queries: Queries) -> Result<RecordBatch, Problem> {
        let queries = match queries {
            Queries::Rows(rows) if !self.manifest.image => Queries::Rows(self.select(rows)?),
            Queries::Images(files) if self.manifest.image && (1..=MAX_IMAGES).contains(&files.len()) => {
                Queries::Images(files)
            }
            Queries::Rows(_) | Queries::Images(_) | Queries::Tensors(_) if self.manifest.image => {
                return Err(Problem::of(
                    ErrorCode::BadImage,
                    format!("a request must have 1 to {MAX_IMAGES} images"),
                ));
            }
            Queries::Rows(_) | Queries::Images(_) | Queries::Tensors(_) => {
                return Err(Problem::of(ErrorCode::BadTensor, "this model takes a table"));
            }
        };
        if queries.count() == 0 {
            return Ok(self
                .output()
                .map_or_else(onnx::no_predictions, |output| RecordBatch::new_empty(output.schema.clone())));
        }
        let calls =
            self.calls.as_ref().ok_or_else(|| Problem::unavailable("this worker does not run the model"))?;
        let predicted = match queries {
            Queries::Rows(rows) => calls.predict_rows(rows).await?,
            Queries::Images(files) => calls.predict_files(files).await?,
            Queries::Tensors(_) => unreachable!("tensors have been refused"),
        };
        match self.signature().described.and_then(|model| Some((model, model.threshold()?))) {
            Some((model, threshold)) => apply_threshold(model, predicted, threshold),
            None => Ok(predicted),
        }
    }
}

impl ModelRuntime for PythonModel {
    fn signature(&self) -> ModelSignature<'_> {
        ModelSignature {
            platform: PYTHON,
            inputs: &self.inputs,
            columns: Some(&self.columns[..]).filter(|columns| !columns.is_empty()),
            table: self.table.as_ref(),
            described: self.described.as_ref().map(LoadedModel::model),
            label_type: self.output().and_then(PythonOutput::label_type),
            python_output: self.output(),
            takes_images: self.manifest.image,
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
        Box::pin(async move { Ok(RuntimeOutput::Final(Predictions::Table(self.predict(queries).await?))) })
    }

    fn sample(
        &self,
        baseline: &Baseline,
        rows: &RecordBatch,
        scores: &Scores,
        limit: usize,
    ) -> Result<Sample, Problem> {
        self.described.as_ref().ok_or_else(no_scores)?.sample(baseline, rows, scores, limit)
    }

    fn trim(&self) {
        self.calls.iter().for_each(|calls| calls.pool.trim());
    }
}

/// Returns the predictor of a model outside a deployment. It starts a host only when it first scores rows, which blocks.
pub(super) fn lazy_predictor(
    options: PythonOptions,
    budget: MemoryBudget,
    package: Bytes,
) -> Result<LoadedModel, Problem> {
    let PythonModel { described, table, .. } = PythonModel::describe(&package)?;
    let model: Model = described.map(|described| described.model().clone()).ok_or_else(|| {
        let detail =
            "an evaluation or a reference dataset needs the inputs of this Python model: declare `columns` in its dml.spec.json";
        Problem::of(ErrorCode::ImportedModel, detail)
    })?;
    let started = Mutex::new(None::<Arc<PythonModel>>);
    let start = move |started: &mut Option<Arc<PythonModel>>| -> Result<Arc<PythonModel>, Problem> {
        if let Some(model) = &*started {
            return Ok(model.clone());
        }
        let (options, budget, package) = (options.clone(), budget.clone(), package.clone());
        let model = block_on(async move {
            let memory = budget.reserve_toward(MemoryUse::Cache, host_bytes(package.len() as u64)).await?;
            // The cache serves all owners, so a worker that allows code only for some runs it only in their deployments.
            Ok(PythonModel::start(&options, "", 1, package, memory).await?)
        })?;
        Ok(started.insert(Arc::new(model)).clone())
    };
    let described = model.clone();
    let score = move |rows: RecordBatch| -> Result<Scores, String> {
        // Callers wait for the only host here, where a slow restart or a long queue is no error.
        let mut started = started.lock().expect("lock poisoned");
        let model = start(&mut started).map_err(|problem| problem.detail)?;
        let predicted = block_on(async move { model.predict(Queries::Rows(rows)).await })
            .map_err(|problem| problem.detail)?;
        let scores = described.scores_of(&predicted).map_err(|_| {
            "only a deployment can run this Python model, because it predicts neither one number nor the probabilities of its `labels`"
        })?;
        check_labels(&described, &predicted, &scores)?;
        Ok(scores)
    };
    Ok(LoadedModel::external(model, table.as_deref().cloned().unwrap_or_default(), Box::new(score)))
}
