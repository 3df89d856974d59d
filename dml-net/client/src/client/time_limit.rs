//! Training within a time limit, which the worker that receives the request enforces.

use std::time::Duration;

use axum::body::Body;
use dml_core::ErrorCode;
use dml_net_protocol::{
    problem::Problem,
    random::random,
    view::{TimeLimit, TimeLimitUpdate, TrainingRequest, TrainingView},
};
use http_body_util::BodyExt;
use hyper::Method;
use tokio::time::{Instant, timeout};

use super::request::error_for_status;
use crate::{Client, ClientError};

/// The number of times that a request is sent again after its worker or its connection has failed.
const MAX_RECONNECTS: u32 = 30;

/// Idle timeout for the response. A worker sends a line at least every 10 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// The result of [`Client::train_within`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LimitedTraining {
    /// The best training that succeeded in time, or else the first one in its final state.
    pub training: TrainingView,
    /// The request that reproduces it without a time limit.
    pub request: TrainingRequest,
}

/// The lines of a response to a request with a time limit.
struct Updates {
    body: Body,
    buffer: Vec<u8>,
}

impl Updates {
    /// Returns the next update, or `None` if the connection has failed. Dropping the future loses nothing.
    async fn next(&mut self) -> Option<TimeLimitUpdate> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                if let Ok(update) = serde_json::from_slice(&line) {
                    return Some(update);
                }
            }
            let frame = timeout(IDLE_TIMEOUT, self.body.frame()).await.ok()??.ok()?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

impl Client {
    /// Runs the [budget ladder](TrainingRequest::budget_ladder) of a request until `limit` has passed, and
    /// [abandons](Self::abandon_training) the training that is then running. A request without a budget goes on to larger
    /// ones. Calls `on_update` with every observed state.
    ///
    /// A worker enforces the limit, even if this future is dropped. If that worker fails, another one continues. Fails with
    /// `no-model-yet` if even the first training does not end in time.
    pub async fn train_within(
        &self,
        request: &TrainingRequest,
        limit: Duration,
        mut on_update: impl FnMut(&TrainingView),
    ) -> Result<LimitedTraining, ClientError> {
        // This reports an invalid budget before JSON can turn it into null.
        request.budget_ladder().map_err(Problem::from)?;
        let started = Instant::now();
        // By the key, the next worker recognizes the running training as this request's own.
        let mut client = self.with_idempotency_key(format!("{:016x}{:016x}", random(), random()));
        let mut request = request.clone();
        for _ in 0..=MAX_RECONNECTS {
            let remaining = limit.saturating_sub(started.elapsed());
            request.time_limit = Some(TimeLimit::new(remaining));
            let updates = client.send_limited(&request).await?;
            match self.last_update(updates, &mut on_update).await {
                Some(TimeLimitUpdate::Result { training, budget }) => {
                    request.time_limit = None;
                    request.options.budget = Some(budget);
                    return Ok(LimitedTraining { training: training.view, request });
                }
                Some(TimeLimitUpdate::Problem(problem)) if problem.status != 503 => {
                    return Err(problem.into());
                }
                Some(_) | None => client.workers.rotate_left(1),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Err(ClientError::Garbled(
            "the response to a request with a time limit was interrupted repeatedly".into(),
        ))
    }

    async fn send_limited(&self, request: &TrainingRequest) -> Result<Updates, ClientError> {
        let body = serde_json::to_vec(request).map_err(|error| ClientError::Garbled(error.to_string()))?;
        let json = Some("application/json");
        let response =
            self.send(Method::POST, "/v1/trainings", body.into(), json, TimeLimitUpdate::MEDIA_TYPE).await?;
        Ok(Updates { body: error_for_status(response).await?.into_body(), buffer: Vec::new() })
    }

    /// Watches each training that starts, and returns the update that ends the response.
    async fn last_update(
        &self,
        mut updates: Updates,
        on_update: &mut impl FnMut(&TrainingView),
    ) -> Option<TimeLimitUpdate> {
        let mut update = updates.next().await;
        while let Some(TimeLimitUpdate::Started(training)) = &update {
            on_update(&training.view);
            let id = training.view.id.to_string();
            // Only the updates decide the outcome, so a failure to show the progress is ignored.
            let watch = async {
                drop(self.watch_training(&id, &mut *on_update).await);
                std::future::pending().await
            };
            update = tokio::select! {
                update = updates.next() => update,
                never = watch => never,
            };
        }
        update
    }

    /// Cancels a training that [`Self::train_within`] has started, unless another request has submitted it too. `created` is
    /// the first state that `on_update` received for it.
    pub async fn abandon_training(&self, created: &TrainingView) -> Result<(), ClientError> {
        let Some(name) =
            created.name.as_ref().filter(|name| name.starts_with(TimeLimitUpdate::TEMPORARY_PREFIX))
        else {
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
}
