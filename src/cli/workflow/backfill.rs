//! `dml workflow backfill`: starts the runs for past scheduled times and waits for them.

use std::time::Duration;

use dml_net::view::{BackfillRun, BackfillView, NewBackfill, RunState};
use serde_json::json;

use super::{
    runs::print_notes,
    watch::{self, OnInterrupt},
};
use crate::cli::{
    args::BackfillArgs,
    connect::{Session, quote},
    console::counted,
    error::CliError,
    progress,
};

pub(super) async fn run(session: &Session<'_>, options: BackfillArgs) -> Result<(), CliError> {
    let console = session.console;
    let mut new = NewBackfill::default();
    new.from = options.from;
    new.to = options.to;
    new.params = options.params.values();
    new.dry_run = options.dry_run;
    new.rerun = options.rerun;
    let BackfillView { runs, notes, .. } = session.client.backfill(&options.name, &new).await?;
    let missing = runs.iter().filter(|run| !run.existed).count() as u64;
    console.eprint(&format!(
        "{}: {} {}",
        counted(runs.len() as u64, "scheduled time"),
        if options.dry_run { "would start" } else { "queued" },
        counted(missing, "new run")
    ));
    if runs.iter().any(|run| run.existed) {
        console.eprint("times that have had a run are left as they are; --rerun runs them again");
    }
    console.notes(&notes);
    let mut states = vec![None::<RunState>; runs.len()];
    if !options.dry_run && !options.wait.detach {
        let bar = progress::runs(console, runs.len());
        for (run, state) in runs.iter().zip(&mut states) {
            bar.set_message(run.time.clone());
            *state = wait(session, run).await?;
            bar.inc(1);
            if let Some(state) = state.filter(|_| !console.show_progress) {
                console.eprint(&format!("{}: {}", run.time, state.name()));
            }
        }
        if states.contains(&None) {
            // The outcome of a run outlasts the run, and a dry run reports it.
            new.rerun = false;
            new.dry_run = true;
            let later = session.client.backfill(&options.name, &new).await?.runs;
            for (run, state) in runs.iter().zip(&mut states).filter(|(_, state)| state.is_none()) {
                *state = later.iter().find(|other| other.id == run.id).and_then(|other| other.expired_state);
            }
        }
    }
    let rows = || runs.iter().zip(&states);
    let items = rows().map(
        |(run, state)| json!({ "id": run.id, "time": run.time, "existed": run.existed, "state": state }),
    );
    console.show(&json!({ "runs": items.collect::<Vec<_>>(), "notes": notes }), || {
        let mut table = console.table(&["time", "run", "state"]);
        for (run, state) in rows() {
            let origin = run.existed.then_some("existed").or(state.is_none().then_some("new"));
            let parts: Vec<_> = origin.into_iter().chain(state.map(|state| state.name())).collect();
            table.add_row([&run.time, &run.id, &parts.join(", ")]);
        }
        table.to_string()
    })?;
    let is_unsuccessful = |state: &&RunState| [RunState::Failed, RunState::Cancelled].contains(state);
    match states.iter().flatten().filter(is_unsuccessful).count() as u64 {
        0 => Ok(()),
        failed => Err(CliError::failed(format!("{} did not succeed", counted(failed, "run"))).hint(format!(
            "see `{} run ls {}`; after correcting the data or the definition, add --rerun; after an outage, `dml run retry ID` continues a run",
            session.connection.command_prefix(),
            quote(&options.name)
        ))),
    }
}

/// Waits for a run and returns its final state, or `None` if it has already left the workflow's history.
async fn wait(session: &Session<'_>, run: &BackfillRun) -> Result<Option<RunState>, CliError> {
    let waiting = async {
        let started = session.client.run(&run.id, Duration::ZERO).await?;
        // Cancelled runs would keep a repeated backfill from running their times.
        watch::wait(session, &started, OnInterrupt::Leave, |_| ()).await
    };
    let ended = match waiting.await {
        Err(error) if error.is_not_found() => return Ok(None),
        ended => ended?,
    };
    if !run.existed {
        print_notes(session, &ended.run);
    }
    if let Some(error) = &ended.run.summary.error {
        session.console.eprint(&format!("{}: the run {} did not succeed: {error}", run.time, run.id));
    }
    match ended.stopped_by {
        Some(error) => Err(error
            .add_hint("the remaining runs stay queued; repeat the command without --rerun to wait for them")),
        None => Ok(Some(ended.run.summary.state)),
    }
}
