//! Bernoulli naive Bayes: within a class, features are independent binary variables (Maron 1961, "Automatic
//! indexing"; McCallum and Nigam 1998). Follows scikit-learn's `BernoulliNB`.
//!
//! Numeric features are standardized first, so a `binarize` threshold of 0 is their mean. One-hot columns
//! keep their values at that threshold.

use dml_core::{Params, Plan, Task};
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use super::counts::{self, ClassCounts};
use crate::{
    Algorithm, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, Predict, Reduced, Scores,
    SearchDomain, Shape, WorkError, interface::onnx, linear_models::softmax::Softmax,
};

/// The `bernoulli_nb` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct BernoulliNb;

/// A linear classifier over binarized features.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BernoulliNbModel {
    /// Binarization threshold: values above it become 1, others 0.
    pub threshold: f64,
    /// The classifier applied to the binarized features.
    pub softmax: Softmax,
}

impl Learner for BernoulliNb {
    type State = ();
    type Partial = Vec<ClassCounts>;
    type Model = BernoulliNbModel;

    fn kind(&self) -> Algorithm {
        let [alpha, fit_prior] = counts::params();
        let binarize = Param {
            name: "binarize",
            about: "Threshold above which a feature counts as 1. Numeric features are standardized, so 0 is their mean.",
            domain: Domain::Float { default: 0.0, min: -1e12, max: 1e12 },
        };
        Algorithm {
            name: "bernoulli_nb",
            about: "Bernoulli naive Bayes classifier for binary or binarized features.",
            tasks: vec![Task::Classification],
            params: vec![alpha, binarize, fit_prior],
            default: false,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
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
        fit.require_two_classes("bernoulli_nb")
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<Vec<ClassCounts>, WorkError> {
        let threshold = fit.params.float("binarize");
        counts::unit(fit, index, |cell| Ok(f64::from(u8::from(cell > threshold))))
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<Vec<ClassCounts>>,
    ) -> Result<Reduced<(), BernoulliNbModel>, WorkError> {
        let counts = counts::total(fit, &partials)?;
        let alpha = fit.params.float("alpha");
        let row = |(class, prior): (&ClassCounts, f64)| {
            let rows = class.weight(fit);
            let sums = class.feature_sums(fit);
            let off = |sum: &f64| libm::log((rows - sum + alpha) / (rows + 2.0 * alpha));
            let on = |sum: &f64| libm::log((sum + alpha) / (rows + 2.0 * alpha));
            let weights = sums.iter().map(|sum| on(sum) - off(sum));
            let intercept = prior + sums.iter().map(off).sum::<f64>();
            weights.chain([intercept]).collect::<Vec<f64>>()
        };
        let rows = counts.iter().zip(counts::log_priors(fit, &counts)).map(row).collect();
        let threshold = fit.params.float("binarize");
        Ok(Reduced::Done(BernoulliNbModel { threshold, softmax: Softmax::from_classes(rows) }))
    }
}

impl Predict for BernoulliNbModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        self.softmax.predict(&x.mapv(|cell| f64::from(u8::from(cell > self.threshold))))
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let threshold = graph.doubles(&[], &[self.threshold]);
        let one = graph.doubles(&[], &[1.0]);
        let zero = graph.doubles(&[], &[0.0]);
        let on = graph.node("Greater", &[x, threshold], &[]);
        let binarized = graph.node("Where", &[on, one, zero], &[]);
        self.softmax.onnx(graph, binarized)
    }
}
