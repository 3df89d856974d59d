//! Rounds of a fit, one after the other on one machine.

use dml_core::{Digest, JobSpec};
use rayon::prelude::*;

use super::{Engine, Inputs, Preprocessing, check_count, finish_model};
use crate::{
    error::WorkError,
    learner::{Fit, Reduced},
    registry::{AnyLearner, AnyState},
};

/// To be raised whenever a fold comes to another state from the same partials, even if the model in the end is the same.
const REVISION: u32 = 2;

/// A fit that goes on here from round to round, perhaps beside others that have begun with the same bytes and fold the same
/// partials. Its state stays as the learner has it: to write and to read it each time would take the longer, the more
/// there is in it. Partials are for those who have come the same way.
#[doc(hidden)]
pub struct FitSession<'a> {
    engine: &'a Engine,
    job: &'a JobSpec,
    inputs: &'a dyn Inputs,
    origin: Digest,
    round: u32,
    state: AnyState,
}

impl<'a> FitSession<'a> {
    /// Begins with a round. The state is that of the round before; none in the first.
    pub fn new(
        engine: &'a Engine,
        job: &'a JobSpec,
        round: u32,
        state: Option<&[u8]>,
        inputs: &'a dyn Inputs,
    ) -> Result<Self, WorkError> {
        let origin = Digest::of_value(&(REVISION, Digest::of(state.unwrap_or_default())));
        let state = engine.with_fit(job, inputs, |learner, fit, _| learner.state(fit, state))?;
        Ok(Self { engine, job, inputs, origin, round, state })
    }

    /// What those of a job have in common who go the same way: the state that they began with, and how their version folds.
    pub fn origin(&self) -> Digest {
        self.origin
    }

    /// The round that is under way.
    pub fn round(&self) -> u32 {
        self.round
    }

    /// Several units of the round, on all threads.
    pub fn units(&self, indices: &[u32]) -> Result<Vec<Vec<u8>>, WorkError> {
        self.engine.with_fit(self.job, self.inputs, |learner, fit, _| {
            let unit = |index: &u32| learner.unit(fit, self.round, *index, &self.state);
            indices.par_iter().map(unit).collect()
        })
    }

    /// The end of the round: the partials of all its units, in index order. Gives the model if that is finished. With an
    /// error the round is still under way.
    pub fn reduce(&mut self, partials: &[&[u8]]) -> Result<Option<Vec<u8>>, WorkError> {
        check_count(self.job, partials)?;
        let state = self.state.clone();
        let folded = self.engine.with_fit(self.job, self.inputs, |learner, fit, prepared| {
            reduce_fit(learner, fit, prepared, self.round, state, partials)
        })?;
        match folded {
            Reduced::Done(model) => Ok(Some(model)),
            Reduced::Next(state) => {
                self.state = state;
                self.round += 1;
                Ok(None)
            }
        }
    }

    /// The state that the round begins with, for other machines.
    pub fn state(&self) -> Result<Vec<u8>, WorkError> {
        self.engine.with_fit(self.job, self.inputs, |learner, _, _| learner.state_bytes(&self.state))
    }
}

/// The end of a round: the next state, or the bytes of the model.
pub(super) fn reduce_fit(
    learner: &dyn AnyLearner,
    fit: &Fit,
    prepared: &Preprocessing,
    round: u32,
    state: AnyState,
    partials: &[&[u8]],
) -> Result<Reduced<AnyState, Vec<u8>>, WorkError> {
    match learner.fold(fit, round, state, partials)? {
        Reduced::Next(_) if round + 1 >= fit.plan.rounds => {
            let why = format!("the last round of {} gave no model", learner.kind().name);
            Err(WorkError::Corrupt { what: "a fit", why })
        }
        Reduced::Next(state) => Ok(Reduced::Next(state)),
        Reduced::Done(learned) => Ok(Reduced::Done(finish_model(fit, learner, prepared, learned).to_bytes())),
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `FitSession`")]
pub type Rounds<'a> = FitSession<'a>;

impl<'a> FitSession<'a> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `reduce`")]
    pub fn fold(&mut self, partials: &[&[u8]]) -> Result<Option<Vec<u8>>, WorkError> {
        self.reduce(partials)
    }
}
