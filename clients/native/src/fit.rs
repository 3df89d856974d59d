//! Trains on a table in the interpreter's process, with the results and the wording that a cluster has for an estimator.

use std::sync::{Arc, atomic::AtomicBool};

use dml_compute::{
    Engine, Model, Registry, TrainingRequest, WorkError,
    model::{Predictor, boosting::Stages},
    plan::internal::{LocalTable, Runner, Watcher},
};
use dml_core::{ErrorCode, Note};
use dml_net_protocol::{
    problem::Problem,
    remedies::{Interface, OptionGroup, Syntax},
};
use pyo3::{
    exceptions::PyValueError,
    prelude::*,
    types::{PyByteArray, PyBytes},
};
use serde_json::{Value as Json, json};

use crate::{pool, raise, rows::Rows, stages};

/// A model file, and its description in JSON.
type Trained<'py> = (Bound<'py, PyBytes>, String);

/// A private copy of the rows of a fit.
#[pyclass(frozen, module = "dml._native")]
pub(crate) struct Table(LocalTable);

#[pymethods]
impl Table {
    /// Reads rows as an upload does.
    #[new]
    fn new(py: Python<'_>, rows: &Bound<'_, Rows>, target: &str, threads: usize) -> PyResult<Self> {
        let rows = rows.get();
        let table = pool::run(py, threads, |interrupted| {
            let options = rows.read_options(None)?;
            LocalTable::read(options, target, interrupted, &mut |reader, sink| {
                rows.read_dataset(reader, sink)
            })
        })?;
        table.map(Self).map_err(|error| reword(error.into()))
    }

    /// Reads the columns other than the features from `rows`, and shares the features in the sparse `matrix`.
    #[staticmethod]
    fn sparse(
        py: Python<'_>,
        matrix: &Bound<'_, Rows>,
        names: Vec<String>,
        rows: &Bound<'_, Rows>,
        target: &str,
        threads: usize,
    ) -> PyResult<Self> {
        let matrix =
            matrix.get().as_sparse().ok_or_else(|| PyValueError::new_err("expected a sparse matrix"))?;
        let table = Self::new(py, rows, target, threads)?.0.with_sparse_features(names, Arc::clone(matrix));
        table.map(Self).map_err(|error| reword(error.into()))
    }

    /// Returns a table with the same sparse features that can be validated.
    fn packed(&self, py: Python<'_>, target: &str, threads: usize) -> PyResult<Self> {
        let table = pool::run(py, threads, |interrupted| self.0.packed(target, interrupted))?;
        table.map(Self).map_err(|error| reword(error.into()))
    }

    /// Returns the notes of the reading, in JSON.
    fn notes(&self) -> String {
        json!(interface().notes(self.0.notes())).to_string()
    }

    /// Fits one model on all rows. If there are validation sets, calls `observe` after each iteration.
    fn fit<'py>(
        &self,
        py: Python<'py>,
        request: &str,
        sets: Vec<Py<Rows>>,
        observe: Py<PyAny>,
        threads: usize,
    ) -> PyResult<Trained<'py>> {
        let mut watcher = PythonWatcher { sets, observe, classes: Vec::new(), error: None };
        let is_watched = !watcher.sets.is_empty();
        let trained = run(py, request, threads, |request, runner| {
            let watcher = is_watched.then_some(&mut watcher as &mut dyn Watcher);
            let (model, notes) = self.0.fit(request, runner, watcher)?;
            Ok((model, notes, json!({})))
        });
        watcher.error.map_or(trained, Err)
    }

    /// Trains and validates the request's models, and returns the best.
    fn train<'py>(&self, py: Python<'py>, request: &str, threads: usize) -> PyResult<Trained<'py>> {
        run(py, request, threads, |request, runner| {
            let training = self.0.train(request, runner)?;
            let view = json!({ "id": training.model_id, "metrics": training.metrics });
            Ok((training.model, training.notes, view))
        })
    }
}

/// Runs `procedure` without the GIL. It returns a model, its notes, and further fields of its description.
fn run<'py>(
    py: Python<'py>,
    request: &str,
    threads: usize,
    procedure: impl FnOnce(TrainingRequest, &mut Runner<'_>) -> Result<(Model, Vec<Note>, Json), Problem> + Send,
) -> PyResult<Trained<'py>> {
    let work = |cancelled: &AtomicBool| -> Result<(Vec<u8>, String), Problem> {
        let request = serde_json::from_str(request);
        let request = request.map_err(|error| Problem::of(ErrorCode::BadJson, error.to_string()))?;
        let engine = Engine::new(Registry::default());
        let (model, notes, mut view) =
            procedure(request, &mut Runner { engine: &engine, cancelled, on_progress: &mut |_| () })?;
        let predictor = model.predictor(engine.registry());
        view["importance"] =
            json!(predictor.map_err(|error| Problem::internal(error.to_string()))?.importance());
        view["notes"] = json!(interface().notes(&notes));
        view["params"] = json!(model.params);
        view["threshold"] = json!(model.threshold().map(|threshold| threshold.probability));
        Ok((model.to_bytes(), view.to_string()))
    };
    let (file, view) = pool::run(py, threads, work)?.map_err(reword)?;
    Ok((PyBytes::new(py, &file), view))
}

fn interface() -> Interface {
    Interface::new(Syntax::Python, &[OptionGroup::Estimator])
}

fn reword(problem: Problem) -> PyErr {
    raise(Problem { detail: interface().error(&problem.detail), ..problem })
}

/// Passes the predictions for the validation sets to a Python function, which scores them.
struct PythonWatcher {
    sets: Vec<Py<Rows>>,
    observe: Py<PyAny>,
    classes: Vec<String>,
    /// The exception that has ended the fit.
    error: Option<PyErr>,
}

impl PythonWatcher {
    fn fail(&mut self, error: PyErr) -> WorkError {
        self.error = Some(error);
        WorkError::Cancelled
    }
}

impl Watcher for PythonWatcher {
    fn encode(&mut self, predictor: &Predictor<Box<Model>>) -> Result<Vec<Stages>, WorkError> {
        self.classes.clone_from(&predictor.model().classes);
        let sets: Result<Vec<_>, Problem> =
            self.sets.iter().map(|rows| stages::encode(predictor, rows.get())).collect();
        sets.map_err(|problem| self.fail(reword(problem)))
    }

    fn observe(&mut self, predictions: &[Vec<f64>], is_last: bool) -> Result<Option<usize>, WorkError> {
        let kept = Python::try_attach(|py| {
            let arrays: Vec<Bound<'_, PyByteArray>> =
                predictions.iter().map(|values| stages::to_array(py, values)).collect::<PyResult<_>>()?;
            self.observe.bind(py).call1((self.classes.clone(), arrays, is_last))?.extract::<Option<usize>>()
        });
        kept.ok_or(WorkError::Cancelled)?.map_err(|error| self.fail(error))
    }
}
