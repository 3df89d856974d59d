//! `dml` without a subcommand: describes the newest resource and suggests commands to run next. On a
//! terminal, the user can pick one by number.

use std::path::Path;

use dml_core::training::State;
use dml_net::{
    Client, ClientError,
    view::{DatasetView, Paging, TrainingView},
};
use serde_json::json;

use crate::cli::{
    args::StepUse,
    connect::{ConnectOptions, quote},
    console::{Console, counted, name_or_id},
    error::CliError,
    input,
};

/// Maximum number of files or columns to suggest.
const MAX_SUGGESTIONS: usize = 8;

/// A suggested command.
pub(crate) struct NextStep {
    pub(crate) description: String,
    /// The arguments after the global options.
    args: Vec<String>,
}

impl NextStep {
    fn new(description: impl Into<String>, args: &[&str]) -> Self {
        Self { description: description.into(), args: args.iter().map(ToString::to_string).collect() }
    }

    /// Returns the full shell command.
    pub(crate) fn command(&self, connection: &ConnectOptions) -> String {
        let args = self.args.iter().map(|arg| format!(" {}", quote(arg)));
        format!("{}{}", connection.command_prefix(), args.collect::<String>())
    }

    /// Replaces this process with the command or, on Windows, ends with it. Returns only on failure.
    fn exec(&self) -> CliError {
        let mut dml = std::process::Command::new(std::env::current_exe().unwrap_or_else(|_| "dml".into()));
        dml.args(std::env::args_os().skip(1)).args(&self.args);
        #[cfg(unix)]
        let error = std::os::unix::process::CommandExt::exec(&mut dml);
        #[cfg(not(unix))]
        let error = match dml.status() {
            Ok(status) => std::process::exit(status.code().unwrap_or(1)),
            Err(error) => error,
        };
        CliError::failed(format!("cannot run {dml:?}: {error}"))
    }
}

/// Prints the suggestions and runs the one that the user picks.
pub(crate) async fn run(console: &Console, connection: &ConnectOptions) -> Result<(), CliError> {
    let session = connection.connect(console, false, StepUse::None).await?;
    let found = suggest(&session.client, connection).await;
    session.close().await;
    let (summary, suggestions) = found?;
    let version = env!("CARGO_PKG_VERSION");
    let commands: Vec<String> = suggestions.iter().map(|suggestion| suggestion.command(connection)).collect();
    let next = commands
        .iter()
        .zip(&suggestions)
        .map(|(command, suggestion)| json!({ "command": command, "does": suggestion.description }));
    let document = json!({ "version": version, "there": summary, "next": next.collect::<Vec<_>>() });
    console.show(&document, || {
        let width = commands.iter().map(|command| command.chars().count()).max().unwrap_or(0);
        let longest = suggestions.iter().map(|suggestion| suggestion.description.chars().count()).max();
        let is_narrow = console.width().is_some_and(|limit| width + longest.unwrap_or(0) + 7 > limit);
        let lines = commands.iter().zip(&suggestions).enumerate().map(|(index, (command, suggestion))| {
            let number = if console.can_prompt() { format!("{:>2}", index + 1) } else { String::new() };
            let gap =
                if is_narrow { "\n      ".into() } else { " ".repeat(width - command.chars().count() + 3) };
            format!("{number}  {command}{gap}{}\n", suggestion.description)
        });
        let lines: String = lines.collect();
        let introduction = console.wrap(&format!("DML {version} trains models on tables. {summary}"));
        format!("{introduction}\n\n{lines}\nRun `{} -h` for all commands.", connection.command_prefix())
    })?;
    let question = format!("Enter a number from 1 to {}, or press Enter to quit:", suggestions.len());
    let Some(answer) = console.prompt(&question).await else { return Ok(()) };
    let suggestion = answer.parse::<usize>().ok().and_then(|number| suggestions.get(number.checked_sub(1)?));
    let suggestion =
        suggestion.ok_or_else(|| CliError::usage(format!("'{answer}' is not one of the listed numbers")))?;
    Err(suggestion.exec())
}

/// Returns a one-sentence summary of the cluster's contents, and the suggested commands.
async fn suggest(
    client: &Client,
    connection: &ConnectOptions,
) -> Result<(String, Vec<NextStep>), ClientError> {
    let dataset = client.datasets(&Paging::newest(1)).await?.items.pop();
    let training = client.trainings(&Paging::newest(1)).await?.items.pop();
    let (summary, mut suggestions) = match (&training, &dataset) {
        (Some(training), _) => {
            let table = client.dataset(&training.dataset.to_string()).await.ok();
            suggest_for_training(training, table.as_ref())
        }
        (None, Some(dataset)) => suggest_for_dataset(dataset),
        (None, None) => suggest_for_empty_cluster(connection),
    };
    if let (Some(training), Some(newer)) = (&training, dataset)
        && newer.id != training.dataset
    {
        let name = name_or_id(newer.name.as_ref(), &newer.id);
        suggestions
            .push(NextStep::new("show the columns of the newest dataset", &["dataset", "show", &name]));
    }
    suggestions.push(match connection.is_embedded() {
        true => NextStep::new("start the web console", &["up"]),
        false => NextStep::new("show live cluster activity", &["top"]),
    });
    Ok((summary, suggestions))
}

