//! Training within a time limit.
//!
//! A training's result never depends on time, so the limit chooses among trainings with growing budgets.

use std::time::Duration;

use dml_core::{ErrorCode, training::State};
use dml_net_protocol::{
    problem::Problem,
    view::{Note, TrainingDetails, TrainingRequest},
};
use tokio::time::{Instant, timeout};

use crate::{Client, ClientError};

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
    /// Runs the [budget ladder](TrainingRequest::budget_ladder) of a request until `limit` has passed, and cancels the
    /// training that is then running. The first training always runs to its end. Calls `on_update` with every observed state.
    pub async fn train_within(
        &self,
        request: &TrainingRequest,
        limit: Duration,
        mut on_update: impl FnMut(&TrainingDetails),
    ) -> Result<LimitedTraining, ClientError> {
        let started = Instant::now();
        let ladder = request.budget_ladder().map_err(Problem::from)?;
        let mut request = &ladder[0];
        let first = self.create_training(request).await?.id.to_string();
        let mut training = self.watch_training(&first, &mut on_update).await?;
        if training.state != State::Succeeded {
            return Ok(LimitedTraining { training, request: request.clone() });
        }
        let mut warning = (started.elapsed() > limit)
            .then(|| "even the smallest budget took longer than the time limit".to_string());
        for next in &ladder[1..] {
            if started.elapsed() >= limit {
                break;
            }
            let id = self.create_training(next).await?.id.to_string();
            let remaining = limit.saturating_sub(started.elapsed());
            let ended =
                timeout(remaining, self.watch_training(&id, &mut on_update)).await.ok().transpose()?;
            match ended {
                Some(ended) if ended.state == State::Succeeded => {
                    training = ended;
                    request = next;
                    continue;
                }
                Some(_) => {
                    warning = Some(format!("the training {id}, which has a larger budget, did not succeed"))
                }
                None => match self.cancel(&id).await {
                    // It has finished since the limit passed.
                    Err(ClientError::Problem(problem)) if problem.is(ErrorCode::NotCancellable) => {}
                    result => drop(result?),
                },
            }
            // This moves the name back to the result.
            training = self.create_training(request).await?;
            break;
        }
        let budget = request.options.budget.unwrap_or(1.0);
        let message = format!("to reproduce this result, replace the time limit with a budget of {budget}");
        training.notes.push(Note::info("time-limit-budget", message));
        if let Some(message) = warning {
            training.notes.insert(0, Note::warning("time-limit-missed", message));
        }
        Ok(LimitedTraining { training, request: request.clone() })
    }
}
