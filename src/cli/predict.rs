//! `dml predict` and `dml prediction`: runs batch predictions and streams their results.

use std::io::stdout;

use comfy_table::Cell;
use dml_compute::table::{ChunkSpool, OutputFormat, is_identifier_name};
use dml_core::training::State;
use dml_net::{
    ClientError,
    client::table_prediction::{
        PredictionModel, PredictionMonitor, PredictionSummary, RowSink, TableRequest, succeeded, write_stored,
    },
    view::{DatasetView, ModelView, PredictionView},
};
use futures_util::future::LocalBoxFuture;

use crate::cli::{
    args::{ListArgs, OutputArgs, PredictArgs},
    argument_order,
    atomic_file::refuse_inside,
    connect::Session,
    console::{ago, counted, name_or_id},
    error::CliError,
    input, leaderboard, listing, local_prediction,
    machine_use::MachineUse,
    model_file,
    output::TableFile,
    prediction_output::{
        Encoding, RowWriter, deliver, delivered_format, predicted_rows, suggest_keep, target_name,
    },
    progress, segments,
};

pub(crate) async fn run(session: &Session<'_>, args: PredictArgs) -> Result<(), CliError> {
    let console = session.console;
    let options = args.predict_options();
    // Validate the model and the output file before uploading a potentially large table.
    let model = select_model(session, &args).await?;
    refuse_inside(&args.table, args.output.file())?;
    let file = args.output.file().map(TableFile::create).transpose()?;
    let requires = args.requires.requirements();
    let is_job = !model.is_ensemble && (args.name.is_some() || !requires.is_empty());
    let has_reasons = args.has_reasons();
    let is_local = args.by.is_some() || has_reasons && !is_job;
    let mut local = match is_local || model.needs_download(&options, args.name.is_some()) {
        true => Some(local_prediction::download(session, &model, options.clone()).await?),
        false => None,
    };
    if let Some((predictor, _)) = local.as_mut().filter(|_| has_reasons) {
        predictor.add_reasons()?;
    }
    let format = delivered_format(console, file.as_ref());
    let read = args.read_options(format)?;
    let dataset = input::prediction_dataset(session, &args.table, model.reader(), &options, read).await?;
    file.iter().try_for_each(|file| file.check_rows(dataset.rows))?;

    let request = TableRequest {
        model: &model,
        local,
        dataset: &dataset,
        is_decoded: input::is_file(&args.table),
        is_embedded: session.connection.is_embedded(),
        options,
        download: args.download_options(),
        reasons: has_reasons.then_some(format),
        by: args.by.clone(),
        name: args.name.clone(),
        requires,
    };
    let prediction = session.client.predict_table(request, session).await?;
    let summary = prediction.summary.clone();
    console.notes(&summary.new_notes);
    deliver(console, file, &summary.document, async |out| {
        out.fill(console, async |sink| prediction.write(sink).await).await
    })
    .await?;
    print_summary(session, &args, &model.view, &dataset, &summary).await;
    Ok(())
}

/// Looks up the model, and checks that it has the options.
async fn select_model(session: &Session<'_>, args: &PredictArgs) -> Result<PredictionModel, CliError> {
    let view = match session.client.model(&args.model).await {
        Ok(view) => view,
        Err(error) => return Err(argument_order::explain_missing_model(session, args, error.into()).await),
    };
    if !model_file::declaration(&args.model, &args.declaration)?.is_empty() {
        return Err(CliError::usage("--spec, --labels and --target need a local model file"));
    }
    let model = PredictionModel::new(&session.client, &args.model, view).await?;
    if model.is_ensemble && args.name.is_some() {
        return Err(CliError::usage(
            "--name cannot be used with an ensemble, because the prediction is not stored",
        ));
    }
    if model.is_ensemble && args.interval.is_some() {
        return Err(CliError::input(
            "an ensemble training has no prediction intervals: name one of its models, or train with effort best",
        ));
    }
    Ok(model)
}

/// Prints what was predicted, and how well.
async fn print_summary(
    session: &Session<'_>,
    args: &PredictArgs,
    model: &ModelView,
    dataset: &DatasetView,
    summary: &PredictionSummary,
) {
    let console = session.console;
    let target = target_name(&model.target);
    let rows = predicted_rows(dataset.rows, summary.rows_failed, &args.predict_options());
    let destination = args.output.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    console.eprint(&format!("predicted {target} for {rows} with {}{destination}", summary.predictor));
    console.notes(summary.training_note.as_slice());
    match &summary.evaluation {
        Some(Ok(report)) => {
            let scores = leaderboard::evaluation_summary(model.task, &model.target, report);
            console.eprint(&(scores + &leaderboard::scored_steps(&model.params, report, dataset.rows)));
        }
        Some(Err(error)) => console.eprint(&format!("cannot evaluate the predictions: {error}")),
        None => {}
    }
    if let Some(breakdown) = &summary.segments {
        console.eprint(&segments::render(console, &[(None, breakdown)]));
    }
    let columns = Vec::from_iter(dataset.columns.iter().map(|column| column.name.as_str()));
    suggest_keep(console, &args.download_options().keep, identifier(session, model, &columns).await, true);
}

