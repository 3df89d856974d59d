//! The ridge classifier: ridge regression of 1 for rows of a class and -1 for others, a class at a time (two classes share
//! one regression); the class with the greatest value wins. As scikit-learn's `RidgeClassifier`, on standardised features.
//!
//! The values are made into probabilities by the softmax, which keeps their order but is not calibrated. One round: see
//! [`super::gram`].

use dml_core::{Params, Plan, Task};

use super::{
    gram::{self, GramStats, LinearModel, TargetEncoding},
    ridge,
    softmax::Softmax,
};
use crate::{
    algorithm::{Algorithm, Param},
    error::WorkError,
    learner::{Fit, Learner, Reduced, Shape},
};

/// The kind `ridge_classifier`.
#[derive(Debug, Clone, Copy, Default)]
pub struct RidgeClassifier;

impl Learner for RidgeClassifier {
    type State = ();
    type Partial = GramStats;
    type Model = Softmax;

    fn kind(&self) -> Algorithm {
        let about = "Ridge regression of which class a row is of: quick, and best if it need not be sure.";
        let params = vec![ridge::alpha_param(), Param::class_weight()];
        Algorithm { tasks: vec![Task::Classification], ..gram::algorithm("ridge_classifier", about, params) }
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        gram::plan(shape)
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
        let found = moments.solve_all(fit.params.float("alpha"))?;
        let row = |LinearModel { intercept, mut weights }| {
            weights.push(intercept);
            weights
        };
        Ok(Reduced::Done(Softmax::from_fit(fit, found.into_iter().map(row).collect())))
    }
}
