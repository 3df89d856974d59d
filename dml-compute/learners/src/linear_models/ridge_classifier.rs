//! Ridge classifier: one-vs-rest ridge regression on targets of 1 and -1. Binary problems have one output.
//! Follows scikit-learn's `RidgeClassifier`, on standardized features.
//!
//! Softmax turns scores into probabilities, which keep their order but are not calibrated. Fits in one round;
//! see [`super::gram`].

use dml_core::{Params, Plan, Task};

use super::{
    gram::{self, GramStats, LinearModel, TargetEncoding},
    ridge,
    softmax::{Softmax, outputs},
};
use crate::{
    Algorithm, Fit, FitMemory, FitSize, Learner, Param, Reduced, SearchDomain, Shape, SizeError,
    TrainingSize, WorkError,
};

/// The `ridge_classifier` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct RidgeClassifier;

impl Learner for RidgeClassifier {
    type State = ();
    type Partial = GramStats;
    type Model = Softmax;

    fn kind(&self) -> Algorithm {
        let about = "Classifier based on ridge regression; fast, but its probabilities are not calibrated.";
        let params = vec![ridge::alpha_param(), Param::class_weight()];
        Algorithm { tasks: vec![Task::Classification], ..gram::algorithm("ridge_classifier", about, params) }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("alpha", SearchDomain::log_uniform(1e-4, 100.0))]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        gram::plan(shape)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        gram::memory(size, outputs(size.shape.classes))
    }

    fn check_size(&self, _: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        gram::check_size("ridge_classifier", size)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        fit.require_two_classes("ridge_classifier")
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<GramStats, WorkError> {
        gram::unit(fit, index, TargetEncoding::Classes(&fit.class_weights()))
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<GramStats>,
    ) -> Result<Reduced<(), Softmax>, WorkError> {
        let weights = fit.class_weights();
        let moments = GramStats::sum(&partials, fit.rows.width(), TargetEncoding::Classes(&weights))?;
        drop(partials);
        let models = moments.solve_all(fit.params.float("alpha"), fit.interrupt())?;
        let row = |LinearModel { intercept, mut weights }| {
            weights.push(intercept);
            weights
        };
        Ok(Reduced::Done(Softmax::from_fit(fit, models.into_iter().map(row).collect())))
    }
}
