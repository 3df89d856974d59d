//! `dml run`: starts, lists, shows, watches, retries and cancels the runs of workflows.

use std::time::Duration;

use dml_net::view::{AttemptLog, RunQuery, RunState, RunView, StepState};

use super::{
    describe,
    progress::RunProgress,
    watch::{self, EndedRun, OnInterrupt, command},
};
use crate::cli::{
    args::RunCommand,
    connect::{Session, quote},
    console::labeled_note,
    error::CliError,
    listing,
};

/// The number of log lines that are shown for a failed step.
const LOG_TAIL_LINES: usize = 20;

/// The number of failed steps whose logs are shown.
const MAX_LOG_TAILS: usize = 3;

pub(crate) async fn run(session: &Session<'_>, command: RunCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    let find = async |id: &str| client.run(id, Duration::ZERO).await;
    match command {
        RunCommand::Start(options) => super::start(session, options).await,
        RunCommand::Ls { workflow, state, limit, cursor } => {
            let query =
                RunQuery { workflow, state: state.map(Into::into), limit: Some(limit.into()), cursor };
            list(session, &query).await
        }
        RunCommand::Show { run, step: None } => {
            let run = find(&run.id).await?;
            console.show(&run, || describe::run(console, &run))?;
            print_notes(session, &run);
            Ok(())
        }
        RunCommand::Show { run, step: Some(name) } => {
            let run = find(&run.id).await?;
            let step = run.steps.get(&name).ok_or_else(|| unknown_step(&run, &name))?;
            console.show(step, || describe::step(console, &name, step))?;
            console.notes(&step.status.notes);
            Ok(())
        }
        RunCommand::Watch { run, .. } => follow(session, find(&run.id).await?, false).await,
        RunCommand::Logs { run, step, item } => {
            print_logs(session, &find(&run.id).await?, step.as_deref(), item).await
        }
        RunCommand::Retry { run, wait } => {
            let run = client.retry_run(&find(&run.id).await?.summary.id).await?;
            follow(session, run, wait.detach).await
        }
        RunCommand::Cancel(run) => {
            let before = find(&run.id).await?.summary;
            let run = client.cancel_run(&before.id).await?;
            let state = run.summary.state;
            let had_ended = before.state.is_final() || (state.is_final() && state != RunState::Cancelled);
            console.show(&run, || match had_ended {
                true => format!("the run {} had already ended: {}", before.id, state.name()),
                false => format!("cancelled the run {}", before.id),
            })
        }
    }
}

/// Prints the notes of each step after its name.
pub(super) fn print_notes(session: &Session<'_>, run: &RunView) {
    for (name, step) in run.ordered_steps() {
        for note in &step.status.notes {
            session.console.eprint(&format!("{name}: {}", labeled_note(note)));
        }
    }
}

fn unknown_step(run: &RunView, name: &str) -> CliError {
    let names: Vec<_> = run.ordered_steps().into_iter().map(|(name, _)| name).collect();
    CliError::not_found(format!("the run {} has no step '{name}'", run.summary.id))
        .hint(format!("its steps are {}", names.join(", ")))
}

async fn list(session: &Session<'_>, query: &RunQuery) -> Result<(), CliError> {
    let page = session.client.runs(query).await?;
    if page.items.is_empty() && query.workflow.is_none() {
        listing::note_other_owners(session, "add OWNER:WORKFLOW").await;
    }
    let empty = match query.workflow.is_some() || query.state.is_some() {
        true => "no runs match".into(),
        false => {
            format!("no runs yet: `{} workflow run FILE` starts one", session.connection.command_prefix())
        }
    };
    listing::show_page(session.console, &page, &describe::RUN_HEADINGS, &empty, |run| {
        describe::run_row(&run.summary)
    })
}

async fn print_logs(
    session: &Session<'_>,
    run: &RunView,
    step: Option<&str>,
    item: Option<u32>,
) -> Result<(), CliError> {
    if let Some(name) = step.filter(|name| !run.steps.contains_key(*name)) {
        return Err(unknown_step(run, name));
    }
    let logs = session.client.run_logs(&run.summary.id, step, item).await?;
    if logs.is_empty() && !session.console.json {
        session.console.eprint("no attempt has started");
        return Ok(());
    }
    session.console.show(&serde_json::json!({ "items": logs }), || {
        let sections = logs.iter().map(|log| {
            let error = log.error.as_ref().map(|error| format!("error: {error}"));
            let text = Some(log.text.trim_end().to_string()).filter(|text| !text.is_empty());
            [Some(heading(log)), text, error].into_iter().flatten().collect::<Vec<_>>().join("\n")
        });
        sections.collect::<Vec<_>>().join("\n\n")
    })
}

