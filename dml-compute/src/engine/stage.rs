//! Execution of the [stages](Stage) of a recipe.

use dml_core::{Digest, JobSpec, Recipe, Split, Work, recipe::Stage};

use super::{
    Engine, Inputs, RoundOutcome,
    prepare::Scan,
    selection::{
        finish::{Finish, ValidationModels, assemble},
        race::{Shortlister, is_finalist, is_trial_complete, shorten},
        select::Selector,
    },
};
use crate::error::WorkError;

/// The work of a job that fits a model.
pub(super) enum FitAction {
    /// Run this fit.
    Fit(Box<JobSpec>),
    /// Finish in the first reduce step, without any work in the units.
    Reuse(ValidationModels),
}

impl FitAction {
    /// Resolves a stage that fits a model to an ordinary fit or to models that exist. Any other job stays as it is.
    pub(super) fn of(
        job: &JobSpec,
        stage: &Stage,
        recipe: &Recipe,
        inputs: &dyn Inputs,
    ) -> Result<Self, WorkError> {
        let mut fit = Box::new(job.clone());
        let Work::Fit { kind, params, .. } = &mut fit.work else { return Ok(Self::Fit(fit)) };
        if matches!(stage, Stage::Trial | Stage::SampledTrial { .. }) {
            *params = recipe.apply(params);
            shorten(kind, params);
            params.mark_trial();
            if let Stage::SampledTrial { sample, .. } = stage {
                params.set_trial_sample(*sample);
            }
        } else if let Stage::Advance { index, trial, shortlist, .. } = stage {
            let is_complete = recipe.race.is_some_and(|race| is_trial_complete(kind, race));
            if is_complete || !is_finalist(*index, *shortlist, inputs)? {
                return Ok(Self::Reuse(ValidationModels::unchanged(*trial)));
            }
            *params = recipe.apply(params);
        } else if let Stage::Finish { candidate, selection } = stage {
            // An eliminated model is refitted as it was validated.
            if let Some(shortlist) = candidate.shortlist
                && !is_finalist(candidate.index, shortlist, inputs)?
            {
                shorten(kind, params);
            }
            match Finish::decide(recipe, params, candidate, *selection, inputs)? {
                Finish::Refit(resolved) => *params = resolved,
                Finish::Reuse(models) => return Ok(Self::Reuse(models)),
            }
        }
        Ok(Self::Fit(fit))
    }
}

/// Runs the work units and reduce steps of a stage.
pub(super) struct StageRunner<'a> {
    pub(super) engine: &'a Engine,
    pub(super) job: &'a JobSpec,
    pub(super) stage: Stage,
    pub(super) recipe: Recipe,
    pub(super) inputs: &'a dyn Inputs,
}

impl StageRunner<'_> {
    pub(super) fn unit(self, round: u32, index: u32, state: Option<&[u8]>) -> Result<Vec<u8>, WorkError> {
        let Self { engine, job, stage, recipe, inputs } = self;
        let dataset = inputs.dataset(job.work.dataset())?;
        match stage {
            Stage::Finish { .. } | Stage::Trial | Stage::SampledTrial { .. } | Stage::Advance { .. } => {
                match FitAction::of(job, &stage, &recipe, inputs)? {
                    FitAction::Fit(job) => engine.fit_unit(&job, round, index, state, inputs),
                    FitAction::Reuse(_) => Ok(Vec::new()),
                }
            }
            Stage::Survey => Scan::new(job, &recipe, &dataset, inputs)?.survey_unit(index),
            Stage::Profile { survey } => {
                Scan::new(job, &recipe, &dataset, inputs)?.profile_unit(&inputs.blob(survey)?, index)
            }
            Stage::Sample { profile, .. } => engine.sample_unit(job, (&recipe, profile), index, inputs),
            Stage::Select { .. } => {
                Selector::new(&engine.registry, job, &stage, recipe, &dataset, inputs)?.unit(index)
            }
            Stage::Shortlist { .. } => {
                Shortlister::new(job, &stage, &recipe, inputs)?.unit(&engine.registry, index)
            }
            Stage::Evaluate { models, .. } => {
                engine.unit(&evaluation(job, models)?, round, index, state, inputs)
            }
            Stage::Assemble { .. } => Ok(Vec::new()),
            _ => Err(unknown_stage()),
        }
    }

    pub(super) fn reduce(
        self,
        round: u32,
        state: Option<&[u8]>,
        partials: &[&[u8]],
    ) -> Result<RoundOutcome, WorkError> {
        let Self { engine, job, stage, recipe, inputs } = self;
        let dataset = || inputs.dataset(job.work.dataset());
        let result = match stage {
            Stage::Finish { .. } | Stage::Trial | Stage::SampledTrial { .. } | Stage::Advance { .. } => {
                match FitAction::of(job, &stage, &recipe, inputs)? {
                    FitAction::Fit(job) => return engine.fit_reduce(&job, round, state, partials, inputs),
                    FitAction::Reuse(models) => models.to_model(inputs),
                }
            }
            Stage::Survey => Scan::new(job, &recipe, &*dataset()?, inputs)?.survey_reduce(partials),
            Stage::Profile { survey } => {
                Scan::new(job, &recipe, &*dataset()?, inputs)?.profile_reduce(&inputs.blob(survey)?, partials)
            }
            Stage::Sample { .. } => Ok(partials.concat()),
            Stage::Select { .. } => {
                Selector::new(&engine.registry, job, &stage, recipe, &*dataset()?, inputs)?.reduce(partials)
            }
            Stage::Shortlist { .. } => Shortlister::new(job, &stage, &recipe, inputs)?.reduce(partials),
            Stage::Evaluate { models, .. } => {
                return engine.reduce(&evaluation(job, models)?, round, state, partials, inputs);
            }
            Stage::Assemble { selection, models } => assemble(&recipe, selection, &models, inputs),
            _ => Err(unknown_stage()),
        };
        Ok(RoundOutcome { state: result?, finished: true })
    }
}

/// Resolves [`Stage::Evaluate`] to an ordinary evaluation.
fn evaluation(job: &JobSpec, models: Vec<(Digest, Split)>) -> Result<JobSpec, WorkError> {
    let Work::Fit { problem, .. } = &job.work else { return Err(unknown_stage()) };
    let work = Work::Evaluate { problem: problem.clone(), models };
    Ok(JobSpec { parent: job.parent, role: job.role.clone(), work, plan: job.plan })
}

/// The error is retryable, because another worker may know the stage.
pub(super) fn unknown_stage() -> WorkError {
    WorkError::Unavailable("this worker does not support the job's stage".into())
}
