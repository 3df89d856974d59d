//! Training within a time limit.
//!
//! A training's result never depends on time, so the limit chooses among trainings with growing budgets. Identical
//! requests share a training, which the limit may cancel only if nobody else has submitted it. An earlier submission shows
//! as the note `training-joined`. A later one replaces the unique temporary name under which each training starts.

use std::time::Duration;

use dml_core::{ErrorCode, RecordKind, training::State};
use dml_net_protocol::{
    problem::Problem,
    random::random,
    view::{Note, TrainingDetails, TrainingRequest},
};
use tokio::time::{Instant, timeout};

use crate::{Client, ClientError};

const TEMPORARY_PREFIX: &str = "time-limit-";

/// The result of [`Client::train_within`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LimitedTraining {
    /// The training with the largest budget that succeeded in time, or else the first one in its final state.
    pub training: TrainingDetails,
    /// The request that reproduces it without a time limit.
    pub request: TrainingRequest,
}

impl Client {
    /// Runs the [budget ladder](TrainingRequest::budget_ladder) of a request until `limit` has passed, and
    /// [abandons](Self::abandon_training) the training that is then running. Calls `on_update` with every observed state.
    ///
    /// Fails with `no-model-yet` if even the first training does not end in time.
    pub async fn train_within(
        &self,
        request: &TrainingRequest,
        limit: Duration,
        mut on_update: impl FnMut(&TrainingDetails),
    ) -> Result<LimitedTraining, ClientError> {
        let started = Instant::now();
        let mut best: Option<LimitedTraining> = None;
        for request in request.budget_ladder().map_err(Problem::from)? {
            let remaining = limit.saturating_sub(started.elapsed());
            let Some(training) = self.train_or_abandon(&request, remaining, &mut on_update).await? else {
                break;
            };
            if training.state != State::Succeeded {
                let Some(best) = &mut best else { return Ok(LimitedTraining { training, request }) };
                let message = format!("the training {} with a larger budget did not succeed", training.id);
                best.training.notes.insert(0, Note::warning("larger-budget-failed", message));
                break;
            }
            best = Some(LimitedTraining { training, request });
        }
        let detail = "even the smallest budget did not finish within the time limit: repeat the request to resume it, \
                      raise the limit, or use fewer rows";
        let mut best = best.ok_or_else(|| Problem::of(ErrorCode::NoModelYet, detail))?;
        let budget = best.request.options.budget.unwrap_or(1.0);
        let message = format!("to reproduce this result, replace the time limit with a budget of {budget}");
        best.training.notes.push(Note::info("time-limit-budget", message));
        Ok(best)
    }

    /// Cancels a training that [`Self::train_within`] has started, unless another request has submitted it too. `created` is
    /// the first state that `on_update` received for it.
    pub async fn abandon_training(&self, created: &TrainingDetails) -> Result<(), ClientError> {
        let Some(name) = created.name.as_ref().filter(|name| name.starts_with(TEMPORARY_PREFIX)) else {
            return Ok(());
        };
        let id = created.id.to_string();
        let is_joined = created.notes.iter().any(|note| note.code == "training-joined");
        if is_joined || self.get_training(&id).await?.name.as_ref() != Some(name) {
            return Ok(());
        }
        match self.cancel(&id).await {
            // It has finished in the meantime.
            Err(ClientError::Problem(problem)) if problem.is(ErrorCode::NotCancellable) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns a training's final state, or `None` if it takes longer than `limit`. Only a success gets the request's name.
    async fn train_or_abandon(
        &self,
        request: &TrainingRequest,
        limit: Duration,
        mut on_update: impl FnMut(&TrainingDetails),
    ) -> Result<Option<TrainingDetails>, ClientError> {
        let started = Instant::now();
        let temporary_name = format!("{TEMPORARY_PREFIX}{:016x}", random());
        let mut temporary = request.clone();
        temporary.name = Some(temporary_name.clone());
        let mut training = self.create_training(&temporary).await?;
        if !training.state.is_final() {
            on_update(&training);
            let id = training.id.to_string();
            let remaining = limit.saturating_sub(started.elapsed());
            let Ok(ended) = timeout(remaining, self.watch_training(&id, on_update)).await else {
                return self.abandon_training(&training).await.map(|()| None);
            };
            training = ended?;
        }
        if training.state == State::Succeeded {
            let named = self.create_training(request).await?;
            if named.id != training.id {
                let detail = "the dataset was replaced during the training: repeat the request";
                return Err(Problem::of(ErrorCode::NoModelYet, detail).into());
            }
            training = named;
            // The training now has another name, so this removes only the name. If it fails, the result still stands.
            drop(self.delete(RecordKind::Training, &temporary_name).await);
        }
        Ok(Some(training))
    }
}