fn heading(log: &AttemptLog) -> String {
    let item = log.item.map(|item| format!("[{item}]")).unwrap_or_default();
    format!("== {}{item}, attempt {} on {}", log.step, log.attempt, log.worker)
}

/// Shows a run's progress until it ends, and fails unless it has succeeded. With `detach`, only prints its ID.
pub(super) async fn follow(session: &Session<'_>, started: RunView, detach: bool) -> Result<(), CliError> {
    let console = session.console;
    let is_embedded = session.connection.is_local();
    let summary = &started.summary;
    if detach {
        if session.connection.is_embedded() {
            let watch = command(session, "watch", &started);
            console
                .eprint(&format!("note: the embedded cluster runs steps only during `{watch}` or `dml up`"));
        }
        return console.show(&started, || summary.id.clone());
    }
    console.eprint(&format!("run {} of {}@{}", summary.id, summary.workflow, summary.version));
    // An embedded run that stayed active would block the next one, and continue unasked during a later command.
    let on_interrupt = if is_embedded { OnInterrupt::Cancel } else { OnInterrupt::Leave };
    let mut progress = RunProgress::new(console);
    let ended = watch::wait(session, &started, on_interrupt, |run| progress.show(run)).await;
    drop(progress);
    let EndedRun { run, stopped_by } = ended?;
    let retry = command(session, "retry", &run);
    if stopped_by.as_ref().is_some_and(CliError::is_interrupted) {
        return Err(CliError::interrupted(match is_embedded {
            true => format!("cancelled the run. Finished steps are kept; continue with\n  {retry}"),
            false => format!(
                "the run continues on the cluster. Watch or cancel it with\n  {}\n  {}",
                command(session, "watch", &run),
                command(session, "cancel", &run)
            ),
        }));
    }
    // A table of cancelled steps would only bury the reason.
    if stopped_by.is_none() || console.json {
        console.show(&run, || describe::run(console, &run))?;
    }
    print_notes(session, &run);
    if run.summary.state == RunState::Succeeded {
        return Ok(());
    }
    if !console.json {
        print_log_tails(session, &run).await;
    }
    let id = &run.summary.id;
    let error = match (stopped_by, &run.summary.error) {
        (Some(error), _) => {
            return Err(error.add_hint(&format!("add the option to `{retry}` to continue the run")));
        }
        (None, Some(error)) if run.summary.state == RunState::Failed => {
            format!("the run {id} failed: {error}")
        }
        (None, _) => format!("the run {id} was {}", run.summary.state.name()),
    };
    if has_failed_check(&run) {
        return Err(CliError::failed(error).hint(rerun_hint(session, &run)));
    }
    Err(CliError::failed(error).hint(format!("`{retry}` continues it from the steps that did not succeed")))
}

/// Returns `true` if a `check` step has failed the run.
fn has_failed_check(run: &RunView) -> bool {
    run.summary.state == RunState::Failed
        && run.steps.values().any(|step| step.kind == "check" && step.status.state == StepState::Failed)
}

/// Returns the advice for a run whose data must be read again.
fn rerun_hint(session: &Session<'_>, run: &RunView) -> String {
    let prefix = session.connection.command_prefix();
    let rerun = if run.summary.scheduled_ms.is_some() {
        let workflow = quote(&run.summary.workflow);
        let time = &run.interval_end;
        format!("run `{prefix} workflow backfill {workflow} --from {time} --to {time} --rerun`")
    } else {
        format!("start a new run with `{prefix} workflow run`")
    };
    format!("a retry would check the same rows: correct the data or the definition, and {rerun}")
}

/// Prints the end of the log of the first failed steps. A log that cannot be fetched is left out.
async fn print_log_tails(session: &Session<'_>, run: &RunView) {
    let failed = run.ordered_steps().into_iter().filter(|(_, step)| step.status.state == StepState::Failed);
    for (name, step) in failed.take(MAX_LOG_TAILS) {
        let item = step.items.iter().position(|item| item.status.state == StepState::Failed);
        let logs = session.client.run_logs(&run.summary.id, Some(name), item.map(|item| item as u32)).await;
        let Some(log) = logs.ok().and_then(|mut logs| logs.pop()) else { continue };
        let lines: Vec<_> = log.text.lines().collect();
        if lines.is_empty() {
            continue;
        }
        let omitted = lines.len().saturating_sub(LOG_TAIL_LINES);
        session.console.eprint(&format!("\n{}", heading(&log)));
        if omitted > 0 {
            session.console.eprint(&format!("… see `{} {}`", command(session, "logs", run), quote(name)));
        }
        session.console.eprint(&lines[omitted..].join("\n"));
    }
}
