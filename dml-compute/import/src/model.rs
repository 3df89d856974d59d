//! An imported model, whichever library it came from.

use std::fmt;

use dml_compute_base::kernels::{logistic, softmax};
use dml_memory_limit::meter::{self, Purpose};
use rayon::prelude::*;

use crate::{ImportError, Input, error::check_limit};

/// The maximum size of a model file.
pub const MAX_FILE_BYTES: usize = 512 << 20;

/// The maximum number of inputs.
pub(crate) const MAX_INPUTS: usize = 1 << 20;

/// The memory that one input takes while a model is imported or loaded. A file may state no more than their number.
pub const INPUT_BYTES: u64 = 768;

/// Checks the number of inputs against the limit and the available memory. Call it before they are created.
pub(crate) fn check_inputs(count: usize) -> Result<(), ImportError> {
    check_limit(count, MAX_INPUTS, "features")?;
    meter::require(Purpose::Metadata, count as u64 * INPUT_BYTES)
        .map_err(|error| ImportError::Memory(error.to_string()))
}

/// The maximum number of raw scores per row.
pub(crate) const MAX_OUTPUTS: usize = 4096;

/// The maximum number of SHAP values per row.
const MAX_SHAP_VALUES: usize = 1 << 22;

/// The number of rows per parallel batch of predictions.
const ROWS_PER_BATCH: usize = 512;

/// The number of rows per parallel batch of explanations.
const ROWS_PER_SHAP_BATCH: usize = 32;

/// The library that wrote a model file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    /// LightGBM, in its text format.
    LightGbm,
    /// XGBoost, as JSON or UBJSON.
    XgBoost,
    /// CatBoost, as `.cbm` or JSON.
    CatBoost,
}

impl fmt::Display for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LightGbm => "LightGBM",
            Self::XgBoost => "XGBoost",
            Self::CatBoost => "CatBoost",
        })
    }
}

/// The function that converts raw scores to predictions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Link {
    /// The raw score.
    Identity,
    /// `exp(score)`.
    Exp,
    /// `score * abs(score)`.
    SignedSquare,
    /// `ln(1 + exp(score))`.
    Softplus,
    /// The logistic function of each score times this factor. One-vs-all probabilities need not sum to one.
    Logistic(f64),
    /// The softmax of a row's scores.
    Softmax,
    /// One for a positive score, and zero otherwise.
    Step,
}

/// Evaluates trees on the calling thread. Rows are row-major, with one value per input.
pub(crate) trait Scorer: fmt::Debug + Send + Sync {
    /// Writes each row's raw scores, including the base score, to `scores`, which starts as zeros.
    fn raw_scores(&self, rows: &[f64], scores: &mut [f64]);

    /// Writes the result of [`TreeModel::shap`] to `values`, which starts as zeros.
    fn shap(&self, rows: &[f64], values: &mut [f64]) -> Result<(), ImportError>;

    /// Returns the importance of each input.
    fn importance(&self) -> Vec<f64>;
}

/// A tree ensemble that another library trained.
///
/// Its methods take row-major rows with one value per input, as [`Input::encode`] returns them.
#[derive(Debug)]
pub struct TreeModel {
    pub(crate) library: Library,
    pub(crate) objective: String,
    pub(crate) objective_level: Option<f64>,
    pub(crate) trees: usize,
    pub(crate) inputs: Vec<Input>,
    pub(crate) has_input_names: bool,
    pub(crate) classes: Option<Vec<String>>,
    pub(crate) link: Link,
    pub(crate) outputs: usize,
    pub(crate) warnings: Vec<String>,
    pub(crate) scorer: Box<dyn Scorer>,
}

impl TreeModel {
    /// Returns the library that trained the model.
    pub fn library(&self) -> Library {
        self.library
    }

    /// Returns the library's name for the training objective.
    pub fn objective(&self) -> &str {
        &self.objective
    }

    /// Returns the quantile or the Tweedie variance power of the objective, if it has one and the file records it.
    pub fn objective_level(&self) -> Option<f64> {
        self.objective_level
    }

    /// Returns the number of trees up to the best iteration.
    pub fn trees(&self) -> usize {
        self.trees
    }

