//! Training within a time limit: a task follows [`Client::train_within`], and the response reports on it.
//!
//! The response is streamed, so it needs neither JavaScript nor a second request, which another worker might receive.

use std::time::Duration;

use axum::response::Response;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    view::{TrainingRequest, TrainingView},
};
use futures_util::stream;
use maud::{Markup, html};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    format,
    layout::{self, Layout},
    live::Stopping,
    upload,
};

/// The longest silence in the response, which proxies must not mistake for a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The codes of the notes that the training's own page does not have.
const LIMIT_NOTES: [&str; 3] = ["larger-budget-failed", "larger-budget-worse", "time-limit-budget"];

/// The next part of the page, or the error that ends it.
type Update = Result<Markup, Problem>;

/// Starts the trainings, and returns the page that follows them. Fails if the API rejects the first one.
pub(super) async fn start(
    client: &Client,
    layout: &Layout,
    stopping: Stopping,
    request: TrainingRequest,
    limit: Duration,
) -> Result<Response, Problem> {
    let (sender, mut updates) = mpsc::unbounded_channel();
    tokio::spawn(run(client.clone(), stopping, request, limit, sender));
    let first = updates.recv().await.transpose()?;
    let rest = stream::unfold(updates, |mut updates| async move {
        let part = match timeout(KEEP_ALIVE, updates.recv()).await {
            Ok(update) => update?.unwrap_or_else(|problem| layout::alert(&problem)),
            Err(_) => html! { " " },
        };
        Some((part, updates))
    });
    let title = "Training within a time limit";
    let main = html! {
        h1 { (title) }
        p { "Trainings with growing budgets run in turn, and the best one that finishes in time is the result. "
            "If you leave this page, they continue within the limit." }
        @if let Some(first) = first { (first) }
    };
    Ok(layout.streamed_page(title, main, rest))
}

/// Follows the trainings until the time is up or the worker stops. Sending fails, harmlessly, once the page is closed.
async fn run(
    client: Client,
    stopping: Stopping,
    request: TrainingRequest,
    limit: Duration,
    updates: mpsc::UnboundedSender<Update>,
) {
    let mut running = None;
    let report = |training: &TrainingView| {
        if running.replace(training.id) != Some(training.id) {
            drop(updates.send(Ok(started(training))));
        }
    };
    let ended = tokio::select! {
        ended = client.train_within(&request, limit, report) => Some(ended),
        () = stopping() => None,
    };
    let last = match ended {
        Some(Ok(result)) => Ok(outcome(&result.training)),
        Some(Err(ClientError::Problem(problem))) => Err(problem),
        Some(Err(error)) => Err(Problem::internal(error.to_string())),
        None => {
            Err(Problem::unavailable("this worker is stopping: submit the form again to resume the training"))
        }
    };
    drop(updates.send(last));
}

fn started(training: &TrainingView) -> Markup {
    html! {
        p { "Started " a href={ "trainings/" (training.id) } target="_blank" { (format::id(&training.id)) }
            " with " (format::counted(training.models.len() as u64, "model")) "." }
    }
}

fn outcome(training: &TrainingView) -> Markup {
    let mut notes = training.notes.clone();
    notes.retain(|note| LIMIT_NOTES.contains(&note.code.as_str()));
    html! {
        p { "Result: " (format::id(&training.id)) " " (format::state(training.state)) }
        (upload::notes("Notes", &notes))
        div.actions { a.button href={ "trainings/" (training.id) } { "Continue" } }
    }
}
