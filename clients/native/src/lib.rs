//! The Python extension module `dml._native`, which fits models and predicts inside the interpreter's process.
//!
//! Its callers are `_loaded_model.py` and `_estimator_fit.py` in `clients/python/dml`, where `_native.pyi` declares its
//! interface.

mod fit;
mod pool;
mod predict;
mod rows;
mod stages;

use dml_compute::{
    Model, Registry,
    import::{self, Spec},
    model::Predictor,
};
use dml_core::Note;
use dml_net_protocol::problem::Problem;
use pyo3::{create_exception, exceptions::PyException, prelude::*, types::PyByteArray};
use serde_json::json;

use crate::{predict::Options, rows::Rows, stages::Stages};

create_exception!(_native, Error, PyException, "An error whose argument is a problem in JSON.");

/// Number of rows below which waking further threads takes longer than predicting.
const MIN_PARALLEL_ROWS: usize = 16;

/// The name, values and labels of a [`predict::Column`].
type PyColumn<'py> = (String, Bound<'py, PyByteArray>, Option<Vec<String>>);

/// A model that is loaded for prediction.
#[pyclass(frozen, name = "Model", module = "dml._native")]
struct LoadedModel {
    predictor: Predictor<Box<Model>>,
    notes: Vec<Note>,
}

#[pymethods]
impl LoadedModel {
    /// Returns the features, the classes and the notes of the import, in JSON.
    fn describe(&self) -> String {
        let classes = &self.predictor.model().classes;
        json!({ "columns": self.predictor.signature().columns, "classes": classes, "notes": self.notes })
            .to_string()
    }

    /// Returns the coefficients of a linear model, or `null`, in JSON.
    fn coefficients(&self) -> String {
        json!(self.predictor.coefficients()).to_string()
    }

    /// Returns the number of splits on each feature, or `None` for an ensemble.
    fn split_counts(&self) -> Option<Vec<(String, u64)>> {
        self.predictor.split_counts()
    }

    /// Returns the number of iterations of a single booster.
    fn iterations(&self) -> Option<u32> {
        self.predictor.boosting_iterations()
    }

    /// Returns true if the model takes sparse rows.
    fn reads_sparse(&self) -> bool {
        self.predictor.reads_sparse()
    }

    /// Encodes rows, to predict them after each boosting iteration.
    fn stages(&self, py: Python<'_>, rows: &Bound<'_, Rows>, threads: usize) -> PyResult<Stages> {
        let rows = rows.get();
        pool::run(py, threads, |_| Stages::new(&self.predictor, rows))?.map_err(raise)
    }

    /// Returns the columns of the predictions, and the notes in JSON if there are any.
    fn predict<'py>(
        &self,
        py: Python<'py>,
        rows: &Bound<'py, Rows>,
        options: Options,
        threads: usize,
    ) -> PyResult<(Vec<PyColumn<'py>>, Option<String>)> {
        let rows = rows.get();
        let is_small = rows.count().is_some_and(|count| count < MIN_PARALLEL_ROWS);
        let threads = if is_small { 1 } else { threads };
        let result =
            pool::run(py, threads, |interrupted| predict::run(&self.predictor, rows, &options, interrupted))?;
        let (columns, notes) = result.map_err(raise)?;
        let columns = columns
            .into_iter()
            .map(|column| (column.name, PyByteArray::new(py, &column.values), column.labels));
        Ok((columns.collect(), (!notes.is_empty()).then(|| json!(notes).to_string())))
    }
}

/// Loads a model file. Returns `None` for an ONNX model, which needs the program.
#[pyfunction]
fn load(py: Python<'_>, file: &[u8], threads: usize) -> PyResult<Option<LoadedModel>> {
    pool::run(py, threads, |_| parse(file))?.map_err(raise)
}

fn parse(file: &[u8]) -> Result<Option<LoadedModel>, Problem> {
    let imported = import::from_bytes(file.to_vec(), &Spec::new()).map_err(bad_model)?;
    let notes = imported.notes.clone();
    let Ok(model) = imported.into_model() else { return Ok(None) };
    let predictor = Predictor::new(Box::new(model), &Registry::default()).map_err(bad_model)?;
    // The first call builds the signature, which must not happen outside the pool.
    predictor.signature();
    Ok(Some(LoadedModel { predictor, notes }))
}

fn bad_model(error: impl std::error::Error) -> Problem {
    Problem::unprocessable("bad-model", error.to_string())
}

fn raise(problem: Problem) -> PyErr {
    Error::new_err(json!(problem).to_string())
}

#[pymodule]
#[pyo3(name = "_native")]
fn native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<LoadedModel>()?;
    module.add_class::<Rows>()?;
    module.add_class::<fit::Table>()?;
    module.add_class::<Stages>()?;
    module.add_function(wrap_pyfunction!(load, module)?)?;
    module.add("Error", module.py().get_type::<Error>())
}
