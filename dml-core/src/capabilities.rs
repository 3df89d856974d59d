//! The kinds of models, and the one table of the operations that each supports.
//!
//! Code that offers or refuses an operation reads this table, instead of testing for a kind. A new kind or operation does not
//! compile until its row or column is complete, here and in the test that tries every operation on every kind.

use crate::{ErrorCode, Params, recipe::ENSEMBLE};

/// The algorithm of an imported ONNX model.
pub const ONNX: &str = "onnx";

/// The algorithm of a model that has its own Python code.
pub const PYTHON: &str = "python";

/// The algorithms of imported tree models.
const TREE_LIBRARIES: [&str; 3] = ["lightgbm", "xgboost", "catboost"];

/// The structure of a model, which decides what can be done with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelKind {
    /// One fit of a built-in or custom algorithm.
    Single,
    /// A weighted combination of single models.
    Ensemble,
    /// The trees of another library, which DML scores itself.
    ImportedTrees,
    /// A graph that ONNX Runtime scores.
    ImportedOnnx,
    /// Python code with its weights, which runs only on workers that allow it.
    ImportedPython,
    /// A model of series, which predicts the steps after its history.
    Forecaster,
}

/// The reason why a kind of model lacks an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsupported {
    pub code: ErrorCode,
    /// The text for the user, with the remedy if there is one.
    pub reason: &'static str,
}

pub type Support = Result<(), Unsupported>;

/// The operations and properties of a kind of model. An algorithm or a particular model may still lack an operation.
#[derive(Debug, Clone, Copy)]
pub struct Capabilities {
    pub partial_dependence: Support,
    /// Prediction intervals, for regression.
    pub intervals: Support,
    pub onnx_export: Support,
    pub json_export: Support,
    /// Being a member of an ensemble. The reason follows the member's name.
    pub combination: Support,
    /// Batch predictions that the cluster computes in work units, and stores.
    pub stored_predictions: Support,
    pub out_of_fold: Support,
    /// Workflows that train a successor, on a deployment's prediction log or on a newer history.
    pub retraining: Support,
    /// The model gives the contribution of each column to a prediction.
    pub explains: bool,
    /// The model predicts without input rows.
    pub forecasts: bool,
    /// The model can predict the rows that it was trained on.
    pub predicts_training_rows: bool,
    /// Each row is evaluated by itself, and the errors count as independent.
    pub has_independent_rows: bool,
}

const YES: Support = Ok(());

const fn no(code: ErrorCode, reason: &'static str) -> Support {
    Err(Unsupported { code, reason })
}

const IMPORTED_INTERVALS: Support =
    no(ErrorCode::NoIntervals, "an imported model has no validation errors; train a model like it");
const IMPORTED_MEMBER: Support = no(ErrorCode::BadEnsemble, "is an imported model, which cannot be combined");
const IMPORTED_FOLDS: Support =
    no(ErrorCode::NotFound, "a registered version has no validation rows: name its training");
const NATIVE_TREES: Support =
    no(ErrorCode::NotExportable, "an imported tree model is available only in the native format");
const NATIVE_PYTHON: Support =
    no(ErrorCode::NotExportable, "a Python model is available only as its package");
const NATIVE_FORECASTER: Support =
    no(ErrorCode::NotExportable, "a forecaster is available only in the native format");

impl ModelKind {
    pub const ALL: [Self; 6] = [
        Self::Single,
        Self::Ensemble,
        Self::ImportedTrees,
        Self::ImportedOnnx,
        Self::ImportedPython,
        Self::Forecaster,
    ];

    /// Returns the kind of a registered version that is known only by its description. A loaded model knows its own.
    pub fn of(algorithm: &str, params: &Params) -> Self {
        match algorithm {
            ONNX => Self::ImportedOnnx,
            PYTHON => Self::ImportedPython,
            _ if TREE_LIBRARIES.contains(&algorithm) => Self::ImportedTrees,
            _ => Self::of_trained(algorithm, params),
        }
    }

    /// Returns the kind of a model of a training, whose custom algorithm may have the name of a library.
    pub fn of_trained(algorithm: &str, params: &Params) -> Self {
        match algorithm {
            _ if params.is_forecast() => Self::Forecaster,
            ENSEMBLE => Self::Ensemble,
            _ => Self::Single,
        }
    }

    pub const fn capabilities(self) -> Capabilities {
        use ErrorCode::{BadEnsemble, BadForecast, ImportedModel, NotExplainable, NotExportable};
        match self {
            Self::Single => Capabilities {
                partial_dependence: YES,
                intervals: YES,
                onnx_export: YES,
                json_export: YES,
                combination: YES,
                stored_predictions: YES,
                out_of_fold: YES,
                retraining: YES,
                explains: true,
                forecasts: false,
                predicts_training_rows: true,
                has_independent_rows: true,
            },
            Self::Ensemble => Capabilities {
                partial_dependence: YES,
                intervals: YES,
                onnx_export: YES,
                json_export: YES,
                combination: no(BadEnsemble, "is itself an ensemble, and ensembles cannot be nested"),
                stored_predictions: YES,
                out_of_fold: YES,
                retraining: YES,
                explains: true,
                forecasts: false,
                predicts_training_rows: true,
                has_independent_rows: true,
            },
            Self::ImportedTrees => Capabilities {
                partial_dependence: YES,
                intervals: IMPORTED_INTERVALS,
                onnx_export: NATIVE_TREES,
                json_export: NATIVE_TREES,
                combination: IMPORTED_MEMBER,
                stored_predictions: YES,
                out_of_fold: IMPORTED_FOLDS,
                retraining: YES,
                explains: true,
                forecasts: false,
                predicts_training_rows: true,
                has_independent_rows: true,
            },
            Self::ImportedOnnx => Capabilities {
                partial_dependence: YES,
                intervals: IMPORTED_INTERVALS,
                onnx_export: YES,
                json_export: no(
                    NotExportable,
                    "an imported model is available only as its ONNX file: download that, or serve it with `dml deploy`",
                ),
                combination: IMPORTED_MEMBER,
                // The results of a job must be bit-identical on every worker.
                stored_predictions: no(
                    ImportedModel,
                    "an ONNX model has no stored predictions: use `dml predict`, or `dml deploy` and `dml task submit`",
                ),
                out_of_fold: IMPORTED_FOLDS,
                retraining: YES,
                explains: false,
                forecasts: false,
                predicts_training_rows: true,
                has_independent_rows: true,
            },
            Self::ImportedPython => Capabilities {
                // Pages show the curves, and no page may run a user's code.
                partial_dependence: no(NotExplainable, "a Python model has no partial dependence"),
                onnx_export: NATIVE_PYTHON,
                json_export: NATIVE_PYTHON,
                stored_predictions: no(
                    ImportedModel,
                    "a Python model has no stored predictions: use `dml deploy` and `dml task submit`",
                ),
                ..Self::ImportedOnnx.capabilities()
            },
            Self::Forecaster => Capabilities {
                partial_dependence: no(NotExplainable, "a forecaster has no partial dependence"),
                intervals: YES,
                onnx_export: NATIVE_FORECASTER,
                json_export: NATIVE_FORECASTER,
                combination: no(BadEnsemble, "is a forecaster, which cannot be combined"),
                stored_predictions: YES,
                out_of_fold: no(
                    BadForecast,
                    "a forecaster has no out-of-fold predictions: see the backtest of a series in its plot",
                ),
                retraining: YES,
                explains: false,
                forecasts: true,
                predicts_training_rows: false,
                has_independent_rows: false,
            },
        }
    }
}
