//! Enforces the time limit of a training request.
//!
//! A training's result never depends on time, so the limit chooses among the trainings of a
//! [budget ladder](TrainingRequest::budget_ladder). A task of this worker runs them in turn, whether or not the client
//! waits. Its progress is the set of finished trainings, so the same request continues on any worker.
//!
//! Identical requests share a training, which the limit may cancel only if nobody else has submitted it. An earlier
//! submission shows as the note `training-joined`. A later one replaces the temporary name under which each training starts.

use std::time::Duration;

use dml_core::{Digest, ErrorCode, Scope, node::Request, training::State};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{Created, Note, TimeLimitUpdate, TrainingDetails, TrainingRequest},
};
use dml_net_transport::telemetry::trace::propagate_async;
use dml_net_worker::audit;
use tokio::{sync::mpsc, time::Instant};

use super::{
    Trainings, build, create,
    long_running::{self, LongRunning, wait_for},
    training_status::TrainingSnapshot,
};
use crate::{
    Context, Requester,
    datasets::import::resolve_dataset,
    idempotency::IdempotencyKey,
    lookup::{check_name, db_request, is_outage},
};

const RETRY_DELAY: Duration = Duration::from_secs(1);

#[compile_once]
impl Trainings<'_> {
    /// Starts the trainings of a request with a time limit. They continue if the receiver of their updates is dropped.
    pub async fn create_within(
        &self,
        user: &Requester,
        key: &IdempotencyKey,
        mut request: TrainingRequest,
    ) -> Result<mpsc::UnboundedReceiver<TimeLimitUpdate>, Problem> {
        let cx = self.0.authorize(user, Scope::Write)?;
        let limit = request.time_limit.take().map(|limit| limit.duration()).unwrap_or_default();
        let deadline = Instant::now() + limit;
        if cx.worker.is_stopping() {
            return Err(stopping());
        }
        let busy = |_| Problem::unavailable("this worker enforces too many time limits: retry later");
        let permit = cx.time_limits.clone().try_acquire_owned().map_err(busy)?;
        if let Some(name) = &request.name {
            audit::note("name", check_name(name)?);
        }
        // A client that reconnects sends the same key with a shorter limit.
        cx.idempotency.register(key, &("time limit", &request))?;
        // All trainings must use the same rows, even if the dataset's name moves.
        request.dataset = resolve_dataset(&cx, &request.dataset, None).await?.id.to_string();
        audit::note("dataset", &request.dataset);
        let mut rungs = Vec::new();
        for request in request.budget_ladder()? {
            let temporary_name =
                format!("{}{}", TimeLimitUpdate::TEMPORARY_PREFIX, key.command_id(&request).short());
            let id = match build(&cx, &mut request.clone()).await {
                Ok((_, body, _)) => Some(body.id_for(cx.new_owner().await?)),
                Err(problem) if rungs.is_empty() => return Err(problem),
                // The smaller budgets can still give a result.
                Err(_) => None,
            };
            rungs.push(Rung { request, id, temporary_name });
        }
        let (updates, receiver) = mpsc::unbounded_channel();
        let mut ladder = Ladder { cx, deadline, updates, started: None };
        tokio::spawn(propagate_async(async move {
            let last = ladder.climb(&rungs).await.unwrap_or_else(TimeLimitUpdate::Problem);
            drop(ladder.updates.send(last));
            drop(permit);
        }));
        Ok(receiver)
    }
}

/// The request with one of the budgets.
struct Rung {
    request: TrainingRequest,
    /// The ID of its training, unless that cannot be planned.
    id: Option<Digest>,
    /// The name of its training until that succeeds. A retry with the same idempotency key gets the same.
    temporary_name: String,
}

impl Rung {
    fn budget(&self) -> f64 {
        self.request.options.budget.unwrap_or(1.0)
    }
}

/// The task that runs the trainings of one request.
struct Ladder {
    cx: Context,
    deadline: Instant,
    /// Sending fails, harmlessly, once the client has gone.
    updates: mpsc::UnboundedSender<TimeLimitUpdate>,
    /// The last training that was reported as started.
    started: Option<Digest>,
}

