//! Runs consecutive rounds of a fit on one machine, keeping the state in memory.

use std::sync::Arc;

use dml_core::{Digest, JobKind, JobSpec, Work};

use super::{
    Engine, Inputs, Preprocessing, check_partial_count, fit::finish_model, kind_of, stage::FitAction,
};
use crate::{
    error::WorkError,
    learner::{Fit, Reduced},
    registry::{AnyLearner, AnyState},
};

/// Increment this whenever a reduce step computes a different state from the same partial results, even if
/// the final model is unchanged.
const REVISION: u32 = 2;

/// A fit that runs locally from round to round, possibly alongside other workers that started from the same
/// state and reduce the same partial results.
///
/// The state stays in the learner's own type, because the cost of serializing it in every round grows with
/// its size. Partial results are valid only for sessions with the same history.
#[doc(hidden)]
pub struct FitSession<'a> {
    engine: &'a Engine,
    job: &'a JobSpec,
    action: FitAction,
    inputs: &'a dyn Inputs,
    origin: Digest,
    round: u32,
    state: AnyState,
}

impl<'a> FitSession<'a> {
    /// Starts a session at `round`. `state` is the output of the previous round, or `None` in the first.
    pub fn new(
        engine: &'a Engine,
        job: &'a JobSpec,
        round: u32,
        state: Option<&[u8]>,
        inputs: &'a dyn Inputs,
    ) -> Result<Self, WorkError> {
        let origin = Digest::of_value(&(REVISION, Digest::of(state.unwrap_or_default())));
        let action = if let JobKind::Stage { stage, recipe, .. } = kind_of(job)? {
            FitAction::of(job, &stage, &recipe, inputs)?
        } else {
            FitAction::Fit(Box::new(job.clone()))
        };
        let state = match &action {
            FitAction::Fit(job) => {
                engine.with_fit(job, inputs, |learner, fit, _| learner.state(fit, state))?
            }
            FitAction::Reuse(_) => Arc::new(()),
        };
        Ok(Self { engine, job, action, inputs, origin, round, state })
    }

    /// Returns a digest of the initial state and the revision of the reduce logic. Sessions of a job that
    /// have the same origin go through the same states.
    pub fn origin(&self) -> Digest {
        self.origin
    }

    /// Returns the current round.
    pub fn round(&self) -> u32 {
        self.round
    }

    /// Runs the given units of the current round. They run one after another, each on all threads, so that
    /// only one shard of the rows needs to be in memory.
    pub fn units(&self, indices: &[u32]) -> Result<Vec<Vec<u8>>, WorkError> {
        let FitAction::Fit(job) = &self.action else { return Ok(vec![Vec::new(); indices.len()]) };
        self.engine.with_fit(job, self.inputs, |learner, fit, _| {
            let unit = |index: &u32| learner.unit(fit, self.round, *index, &self.state);
            indices.iter().map(unit).collect()
        })
    }

    /// Reduces the partial results of all units, given in index order, and advances to the next round.
    /// Returns the model if the fit has finished. On error, the session stays in the current round.
    pub fn reduce(&mut self, partials: &[&[u8]]) -> Result<Option<Vec<u8>>, WorkError> {
        check_partial_count(self.job, partials)?;
        let job = match &self.action {
            FitAction::Fit(job) => job,
            FitAction::Reuse(models) => return self.finish(models.to_model(self.inputs)?),
        };
        let state = self.state.clone();
        let reduced = self.engine.with_fit(job, self.inputs, |learner, fit, prepared| {
            reduce_fit(job, learner, fit, prepared, self.round, state, partials)
        })?;
        match reduced {
            Reduced::Done(model) => self.finish(model),
            Reduced::Next(state) => {
                self.state = state;
                self.round += 1;
                Ok(None)
            }
        }
    }

    fn finish(&self, model: Vec<u8>) -> Result<Option<Vec<u8>>, WorkError> {
        self.engine.calibrate(self.job, model, self.inputs).map(Some)
    }

    /// Serializes the state at the start of the current round, for use on other machines.
    pub fn state(&self) -> Result<Vec<u8>, WorkError> {
        let FitAction::Fit(job) = &self.action else { return Ok(Vec::new()) };
        self.engine.with_fit(job, self.inputs, |learner, _, _| learner.state_bytes(&self.state))
    }
}

/// Reduces a round of a fit to the next state or the serialized model.
pub(super) fn reduce_fit(
    job: &JobSpec,
    learner: &dyn AnyLearner,
    fit: &Fit,
    prepared: &Preprocessing,
    round: u32,
    state: AnyState,
    partials: &[&[u8]],
) -> Result<Reduced<AnyState, Vec<u8>>, WorkError> {
    match learner.fold(fit, round, state, partials)? {
        Reduced::Next(_) if round + 1 >= fit.plan.rounds => {
            let why = format!("the last round of {} produced no model", learner.kind().name);
            Err(WorkError::Corrupt { what: "a fit", why })
        }
        Reduced::Next(state) => Ok(Reduced::Next(state)),
        Reduced::Done(model_bytes) => {
            let mut model = finish_model(fit, learner, prepared, model_bytes);
            if matches!(&job.work, Work::Fit { params, .. } if params.trial_share().is_some()) {
                // The profile also counts the rows outside the trial's sample.
                model.rows = count_rows(fit)?;
            }
            Ok(Reduced::Done(model.to_bytes()))
        }
    }
}

fn count_rows(fit: &Fit) -> Result<u64, WorkError> {
    let mut rows = 0;
    for chunk in 0..fit.rows.chunks() {
        for part in fit.rows.part_iter(chunk)? {
            rows += part?.y.len() as u64;
        }
    }
    Ok(rows)
}