/// Returns the column that the model's training left out as an identifier, or else one that is named like one.
async fn identifier<'a>(session: &Session<'_>, model: &ModelView, columns: &[&'a str]) -> Option<&'a str> {
    // An imported model has no training.
    let training = session.client.get_training(&model.training.to_string()).await;
    let notes = training.map(|training| training.notes).unwrap_or_default();
    let detected =
        notes.iter().filter(|note| note.code == "identifier-column").flat_map(|note| &note.columns);
    let mut detected = detected.filter_map(|name| columns.iter().find(|column| *column == name));
    detected.next().or_else(|| columns.iter().find(|name| is_identifier_name(name))).copied()
}

impl PredictionMonitor for Session<'_> {
    fn start_download(&self) -> Box<dyn Fn(u64) + Send> {
        let spinner = progress::spinner(self.console, "downloading the rows".into());
        Box::new(move |rows| spinner.set_message(format!("downloaded {}", counted(rows, "row"))))
    }

    fn watch(&self, prediction: PredictionView) -> LocalBoxFuture<'_, Result<PredictionView, ClientError>> {
        Box::pin(async move {
            let machines = MachineUse::new(self);
            let bar = progress::prediction(self.console, prediction.units.into());
            let show = |now: &PredictionView| {
                bar.set_position(now.units_done.into());
                machines.update(now.id, now.progress, &bar);
            };
            let id = prediction.id.to_string();
            let ended = tokio::select! {
                ended = self.client.watch_prediction(&id, show) => ended,
                never = machines.show() => match never {},
            };
            bar.finish_and_clear();
            if ended.as_ref().is_ok_and(|ended| ended.state == State::Succeeded) {
                machines.summarize().await;
            }
            ended
        })
    }

    fn warn(&self, message: &str) {
        self.console.eprint(message);
    }
}

pub(crate) async fn download_rows(
    session: &Session<'_>,
    dataset: &DatasetView,
) -> Result<ChunkSpool, CliError> {
    Ok(session.client.spool_dataset(dataset, session.start_download()).await?)
}

/// Runs `dml prediction ls`.
pub(crate) async fn list(session: &Session<'_>, list_args: ListArgs) -> Result<(), CliError> {
    let page = session.client.predictions(&list_args.paging()).await?;
    let headings = ["name", "id", "state", "dataset", "created"];
    let hint = format!(
        "no predictions yet: `{} predict MODEL FILE` creates one",
        session.connection.command_prefix()
    );
    listing::show(session.console, &list_args, &page, &headings, &hint, |prediction| {
        vec![
            Cell::new(prediction.name.as_deref().unwrap_or("")),
            Cell::new(prediction.id.short()),
            Cell::new(state(prediction)),
            Cell::new(prediction.dataset.short()),
            Cell::new(ago(prediction.created_ms)),
        ]
    })
}

/// Runs `dml prediction show`.
pub(crate) async fn show(session: &Session<'_>, id: &str) -> Result<(), CliError> {
    let prediction = session.client.prediction(id, 0).await?;
    session.console.show(&prediction, || {
        let name = name_or_id(prediction.name.as_ref(), &prediction.id);
        let lines = [
            format!("{name}: {}", state(&prediction)),
            format!("  id       {}", prediction.id),
            format!("  model    {}", prediction.model),
            format!("  dataset  {}", prediction.dataset),
            format!("  created  {}", ago(prediction.created_ms)),
        ];
        let error = prediction.error.as_ref().map(|error| format!("  failed   {error}"));
        lines.into_iter().chain(error).collect::<Vec<_>>().join("\n")
    })
}

/// Runs `dml prediction watch`.
pub(crate) async fn watch(session: &Session<'_>, id: &str) -> Result<(), CliError> {
    let prediction = succeeded(session.watch(session.client.prediction(id, 0).await?).await?)?;
    show(session, &prediction.id.to_string()).await
}

/// Runs `dml prediction get`.
pub(crate) async fn results(session: &Session<'_>, id: &str, output: &OutputArgs) -> Result<(), CliError> {
    let prediction = session.client.prediction(id, 0).await?;
    let json = session.console.json;
    let options = output.options();
    let write =
        async |sink: &mut dyn RowSink| write_stored(&session.client, prediction.id, &options, sink).await;
    match output.file().map(TableFile::create).transpose()? {
        Some(mut file) => {
            let encoding = Encoding::File(file.format);
            RowWriter::new(&mut file, encoding).fill(session.console, write).await?;
            file.finish()?;
            if json {
                session.console.show(&prediction, String::new)?;
            }
        }
        None => {
            let encoding = if json { Encoding::JsonArray } else { Encoding::File(OutputFormat::Csv) };
            RowWriter::new(stdout(), encoding).fill(session.console, write).await?;
            if json {
                session.console.bytes(b"\n")?;
            }
        }
    }
    if !prediction.state.is_final() {
        session
            .console
            .eprint(&format!("the results are incomplete: the prediction is {}", state(&prediction)));
    }
    Ok(())
}

fn state(prediction: &PredictionView) -> String {
    match prediction.state {
        State::Queued => "queued".into(),
        State::Running => format!("running, {:.0} %", prediction.progress * 100.0),
        State::Succeeded => "done".into(),
        State::Failed => "failed".into(),
        State::Cancelled => "cancelled".into(),
    }
}
