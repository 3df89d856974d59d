//! Recognizes the jobs that races with different budgets have in common.
//!
//! Such jobs differ in the settings of their race, which a model records among its hyperparameters. Those settings affect
//! a fit only through the job that it [resolves to](FitAction::of).

use dml_core::{
    Digest, JobKind, JobSpec, Params, Recipe, Work,
    recipe::{Race, Stage},
};

use super::{Engine, Inputs, kind_of, stage::FitAction};
use crate::{error::WorkError, model::Model};

impl Engine {
    /// Returns a key that jobs share if the result of one can be [adapted](Self::adapt_result) to the other, or `None` for
    /// a job that is never reused. `origin` maps a model to the key of the job that fitted it, or to itself.
    #[doc(hidden)]
    pub fn reuse_key(
        job: &JobSpec,
        origin: &dyn Fn(Digest) -> Digest,
        inputs: &dyn Inputs,
    ) -> Result<Option<Digest>, WorkError> {
        let JobKind::Stage { stage, recipe, .. } = kind_of(job)? else { return Ok(None) };
        if recipe.race.is_none() {
            return Ok(None);
        }
        let key = match &stage {
            Stage::Survey | Stage::Profile { .. } => Digest::of_value(&(without_race(&job.work), job.plan)),
            Stage::Evaluate { models, .. } => {
                let Work::Fit { problem, .. } = &job.work else { return Ok(None) };
                let models = Vec::from_iter(models.iter().map(|(model, split)| (origin(*model), split)));
                Digest::of_value(&(problem, models, job.plan))
            }
            Stage::Trial | Stage::SampledTrial { .. } | Stage::Advance { .. } | Stage::Finish { .. } => {
                let FitAction::Fit(fit) = FitAction::of(job, &stage, &recipe, inputs)? else {
                    return Ok(None);
                };
                // A final model is calibrated on its validation models.
                let validation = if let Stage::Finish { candidate, .. } = &stage {
                    let models = Vec::from_iter(candidate.models.iter().copied().map(origin));
                    Some((models, candidate.report, &candidate.splits))
                } else {
                    None
                };
                // The number of rounds is only an upper bound, which follows from the untrimmed iterations.
                Digest::of_value(&(without_race(&fit.work), job.plan.units, validation))
            }
            Stage::Select { .. } | Stage::Assemble { .. } | Stage::Shortlist { .. } | _ => return Ok(None),
        };
        Ok(Some(key))
    }

    /// Returns the result of `job`, given that of a job with the same [key](Self::reuse_key).
    #[doc(hidden)]
    pub fn adapt_result(job: &JobSpec, result: &[u8]) -> Result<Vec<u8>, WorkError> {
        let (Work::Fit { params, .. }, true) = (&job.work, job.work.produces_model()) else {
            return Ok(result.into());
        };
        let mut model = Model::from_bytes(result)?;
        set_race(&mut model.params, Recipe::from_params(params).race);
        Ok(model.to_bytes())
    }
}

/// Returns `work` with fixed settings for its race, and the share of the rows that those had selected.
fn without_race(work: &Work) -> (Work, Option<f64>) {
    let mut work = work.clone();
    let Work::Fit { params, .. } = &mut work else { return (work, None) };
    let share = params.trial_share();
    params.unmark_trial();
    set_race(params, Some(Race::new(1, 1)));
    (work, share)
}

/// Replaces the settings of a race, and keeps the entries that belong to neither the recipe nor the algorithm.
fn set_race(params: &mut Params, race: Option<Race>) {
    let mut recipe = Recipe::from_params(params);
    recipe.race = race;
    params.0.extend(recipe.apply(&Params::default()).0);
}