    /// Returns the inputs, in the order of a row's values.
    pub fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// Returns false if the model was trained on an array, so that its inputs' names are generated.
    pub fn has_input_names(&self) -> bool {
        self.has_input_names
    }

    /// Returns the name under which the library stores a column. LightGBM replaces spaces with underscores.
    pub fn stored_name(&self, column: &str) -> String {
        if self.library == Library::LightGbm { column.replace(' ', "_") } else { column.to_owned() }
    }

    /// Returns the class labels, or `None` for a regression. LightGBM and XGBoost only number their classes.
    pub fn classes(&self) -> Option<&[String]> {
        self.classes.as_deref()
    }

    /// Returns the link function.
    pub fn link(&self) -> Link {
        self.link
    }

    /// Returns the number of raw scores per row.
    pub fn outputs(&self) -> usize {
        self.outputs
    }

    /// Returns what a user must know to get the predictions that the library gives, apart from the inputs that take
    /// [codes](crate::InputKind::Codes).
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the raw scores of each row.
    pub fn raw_scores(&self, rows: &[f64]) -> Vec<f64> {
        self.scores(rows, Link::Identity)
    }

    /// Returns each row's predicted value, or its probability of each class.
    pub fn predict(&self, rows: &[f64]) -> Vec<f64> {
        let scores = self.scores(rows, self.link);
        if self.classes.is_some() && self.outputs == 1 {
            return scores.into_iter().flat_map(|positive| [1.0 - positive, positive]).collect();
        }
        scores
    }

    /// Returns, for each row and raw score, the SHAP value of each input and then the expected score.
    pub fn shap(&self, rows: &[f64]) -> Result<Vec<f64>, ImportError> {
        let width = self.inputs.len();
        let per_row = self.outputs * (width + 1);
        check_limit(per_row, MAX_SHAP_VALUES, "SHAP values per row")?;
        let mut values = vec![0.0; rows.len() / width * per_row];
        rows.par_chunks(ROWS_PER_SHAP_BATCH * width)
            .zip(values.par_chunks_mut(ROWS_PER_SHAP_BATCH * per_row))
            .try_for_each(|(rows, values)| self.scorer.shap(rows, values))?;
        Ok(values)
    }

    /// Returns the importance of each input, unnormalized. For LightGBM and XGBoost, it is the total gain.
    pub fn importance(&self) -> Vec<f64> {
        self.scorer.importance()
    }

    fn scores(&self, rows: &[f64], link: Link) -> Vec<f64> {
        let width = self.inputs.len();
        let mut scores = vec![0.0; rows.len() / width * self.outputs];
        let score_batch = |(rows, scores): (&[f64], &mut [f64])| {
            self.scorer.raw_scores(rows, scores);
            link.apply(scores, self.outputs);
        };
        if rows.len() <= ROWS_PER_BATCH * width {
            score_batch((rows, &mut scores));
        } else {
            let batches = scores.par_chunks_mut(ROWS_PER_BATCH * self.outputs);
            rows.par_chunks(ROWS_PER_BATCH * width).zip(batches).for_each(score_batch);
        }
        scores
    }
}

impl Link {
    fn apply(self, scores: &mut [f64], outputs: usize) {
        let each = scores.iter_mut();
        match self {
            Self::Identity => {}
            Self::Exp => each.for_each(|score| *score = libm::exp(*score)),
            Self::SignedSquare => each.for_each(|score| *score *= score.abs()),
            Self::Softplus => each.for_each(|score| *score = libm::log1p(libm::exp(*score))),
            Self::Logistic(factor) => each.for_each(|score| *score = logistic(factor * *score)),
            Self::Softmax => scores.chunks_exact_mut(outputs).for_each(softmax),
            Self::Step => each.for_each(|score| *score = f64::from(*score > 0.0)),
        }
    }
}

/// Returns the labels of a classifier with this many raw scores, whose file has none.
pub(crate) fn numbered_classes(outputs: usize) -> Vec<String> {
    (0..outputs.max(2)).map(|class| class.to_string()).collect()
}

/// Parses a number that may be quoted or alone in a list. The libraries print 32-bit floats with excess digits.
pub(crate) fn parse_level(text: &str) -> Option<f64> {
    let level: f32 = text.trim_matches(['[', ']', '(', ')', '"', ' ', '\r']).parse().ok()?;
    level.to_string().parse().ok()
}