fn suggest_for_empty_cluster(connection: &ConnectOptions) -> (String, Vec<NextStep>) {
    let tables = input::table_files(Path::new("."));
    let summary = match tables.is_empty() {
        true => format!(
            "No datasets yet: start with your own table.\n\n  {} train TABLE.csv --target COLUMN",
            connection.command_prefix()
        ),
        false => "No datasets yet: start by uploading a table.".into(),
    };
    let add = |table: &String| NextStep::new(format!("upload {table}"), &["dataset", "add", table]);
    let example = NextStep::new("try a built-in example table", &["dataset", "add", "--example", "penguins"]);
    let kinds = NextStep::new("list the available algorithms", &["model", "kinds"]);
    (summary, tables.iter().take(MAX_SUGGESTIONS).map(add).chain([example, kinds]).collect())
}

fn suggest_for_dataset(dataset: &DatasetView) -> (String, Vec<NextStep>) {
    let name = name_or_id(dataset.name.as_ref(), &dataset.id);
    let columns = dataset.columns.len();
    let summary = format!(
        "The newest dataset is {name}, with {} and {}: choose the column to predict.",
        counted(dataset.rows, "row"),
        counted(columns as u64, "column")
    );
    let train = |column: &dml_core::Column| {
        let description = format!("train models to predict {}", column.name);
        NextStep::new(description, &["train", &name, "--target", &column.name])
    };
    let mut suggestions: Vec<NextStep> = dataset.columns.iter().take(MAX_SUGGESTIONS).map(train).collect();
    if columns > MAX_SUGGESTIONS {
        suggestions.push(NextStep::new("show all columns", &["dataset", "show", &name]));
    }
    (summary, suggestions)
}

fn suggest_for_training(training: &TrainingView, table: Option<&DatasetView>) -> (String, Vec<NextStep>) {
    let name = name_or_id(training.name.as_ref(), &training.id);
    let table = table.map(|table| name_or_id(table.name.as_ref(), &table.id));
    let (state, mut suggestions) = match training.state {
        State::Succeeded => {
            let table = table.as_deref().unwrap_or("NEW.csv");
            ("is done", suggest_for_models(training, table).into())
        }
        State::Queued | State::Running => {
            let watch = NextStep::new("watch it until it is done", &["training", "watch", &name]);
            ("is in progress", vec![watch])
        }
        State::Failed => ("failed", vec![NextStep::new("show the errors", &["training", "show", &name])]),
        State::Cancelled => {
            ("was cancelled", vec![NextStep::new("show its partial results", &["training", "show", &name])])
        }
    };
    if let Some(table) = &table {
        let tune = ["tune", table, "--target", &training.target];
        suggestions.push(NextStep::new("search for better hyperparameters", &tune));
    }
    (format!("The newest training, {name}, {state}."), suggestions)
}

/// Returns a file name for the predictions of `table` that does not replace it.
pub(crate) fn output_name(table: &str) -> &'static str {
    if Path::new(table).ends_with("predictions.csv") { "predicted.csv" } else { "predictions.csv" }
}

/// Returns suggested commands for a training's best model, with `table` as the prediction input.
pub(crate) fn suggest_for_models(training: &TrainingView, table: &str) -> [NextStep; 3] {
    let name = name_or_id(training.name.as_ref(), &training.id);
    let best = training.models.iter().find(|model| Some(model.id) == training.best);
    let capabilities = training.model_kind().capabilities();
    let table = if capabilities.predicts_training_rows { table } else { "FUTURE.csv" };
    let details = if capabilities.forecasts { "dates" } else { "feature importance" };
    let best = best.map_or("it", |model| model.name.as_str());
    [
        NextStep::new(
            match training.ensemble {
                Some(_) => "predict with the ensemble".into(),
                None => format!("predict with the best model, {best}"),
            },
            &["predict", &name, table, "-o", output_name(table)],
        ),
        NextStep::new(format!("show the metrics and {details} of {best}"), &["model", "show", &name]),
        NextStep::new(format!("export {best} to a file"), &["model", "download", &name]),
    ]
}
