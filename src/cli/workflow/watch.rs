//! Waits for a run, and handles Ctrl-C and steps that the embedded cluster cannot run.

use std::time::{Duration, Instant};

use dml_core::workflow::Obstacle;
use dml_net::view::{RunState, RunView, StepState};
use tokio::sync::oneshot;

use crate::cli::{
    connect::{Session, quote},
    error::CliError,
};

/// The time for which a step must lack a worker, in case the embedded one is slow to register.
const REGISTRATION_TIME: Duration = Duration::from_secs(1);

/// The longest wait for the steps of a cancelled run to stop.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The treatment of a run when the command stops waiting for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnInterrupt {
    Cancel,
    Leave,
}

/// A run that the command no longer waits for.
pub(super) struct EndedRun {
    pub(super) run: RunView,
    /// The reason, if the command stopped before the run ended by itself.
    pub(super) stopped_by: Option<CliError>,
}

/// Calls `on_update` with each state of a run until it ends, the user presses Ctrl-C, or it can make no progress.
pub(super) async fn wait(
    session: &Session<'_>,
    started: &RunView,
    on_interrupt: OnInterrupt,
    mut on_update: impl FnMut(&RunView),
) -> Result<EndedRun, CliError> {
    let client = &session.client;
    let id = &started.summary.id;
    let mut latest = started.clone();
    let (report_stuck, stuck) = oneshot::channel();
    let is_embedded = session.connection.is_local();
    let mut report_stuck = Some(report_stuck).filter(|_| is_embedded || on_interrupt == OnInterrupt::Cancel);
    let mut stuck_since = None;
    let watching = client.watch_run(id, |run| {
        on_update(run);
        latest = run.clone();
        let Some(error) = missing_worker(run, is_embedded) else {
            stuck_since = None;
            return;
        };
        let is_lasting = stuck_since.get_or_insert_with(Instant::now).elapsed() >= REGISTRATION_TIME;
        if let Some(sender) = report_stuck.take_if(|_| is_lasting) {
            // The receiver lives as long as this closure.
            let _ = sender.send(error);
        }
    });
    let reason = tokio::select! {
        run = watching => return Ok(EndedRun { run: run?, stopped_by: None }),
        Ok(error) = stuck => error,
        () = session.interrupted() => CliError::interrupted("interrupted"),
    };
    if on_interrupt == OnInterrupt::Cancel {
        let cancel = async {
            client.cancel_run(id).await?;
            client.run(id, CANCEL_TIMEOUT).await
        };
        tokio::select! {
            cancelled = cancel => latest = cancelled?,
            () = program::signal::interrupted() => {}
        }
    }
    Ok(EndedRun { run: latest, stopped_by: Some(reason) })
}

/// Returns an error if a step is queued because no worker can run it.
fn missing_worker(run: &RunView, is_embedded: bool) -> Option<CliError> {
    if run.summary.state != RunState::Running {
        return None;
    }
    run.ordered_steps().into_iter().find_map(|(name, step)| {
        let statuses = [&step.status].into_iter().chain(step.items.iter().map(|item| &item.status));
        let mut queued = statuses.filter(|status| status.state == StepState::Queued);
        let (status, note) = queued.find_map(|status| Some((status, status.note.as_ref()?)))?;
        let error = CliError::failed(format!("the step {name} cannot start: {note}"));
        if status.obstacle.as_deref() == Some(Obstacle::DuckDb.code()) {
            return Some(error);
        }
        // On a remote cluster, a suitable worker may still join.
        (is_embedded && status.obstacle.is_some()).then(|| error.hint(
            "the embedded cluster takes connections from --connections FILE and programs from --allow-exec PROGRAM; \
             for labels, use `dml up --label`",
        ))
    })
}

/// Returns the `dml run` command that applies `verb` to a run.
pub(super) fn command(session: &Session<'_>, verb: &str, run: &RunView) -> String {
    let mut command =
        format!("{} run {verb} {}", session.connection.command_prefix(), quote(&run.summary.id));
    if session.connection.is_local() && ["retry", "watch"].contains(&verb) {
        for (flag, value) in session.connection.steps.permission_flags() {
            command += &format!(" {flag} {}", quote(&value));
        }
    }
    command
}
