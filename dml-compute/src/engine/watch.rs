//! Runs a boosting fit that predicts the caller's validation sets after every iteration, and stops when told to.
//!
//! The learner never sees those rows, so the model is that of an ordinary fit with the kept number of iterations.

use dml_core::{JobSpec, Plan, Value, Work};

use super::{Engine, Inputs, fit::finish_model};
use crate::{
    error::WorkError,
    learners::{gradient_boosting::run_watched, trees::TreeEnsemble},
    model::{Model, Predictor, boosting::Stages},
};

/// The owner of the validation sets of a fit.
#[doc(hidden)]
pub trait Watcher {
    /// Returns each validation set, encoded for this model. It is called once.
    fn encode(&mut self, predictor: &Predictor<Box<Model>>) -> Result<Vec<Stages>, WorkError>;

    /// Receives each set's predicted values or probabilities after an iteration, in row-major order. Returns the number
    /// of iterations to keep, which ends the fit.
    fn observe(&mut self, predictions: &[Vec<f64>], is_last: bool) -> Result<Option<usize>, WorkError>;
}

impl Engine {
    /// Like [`Self::run`], for a fit of gradient boosting.
    pub(crate) fn run_watched(
        &self,
        job: &JobSpec,
        inputs: &dyn Inputs,
        watcher: &mut dyn Watcher,
    ) -> Result<Vec<u8>, WorkError> {
        if !matches!(&job.work, Work::Fit { kind, .. } if kind == "gradient_boosting") {
            return Err(WorkError::Input("only gradient_boosting can stop by a validation set".into()));
        }
        let mut job = JobSpec { plan: Plan::sequential(1), ..job.clone() };
        let (kept, partial) = self.with_fit(&job, inputs, |learner, fit, prepared| {
            let mut sets: Vec<Stages> = Vec::new();
            run_watched(fit, &mut |step: &TreeEnsemble, is_last| {
                if sets.is_empty() {
                    let trees = postcard::to_allocvec(step).expect("trees are plain data");
                    let model = Box::new(finish_model(fit, learner, prepared, trees));
                    sets = watcher.encode(&Predictor::new(model, &self.registry)?)?;
                }
                watcher.observe(&Vec::from_iter(sets.iter_mut().map(|set| set.add(step))), is_last)
            })
        })?;
        if let Work::Fit { params, .. } = &mut job.work {
            params.0.insert("n_estimators".into(), Value::Int(kept as i64));
        }
        Ok(self.reduce(&job, 0, None, &[partial], inputs)?.state)
    }
}
