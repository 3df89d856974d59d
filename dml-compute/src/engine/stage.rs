//! Execution of the [stages](Stage) of a recipe.

use dml_core::{JobSpec, Params, Work, recipe::Stage};

use super::{
    Engine, Inputs, RoundOutcome,
    finish::{Finish, ValidationModels, assemble},
    prepare::Scan,
    select::Selector,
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
    /// Resolves [`Stage::Finish`] to an ordinary fit or to models that exist. Any other job stays as it is.
    pub(super) fn of(job: &JobSpec, inputs: &dyn Inputs) -> Result<Self, WorkError> {
        let mut fit = Box::new(job.clone());
        if let (Some(Stage::Finish { candidate, selection }), Work::Fit { params, .. }) =
            (Stage::of(&job.work), &mut fit.work)
        {
            match Finish::decide(params, &candidate, selection, inputs)? {
                Finish::Refit(resolved) => *params = resolved,
                Finish::Reuse(models) => return Ok(Self::Reuse(models)),
            }
        }
        Ok(Self::Fit(fit))
    }
}

impl Engine {
    /// Runs a work unit of a [`Work::Fit`].
    pub(super) fn stage_unit(
        &self,
        job: &JobSpec,
        round: u32,
        index: u32,
        state: Option<&[u8]>,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let dataset = inputs.dataset(job.work.dataset())?;
        match Stage::of(&job.work) {
            None | Some(Stage::Finish { .. }) => match FitAction::of(job, inputs)? {
                FitAction::Fit(job) => self.fit_unit(&job, round, index, state, inputs),
                FitAction::Reuse(_) => Ok(Vec::new()),
            },
            Some(Stage::Survey) => Scan::new(job, &dataset, inputs)?.survey_unit(index),
            Some(Stage::Profile { survey }) => {
                Scan::new(job, &dataset, inputs)?.profile_unit(Some(survey), index)
            }
            Some(stage @ Stage::Select { .. }) => {
                Selector::new(&self.registry, job, &stage, &dataset, inputs)?.unit(index)
            }
            Some(Stage::Assemble { .. }) => Ok(Vec::new()),
            Some(_) => Err(unknown_stage()),
        }
    }

    /// Runs a reduce step of a [`Work::Fit`].
    pub(super) fn stage_reduce(
        &self,
        job: &JobSpec,
        round: u32,
        state: Option<&[u8]>,
        partials: &[&[u8]],
        inputs: &dyn Inputs,
    ) -> Result<RoundOutcome, WorkError> {
        let dataset = || inputs.dataset(job.work.dataset());
        let result = match Stage::of(&job.work) {
            None | Some(Stage::Finish { .. }) => match FitAction::of(job, inputs)? {
                FitAction::Fit(job) => return self.fit_reduce(&job, round, state, partials, inputs),
                FitAction::Reuse(models) => models.to_model(inputs),
            },
            Some(Stage::Survey) => Scan::new(job, &*dataset()?, inputs)?.survey_reduce(partials),
            Some(Stage::Profile { survey }) => {
                Scan::new(job, &*dataset()?, inputs)?.profile_reduce(Some(survey), partials)
            }
            Some(stage @ Stage::Select { .. }) => {
                Selector::new(&self.registry, job, &stage, &*dataset()?, inputs)?.reduce(partials)
            }
            Some(Stage::Assemble { selection, models }) => {
                assemble(params_of(job)?, selection, &models, inputs)
            }
            Some(_) => Err(unknown_stage()),
        };
        Ok(RoundOutcome { state: result?, finished: true })
    }
}

fn params_of(job: &JobSpec) -> Result<&Params, WorkError> {
    let Work::Fit { params, .. } = &job.work else { return Err(unknown_stage()) };
    Ok(params)
}

/// The error is retryable, because another worker may know the stage.
pub(super) fn unknown_stage() -> WorkError {
    WorkError::Unavailable("this worker does not support the job's stage".into())
}
