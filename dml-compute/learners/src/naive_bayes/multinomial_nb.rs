//! Multinomial naive Bayes: within a class, features are event counts from a multinomial distribution
//! (McCallum and Nigam 1998, "A comparison of event models for naive Bayes text classification"). Follows
//! scikit-learn's `MultinomialNB`.
//!
//! Numeric features must be non-negative: a column with a negative training value is rejected by name before
//! the fit starts. Features are not standardized, missing values count as 0, and categories are one-hot
//! encoded.

use dml_core::{Params, Plan, Task};
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use super::counts::{self, ClassCounts};
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, Predict, Reduced, Rows, Scores, SearchDomain,
    Shape, WorkError,
    interface::{
        explain::{ExplainError, Explainer},
        onnx,
    },
    linear_models::softmax::Softmax,
};

/// The `multinomial_nb` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct MultinomialNb;

/// A multinomial naive Bayes model. Its weights are log probabilities, so their magnitudes are not feature
/// importances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MultinomialNbModel(pub Softmax);

impl Learner for MultinomialNb {
    type State = ();
    type Partial = Vec<ClassCounts>;
    type Model = MultinomialNbModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "multinomial_nb",
            about: "Multinomial naive Bayes classifier for count features; values must be non-negative.",
            tasks: vec![Task::Classification],
            params: counts::params().into(),
            default: false,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Counts,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("alpha", SearchDomain::log_uniform(1e-3, 10.0))]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        counts::plan(shape)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        counts::memory(size, 1.0)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        fit.require_two_classes("multinomial_nb")
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<Vec<ClassCounts>, WorkError> {
        let negative = |cell| {
            format!("has the negative number {cell}, but multinomial_nb requires counts: choose gaussian_nb")
        };
        counts::unit(fit, index, |cell| if cell >= 0.0 { Ok(cell) } else { Err(negative(cell)) })
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<Vec<ClassCounts>>,
    ) -> Result<Reduced<(), MultinomialNbModel>, WorkError> {
        let counts = counts::total(fit, &partials)?;
        let alpha = fit.params.float("alpha");
        let row = |(class, prior): (&ClassCounts, f64)| {
            let sums = class.feature_sums(fit);
            let all = sums.iter().map(|sum| sum + alpha).sum::<f64>();
            let logs = sums.iter().map(|sum| libm::log((sum + alpha) / all));
            logs.chain([prior]).collect::<Vec<f64>>()
        };
        let rows = counts.iter().zip(counts::log_priors(fit, &counts)).map(row).collect();
        Ok(Reduced::Done(MultinomialNbModel(Softmax::from_classes(rows))))
    }
}

impl Predict for MultinomialNbModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        self.0.predict(x)
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        self.0.background(rows)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        self.0.explainer(background)
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        self.0.onnx(graph, x)
    }
}
