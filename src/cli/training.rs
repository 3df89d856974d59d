//! `dml training`: lists, watches, cancels and removes trainings, and downloads their predictions.

use std::time::Duration;

use comfy_table::Cell;
use dml_compute::table::OutputFormat;
use dml_core::{record::RecordKind, training::State};
use dml_net::view::{Collection, ModelView, TrainingRequest, TrainingView};
use serde_json::json;

use crate::cli::{
    args::{OutputArgs, TrainingCommand},
    connect::{Session, quote},
    console::{ago, name_or_id, right_aligned},
    error::CliError,
    isolation, leaderboard, listing,
    machine_use::MachineUse,
    output::TableFile,
    prediction_output::deliver,
    progress::TrainingProgress,
    training_notes::NotePrinter,
};

pub(crate) async fn run(session: &Session<'_>, command: TrainingCommand) -> Result<(), CliError> {
    let console = session.console;
    match command {
        TrainingCommand::Ls(list_args) => {
            let page = session.client.trainings(&list_args.paging()).await?;
            let headings = ["name", "id", "state", "models", "best", "created"];
            let hint = format!(
                "no trainings yet: `{} train FILE --target COLUMN` creates one",
                session.connection.command_prefix()
            );
            listing::show(console, &list_args, &page, &headings, &hint, |training| {
                vec![
                    Cell::new(training.name.as_deref().unwrap_or("")),
                    Cell::new(training.id.short()),
                    Cell::new(state(training)),
                    right_aligned(training.models.len()),
                    Cell::new(leaderboard::best_result(training).unwrap_or_default()),
                    Cell::new(ago(training.created_ms)),
                ]
            })
        }
        TrainingCommand::Show { training } => {
            show(session, &session.client.get_training(&training).await?).await
        }
        TrainingCommand::Watch { training } => {
            let training = watch(session, &training).await?;
            show(session, &training).await?;
            outcome(&training)
        }
        TrainingCommand::Predictions { training, output } => predictions(session, &training, &output).await,
        TrainingCommand::Cancel { training } => {
            let training = session.client.cancel(&training).await?;
            console.show(&training, || {
                format!(
                    "cancelled {}; finished work is kept",
                    name_or_id(training.name.as_ref(), &training.id)
                )
            })
        }
        TrainingCommand::Share(args) => isolation::share(session, Collection::Trainings, &args).await,
        TrainingCommand::Rm { training } => listing::remove(session, RecordKind::Training, &training).await,
    }
}

/// Prints a training's leaderboard and notes.
async fn show(session: &Session<'_>, training: &TrainingView) -> Result<(), CliError> {
    let console = session.console;
    let best = best_model(session, training).await;
    let mut notes = NotePrinter::new(console, false);
    console.show(training, || leaderboard::render(console, training, best.as_ref(), &notes))?;
    if !console.json {
        notes.print_results(training);
    }
    Ok(())
}

/// Runs `dml training predictions`.
async fn predictions(session: &Session<'_>, name: &str, output: &OutputArgs) -> Result<(), CliError> {
    let console = session.console;
    let file = output.file().map(TableFile::create).transpose()?;
    let on_stdout = if console.json { OutputFormat::NdJson } else { OutputFormat::Csv };
    let format = file.as_ref().map_or(on_stdout, |file| file.format);
    let (body, notes) =
        session.client.download_training_predictions(name, format.media_type(), &output.options()).await?;
    console.notes(&notes);
    deliver(console, file, &json!({ "training": name, "notes": notes }), async |out| out.copy(body).await)
        .await?;
    if let Some(path) = output.file() {
        console.eprint(&format!("wrote the out-of-fold predictions of {name} to {}", path.display()));
    }
    Ok(())
}

/// Fetches the best model for its main features and its decision threshold. If that fails, the leaderboard is still
/// worth showing.
pub(crate) async fn best_model(session: &Session<'_>, training: &TrainingView) -> Option<ModelView> {
    let best = training.best.filter(|_| !session.console.json)?;
    session.client.model(&best.to_string()).await.ok()
}

pub(crate) fn state(training: &TrainingView) -> String {
    match training.state {
        State::Queued => "queued".into(),
        State::Running => format!("running, {:.0} %", training.progress * 100.0),
        State::Succeeded => "done".into(),
        State::Failed => "failed".into(),
        State::Cancelled => "cancelled".into(),
    }
}

/// Shows a training's progress until it finishes or the user presses Ctrl-C.
pub(crate) async fn watch(session: &Session<'_>, name: &str) -> Result<TrainingView, CliError> {
    watch_with(session, name, &MachineUse::new(session)).await
}

/// Like [`watch`], for a training that ends the work that `machines` has followed.
pub(crate) async fn watch_with(
    session: &Session<'_>,
    name: &str,
    machines: &MachineUse<'_>,
) -> Result<TrainingView, CliError> {
    let mut progress = TrainingProgress::new(session.console);
    let ended = tokio::select! {
        ended = session.client.watch_training(name, |training| progress.show(training, machines)) => Some(ended),
        never = machines.show() => match never {},
        () = program::signal::interrupted() => None,
    };
    progress.clear();
    match ended {
        Some(ended) => {
            let training = ended?;
            machines.summarize().await;
            Ok(training)
        }
        None => {
            let watch_command =
                format!("{} training watch {}", session.connection.command_prefix(), quote(name));
            Err(CliError::interrupted(match session.connection.is_embedded() {
                true => format!("stopped. Finished work is kept; resume with\n  {watch_command}"),
                false => format!(
                    "the training is still running on the cluster. Watch it again with\n  {watch_command}"
                ),
            }))
        }
    }
}

/// Trains within a time limit, and shows the progress.
pub(crate) async fn train_within(
    session: &Session<'_>,
    request: &TrainingRequest,
    limit: Duration,
) -> Result<TrainingView, CliError> {
    let mut progress = TrainingProgress::new(session.console);
    let machines = MachineUse::new(session);
    let mut running: Option<TrainingView> = None;
    let show = |training: &TrainingView| {
        let is_new = running.as_ref().is_none_or(|created| created.id != training.id);
        if is_new && running.replace(training.clone()).is_some() {
            std::mem::replace(&mut progress, TrainingProgress::new(session.console)).clear();
        }
        progress.show(training, &machines);
    };
    let ended = tokio::select! {
        ended = session.client.train_within(request, limit, show) => Some(ended),
        never = machines.show() => match never {},
        () = program::signal::interrupted() => None,
    };
    progress.clear();
    if let Some(ended) = ended {
        let training = ended?.training;
        machines.summarize().await;
        return Ok(training);
    }
    // This also ends the time limit. It fails only if the cluster is unreachable.
    if let Some(created) = running {
        drop(session.client.abandon_training(&created).await);
    }
    Err(CliError::interrupted("stopped. Finished work is kept; repeat the command to resume"))
}

/// Returns an error if the training failed or was cancelled.
pub(crate) fn outcome(training: &TrainingView) -> Result<(), CliError> {
    match training.state {
        State::Succeeded | State::Running | State::Queued => Ok(()),
        State::Failed if training.best.is_some() => Err(CliError::failed("the training cannot finish")),
        State::Failed => Err(CliError::failed("no model could be trained")),
        State::Cancelled => Err(CliError::failed("the training was cancelled")
            .hint("repeat the `dml train` command to resume it")),
    }
}
