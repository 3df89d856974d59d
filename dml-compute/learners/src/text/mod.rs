//! The `text_linear` algorithm: a linear model of the n-grams of free text, and of the other features.
//!
//! Encoded rows are dense, so the n-grams are not among them. A fit reads the texts with
//! [`Rows::texts`](crate::Rows::texts), and the engine moves the fitted [`NgramScores`] into the model's pipeline. There
//! each text becomes one column per output, which explanations and permutation importance treat like any other.

mod model;
pub mod ngrams;
mod sample;
mod solver;
mod train;
mod tuning;
mod vocabulary;

use dml_core::{Params, Plan, Task};

use self::model::TextModel;
pub use self::{
    model::detach_ngrams,
    vocabulary::{LENGTH_SMOOTHING, NgramScores, NgramVocabulary},
};
use crate::{
    Algorithm, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, Reduced, SearchDomain, Shape,
    WorkError,
};

/// The name of the algorithm.
pub const TEXT_MODEL: &str = "text_linear";

/// The number of text columns that get n-grams.
pub const MAX_TEXTS: usize = 8;
/// The length to which a fit cuts a text.
pub const MAX_TEXT_BYTES: usize = 1 << 16;
/// The limit on the n-grams times the classes.
const MAX_COEFFICIENTS: usize = 1 << 24;

pub(crate) struct TextLinear;

/// Returns the limit on the n-grams of all texts together.
fn max_ngrams(params: &Params, classes: usize) -> usize {
    (params.int("max_ngrams") as usize).min(MAX_COEFFICIENTS / classes.max(1))
}

impl Learner for TextLinear {
    type State = ();
    type Partial = TextModel;
    type Model = TextModel;

    fn kind(&self) -> Algorithm {
        let params = vec![
            Param {
                name: "C",
                about: "Inverse regularization strength; 0 chooses it, and calibrates the model, on held-out rows.",
                domain: Domain::Float { default: 0.0, min: 0.0, max: 1e6 },
            },
            Param {
                name: "char_ngrams",
                about: "Use sequences of 3 and 4 characters besides words and word pairs.",
                domain: Domain::Bool { default: true },
            },
            Param {
                name: "max_ngrams",
                about: "Maximum number of n-grams of all text columns together.",
                domain: Domain::Int { default: 1 << 17, min: 16, max: 1 << 19 },
            },
            Param {
                name: "max_sample_mib",
                about: "Memory for the training rows in MiB; a larger table is sampled.",
                domain: Domain::Int { default: 256, min: 16, max: 1 << 16 },
            },
            Param::class_weight(),
        ];
        Algorithm {
            name: TEXT_MODEL,
            about: "Linear model of the word and character n-grams of free text, and of the other features.",
            tasks: vec![Task::Regression, Task::Classification],
            params,
            default: false,
            parallel: false,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
        }
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("C", SearchDomain::log_uniform(0.1, 1000.0))]
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        let rows = size.shape.rows as f64;
        let classes = size.shape.classes;
        let outputs = classes.max(1) as f64;
        let row_bytes = sample::row_bytes(params, size.width, classes, size.text_bytes);
        // The sample shrinks after each chunk.
        let chunk = size.rows_in(1) * (256.0 + 4.0 * size.width as f64 + size.text_bytes);
        let table = f64::min(rows * row_bytes, sample::budget(params) + chunk);
        let ngrams = f64::min(rows * size.text_bytes, max_ngrams(params, classes) as f64);
        let coefficients = (ngrams + size.width as f64 + 1.0) * outputs;
        let folds = if rows < tuning::MAX_HELD_OUT as f64 { 5.0 } else { 1.0 };
        let of_folds = f64::min(folds * coefficients, tuning::MAX_FOLD_COEFFICIENTS as f64).max(coefficients);
        let held_out = rows.min(tuning::MAX_HELD_OUT as f64) * folds * outputs;
        // Counting the n-grams takes about as much as their entries.
        let counting = f64::min(rows * size.text_bytes * 40.0, sample::budget(params) / 4.0);
        let model = ngrams * (14.0 + 2.0 * outputs) + (size.width as f64 + 1.0) * (64.0 + 8.0 * outputs);
        let peak = table + counting + 8.0 * size.part_values() + 4.0 * (of_folds + held_out) + 3.0 * model;
        FitMemory::new(peak as u64, model as u64)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        match fit.task {
            Task::Regression => Ok(()),
            Task::Classification => fit.require_two_classes(TEXT_MODEL),
        }
    }

    fn unit(&self, fit: &Fit, _: u32, _: u32, (): &()) -> Result<TextModel, WorkError> {
        train::train(fit)
    }

    fn fold(
        &self,
        _: &Fit,
        _: u32,
        (): (),
        mut partials: Vec<TextModel>,
    ) -> Result<Reduced<(), TextModel>, WorkError> {
        let missing = || WorkError::Input(format!("{TEXT_MODEL} expects one work unit"));
        partials.pop().map(Reduced::Done).ok_or_else(missing)
    }
}
