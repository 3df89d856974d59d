//! `dml` alone: what there is, and what one can do next with the newest of it, as commands that can be copied. Who sits at
//! a terminal may choose one of them by its number.

use std::path::Path;

use dml_core::training::State;
use dml_net::{
    Client, ClientError,
    view::{DatasetView, Paging, TrainingView},
};
use serde_json::json;

use crate::{
    connect::{Place, quote},
    console::{Console, counted, handle},
    failure::Failure,
    source,
};

/// How many files, or columns, are offered.
const OFFERED: usize = 8;

/// Something that can be done now.
pub(crate) struct Step {
    /// What it does.
    pub(crate) does: String,
    /// What follows `dml`.
    words: Vec<String>,
}

impl Step {
    fn new(does: impl Into<String>, words: &[&str]) -> Self {
        Self { does: does.into(), words: words.iter().map(ToString::to_string).collect() }
    }

    /// As it can be typed.
    pub(crate) fn command(&self, place: &Place) -> String {
        let words = self.words.iter().map(|word| format!(" {}", quote(word)));
        format!("{}{}", place.dml(), words.collect::<String>())
    }

    /// This process becomes the command, which lets go of the data that it has open; returns only if that fails.
    fn begin(&self) -> Failure {
        let mut dml = std::process::Command::new(std::env::current_exe().unwrap_or_else(|_| "dml".into()));
        dml.args(std::env::args_os().skip(1)).args(&self.words);
        #[cfg(unix)]
        let error = std::os::unix::process::CommandExt::exec(&mut dml);
        #[cfg(not(unix))]
        let error = std::io::Error::from(std::io::ErrorKind::Unsupported);
        Failure::failed(format!("{dml:?} cannot be run: {error}"))
    }
}

/// Shows what can be done, and does what is chosen.
pub(crate) async fn run(console: &Console, place: &Place) -> Result<(), Failure> {
    let session = place.connect(console, false)?;
    let found = look(&session.client, place).await;
    session.close().await;
    let (there, steps) = found?;
    let version = env!("CARGO_PKG_VERSION");
    let commands: Vec<String> = steps.iter().map(|step| step.command(place)).collect();
    let next =
        commands.iter().zip(&steps).map(|(command, step)| json!({ "command": command, "does": step.does }));
    let document = json!({ "version": version, "there": there, "next": next.collect::<Vec<_>>() });
    console.show(&document, || {
        let width = commands.iter().map(|command| command.chars().count()).max().unwrap_or(0);
        let lines = commands.iter().zip(&steps).enumerate().map(|(at, (command, step))| {
            let number = if console.can_ask() { format!("{:>2}", at + 1) } else { String::new() };
            format!("{number}  {command:width$}   {}\n", step.does)
        });
        let lines: String = lines.collect();
        format!(
            "DML {version} trains models on tables. {there}\n\n{lines}\n{} --help tells of everything else.",
            place.dml()
        )
    })?;
    let question = format!("What next? A number from 1 to {}, or nothing to leave:", steps.len());
    let Some(answer) = console.ask(&question).await else { return Ok(()) };
    let step = answer.parse::<usize>().ok().and_then(|number| steps.get(number.checked_sub(1)?));
    let step = step.ok_or_else(|| Failure::usage(format!("'{answer}' is none of the numbers")))?;
    Err(step.begin())
}

/// What there is in a sentence, and what can be done with it.
async fn look(client: &Client, place: &Place) -> Result<(String, Vec<Step>), ClientError> {
    let dataset = client.datasets(&Paging::newest(1)).await?.items.pop();
    let training = client.trainings(&Paging::newest(1)).await?.items.pop();
    let (there, mut steps) = match (&training, &dataset) {
        (Some(training), _) => {
            let table = client.dataset(&training.dataset.to_string()).await.ok();
            with_training(training, table.as_ref())
        }
        (None, Some(dataset)) => with_dataset(dataset),
        (None, None) => with_nothing(place),
    };
    if let (Some(training), Some(newer)) = (&training, dataset)
        && newer.id != training.dataset
    {
        let name = handle(newer.name.as_ref(), &newer.id);
        steps.push(Step::new("see the columns of the newest table", &["dataset", "show", &name]));
    }
    steps.push(match place.is_embedded() {
        true => Step::new("do all this in a browser", &["up"]),
        false => Step::new("see what the cluster is at", &["top"]),
    });
    Ok((there, steps))
}

fn with_nothing(place: &Place) -> (String, Vec<Step>) {
    let tables = source::tables(Path::new("."));
    let there = match tables.is_empty() {
        true => format!(
            "Nothing is here yet: begin with a table of yours.\n\n  {} train TABLE.csv --target COLUMN",
            place.dml()
        ),
        false => "Nothing is here yet: begin with a table.".into(),
    };
    let add = |table: &String| Step::new(format!("take in {table}"), &["dataset", "add", table]);
    let example = Step::new("try a built-in example table", &["dataset", "add", "--example", "penguins"]);
    let kinds = Step::new("see what can be trained", &["model", "kinds"]);
    (there, tables.iter().take(OFFERED).map(add).chain([example, kinds]).collect())
}

fn with_dataset(dataset: &DatasetView) -> (String, Vec<Step>) {
    let name = handle(dataset.name.as_ref(), &dataset.id);
    let columns = dataset.columns.len();
    let there = format!(
        "The newest table is {name}, with {} and {}: choose the column to predict.",
        counted(dataset.rows, "row"),
        counted(columns as u64, "column")
    );
    let train = |column: &dml_core::Column| {
        let does = format!("train models to predict {}", column.name);
        Step::new(does, &["train", &name, "--target", &column.name])
    };
    let mut steps: Vec<Step> = dataset.columns.iter().take(OFFERED).map(train).collect();
    if columns > OFFERED {
        steps.push(Step::new("see all columns", &["dataset", "show", &name]));
    }
    (there, steps)
}

fn with_training(training: &TrainingView, table: Option<&DatasetView>) -> (String, Vec<Step>) {
    let name = handle(training.name.as_ref(), &training.id);
    let table = table.map(|table| handle(table.name.as_ref(), &table.id));
    let (state, mut steps) = match training.state {
        State::Succeeded => {
            let table = table.as_deref().unwrap_or("NEW.csv");
            ("is done", with_models(training, table).into())
        }
        State::Queued | State::Running => {
            let watch = Step::new("watch it until it is done", &["training", "watch", &name]);
            ("goes on", vec![watch])
        }
        State::Failed => ("failed", vec![Step::new("see why", &["training", "show", &name])]),
        State::Cancelled => {
            ("was cancelled", vec![Step::new("see what is there of it", &["training", "show", &name])])
        }
    };
    if let Some(table) = &table {
        let tune = ["tune", table, "--target", &training.target];
        steps.push(Step::new("search for better parameters", &tune));
    }
    (format!("The newest training, {name}, {state}."), steps)
}

/// What can be done with the best model of a training, for a table such as this.
pub(crate) fn with_models(training: &TrainingView, table: &str) -> [Step; 3] {
    let name = handle(training.name.as_ref(), &training.id);
    let best = training.models.iter().find(|model| Some(model.id) == training.best);
    let best = best.map_or("it", |model| model.name.as_str());
    [
        Step::new(
            match training.ensemble {
                Some(_) => "predict with all of them together".into(),
                None => format!("predict with the best of them, {best}"),
            },
            &["predict", &name, table, "-o", "predictions.csv"],
        ),
        Step::new(format!("see how good {best} is, and which columns matter"), &["model", "show", &name]),
        Step::new(format!("take {best} away in a file"), &["model", "download", &name]),
    ]
}