impl Ladder {
    /// Runs the rungs until the time is up or one fails, and returns the result.
    async fn climb(&mut self, rungs: &[Rung]) -> Result<TimeLimitUpdate, Problem> {
        let mut best: Option<(Created<TrainingDetails>, f64)> = None;
        let mut remaining = rungs;
        let warning = loop {
            let Some(next) = remaining.first() else { break None };
            let (at, ended) = match self.last_success(remaining).await {
                Some(at) => (at, self.submit(&remaining[at].request).await.map(Some)),
                None => (0, self.run(next).await),
            };
            let budget = remaining[at].budget();
            match ended {
                Ok(Some(training)) if training.view.state == State::Succeeded => {
                    best = Some((training, budget))
                }
                Ok(Some(training)) if best.is_none() => {
                    return Ok(TimeLimitUpdate::Result { training, budget });
                }
                Ok(Some(training)) => break Some(TimeLimitUpdate::failure_note(&training.view)),
                Ok(None) if self.cx.worker.is_stopping() => return Err(stopping()),
                Ok(None) => break None,
                Err(problem) if is_outage(&problem) && self.may_retry() => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(problem) if best.is_none() || is_outage(&problem) => return Err(problem),
                Err(problem) => {
                    let message = format!("the training with a budget of {budget} was refused: {problem}");
                    break Some(Note::warning("larger-budget-failed", message));
                }
            }
            remaining = &remaining[at + 1..];
        };
        let too_short = || Problem::of(ErrorCode::NoModelYet, TimeLimitUpdate::TOO_SHORT);
        let (mut training, budget) = best.ok_or_else(too_short)?;
        let notes = &mut training.view.notes;
        notes.splice(..0, warning);
        notes.push(TimeLimitUpdate::budget_note(budget));
        Ok(TimeLimitUpdate::Result { training, budget })
    }

    /// Until a training has started, the client is still waiting and can try another worker. Afterwards the running
    /// training must be cancelled, even if the outage outlasts the limit.
    fn may_retry(&self) -> bool {
        const GRACE: Duration = Duration::from_secs(60);
        self.started.is_some() && !self.cx.worker.is_stopping() && Instant::now() < self.deadline + GRACE
    }

    /// Returns the index of the last rung whose training has succeeded. Budgets that plan the same models share one.
    async fn last_success(&self, rungs: &[Rung]) -> Option<usize> {
        for (at, rung) in rungs.iter().enumerate().rev() {
            if self.find(rung).await.is_some_and(|training| training.state() == State::Succeeded) {
                return Some(at);
            }
        }
        None
    }

    /// Returns a rung's training, if it exists. Errors are left to the attempt to create it.
    async fn find(&self, rung: &Rung) -> Option<TrainingSnapshot> {
        TrainingSnapshot::fetch(&self.cx, rung.id?, 0, 0).await.ok()
    }

    async fn submit(&self, request: &TrainingRequest) -> Result<Created<TrainingDetails>, Problem> {
        create(&self.cx, &IdempotencyKey::default(), request.clone()).await
    }

    /// Returns a training in its final state, or `None` if the time is up or this worker stops. Only a success gets the
    /// request's name.
    async fn run(&mut self, rung: &Rung) -> Result<Option<Created<TrainingDetails>>, Problem> {
        let name = Some(rung.temporary_name.clone());
        let is_retry = self.find(rung).await.is_some_and(|training| training.name == name);
        let mut temporary = rung.request.clone();
        temporary.name.clone_from(&name);
        let mut created = self.submit(&temporary).await?;
        let id = created.view.id;
        let is_joined = |note: &Note| note.code == "training-joined";
        created.view.notes.retain(|note| !(is_retry && is_joined(note)));
        let is_shared = created.view.notes.iter().any(is_joined);
        if !created.view.state.is_final() && self.started.replace(id) != Some(id) {
            let mut started = created.clone();
            let message = "this is the training with the next budget: the requested name goes to each one that succeeds \
                           within the time limit";
            started.view.notes.push(Note::info("time-limit-running", message));
            drop(self.updates.send(TimeLimitUpdate::Started(started)));
        }

        let cx = &self.cx;
        let mut training: TrainingSnapshot = wait_for(cx, id, self.deadline).await?;
        if !training.is_over() {
            if is_shared || training.name != name {
                return Ok(None);
            }
            match long_running::cancel::<TrainingSnapshot>(cx, &id.to_string()).await {
                // It has finished in the meantime.
                Err(problem) if problem.is(ErrorCode::NotCancellable) => {}
                cancelled => return cancelled.map(|_| None),
            }
            training = TrainingSnapshot::fetch(cx, id, 0, 0).await?;
        }
        if training.state() != State::Succeeded {
            created.view = training.view(cx).await?;
            return Ok(Some(created));
        }
        let named = self.submit(&rung.request).await?;
        if named.view.id != id {
            let detail = "a table or the cluster's version changed during the training: repeat the request";
            return Err(Problem::of(ErrorCode::NoModelYet, detail));
        }
        // The training now has another name, so this removes only the name. If it fails, the result still stands.
        drop(db_request(cx, Request::Delete { id, name }).await);
        Ok(Some(named))
    }
}

fn stopping() -> Problem {
    Problem::unavailable("this worker is stopping: repeat the request to resume the training")
}
