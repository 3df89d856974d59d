//! `dml forecast`: trains a forecaster, describes it, and writes its forecasts.

use std::{io::Write, path::Path};

use dml_compute::table::{ChunkSpool, InputSignature, NameIndex, RowDecoder, SignatureColumn};
use dml_core::{ForecastOptions, Metric, training::State};
use dml_net::{
    Problem,
    protocol::{
        format::metric_mean,
        leaderboard::{NAME_MOVED, backtest_facts, forecast_facts, forecast_verdict},
    },
    view::{
        DatasetView, ForecastQuery, ForecastSummary, PredictOptions, ReadOptions, TrainingRequest,
        TrainingView,
    },
};
use serde_json::json;

use crate::cli::{
    args::ForecastArgs,
    atomic_file::refuse_inside,
    connect::Session,
    console::{Console, name_or_id, right_aligned},
    error::CliError,
    input,
    moved_name::{NameHolder, default_name},
    output::TableFile,
    prediction_output::{Encoding, RowWriter, deliver},
    training,
};

/// The reading options of the history that also apply to the future values.
const SHARED_READ_OPTIONS: [&str; 5] = ["delimiter", "decimal", "encoding", "date_format", "missing"];

pub(crate) async fn run(session: &Session<'_>, args: ForecastArgs) -> Result<(), CliError> {
    let console = session.console;
    refuse_inside(&args.table, args.file())?;
    let only_trains = args.future.is_none() && !args.known.is_empty();
    if only_trains && args.file().is_some() {
        return Err(CliError::usage("a forecast needs the future values of the --known columns")
            .hint("pass them with --future"));
    }
    if args.lead_time.is_some_and(|steps| steps > args.horizon) {
        return Err(CliError::usage("the lead time is longer than the horizon").hint("raise --horizon"));
    }
    if args.backtest.is_some() && args.backtest.as_deref() == args.file() {
        return Err(CliError::usage("--backtest and --output name the same file").hint("give each its own"));
    }
    refuse_inside(&args.table, args.backtest.as_deref())?;
    let file = args.file().map(TableFile::create).transpose()?;
    let backtest_file = args.backtest.as_deref().map(TableFile::create).transpose()?;
    let read = args.read.options(&[])?;
    let shared = ReadOptions::from_pairs(read.pairs().filter(|(name, _)| SHARED_READ_OPTIONS.contains(name)))
        .map_err(Problem::from)?;
    let mut history_options = read;
    history_options.set("target", &args.target).map_err(Problem::from)?;
    let dataset = input::dataset(session, &args.table, history_options).await?;
    let (mut future, future_columns) = match &args.future {
        Some(table) => inspect_future(session, table, &dataset, &args.time, &shared).await?,
        None => (None, Vec::new()),
    };

    let request = request(&args, &dataset, &future_columns);
    if args.future.is_some() && request.forecast.as_ref().is_some_and(|options| options.known.is_empty()) {
        return Err(CliError::input("the future values share no covariate with the history")
            .hint("give their columns the names that the history has, or remove --future"));
    }
    let training = train(session, &request, &dataset).await?;
    let (model, summary) = training
        .best
        .zip(training.forecast.as_ref())
        .ok_or_else(|| CliError::failed("the training has no forecaster"))?;
    let model = model.to_string();
    let description = describe(console, &training.target, summary);
    if console.json || args.file().is_none() && !only_trains {
        console.eprint(&description);
    } else {
        console.text(&description)?;
    }
    console.notes(&training.notes);
    let name = name_or_id(training.name.as_ref(), &training.id);
    let mut metadata = json!({ "training": training.id, "name": name, "model": model, "forecast": summary, "notes": training.notes });
    if let Some(mut file) = backtest_file {
        let rows = session.client.backtest(&model, file.format.media_type()).await?;
        let encoding = Encoding::File(file.format);
        RowWriter::new(&mut file as &mut dyn Write, encoding).copy(rows).await?;
        file.finish()?;
    }
    if only_trains {
        console.eprint(&format!("trained {name}, which `dml predict` and `dml deploy` accept"));
        return if console.json { console.show(&metadata, String::new) } else { Ok(()) };
    }

    if let Some(table) = args.future.as_ref().filter(|_| future.is_none()) {
        future = Some(
            input::prediction_dataset(session, table, model.clone(), &PredictOptions::default(), shared)
                .await?,
        );
    }
    let mut query = ForecastQuery::default();
    query.future = future.map(|future| future.id.to_string());
    query.interval = args.interval;
    query.total = args.total;
    query.lead_time = args.lead_time;
    let format = match &file {
        Some(file) => file.format,
        None if console.json => dml_compute::table::OutputFormat::NdJson,
        None => dml_compute::table::OutputFormat::Csv,
    };
    let (rows, notes) = session.client.forecast(&model, &query, format.media_type()).await?;
    console.notes(&notes);
    metadata["notes"] = json!([&training.notes[..], &notes].concat());
    deliver(console, file, &metadata, async |out| out.copy(rows).await).await?;
    let destination = args.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    console.eprint(&format!("forecast {} with {name}{destination}", training.target));
    Ok(())
}

/// Returns the names of the columns of the future values, and their dataset. A local file is uploaded only later, so that
/// the model decides how it is read.
async fn inspect_future(
    session: &Session<'_>,
    table: &str,
    history: &DatasetView,
    time: &str,
    read: &ReadOptions,
) -> Result<(Option<DatasetView>, Vec<String>), CliError> {
    if !Path::new(table).is_file() {
        let read = if input::is_file(table) { read.clone() } else { ReadOptions::default() };
        let dataset = input::dataset(session, table, read).await?;
        let names = dataset.columns.iter().map(|column| column.name.clone()).collect();
        return Ok((Some(dataset), names));
    }
    let columns = history.columns.iter().map(|column| {
        SignatureColumn::new(
            &column.name,
            column.r#type,
            time_columns(time, history).contains(&&*column.name),
            &history.formats,
        )
    });
    let decoder = RowDecoder::new(InputSignature::trained(columns.collect(), &history.formats), read.clone());
    let (content, _) = input::open(session.console, table, read)?;
    let summary = decoder.reader().read(content, &mut ChunkSpool::default());
    let summary = summary.map_err(|error| CliError::from(Problem::from(error)).with_input_name(table))?;
    Ok((None, summary.columns.into_iter().map(|column| column.name).collect()))
}

/// Returns the one or two names in `--time`.
fn time_columns<'a>(time: &'a str, dataset: &DatasetView) -> Vec<&'a str> {
    match time.split_once(',').filter(|_| dataset.columns.iter().all(|column| column.name != time)) {
        Some((date, time_of_day)) => vec![date.trim(), time_of_day.trim()],
        None => vec![time],
    }
}

fn request(args: &ForecastArgs, dataset: &DatasetView, future_columns: &[String]) -> TrainingRequest {
    let mut options = ForecastOptions::new(args.horizon).series(&args.series).known(&args.known);
    if args.known.is_empty() {
        let index = NameIndex::new(dataset.columns.iter().map(|column| column.name.as_str()));
        let names = [&args.target].into_iter().chain(&args.series).map(String::as_str);
        let roles = Vec::from_iter(
            names.chain(time_columns(&args.time, dataset)).filter_map(|name| index.find(name)),
        );
        let given = Vec::from_iter(future_columns.iter().filter_map(|name| index.find(name)));
        let known = (0..dataset.columns.len()).filter(|at| given.contains(at) && !roles.contains(at));
        options.known = known.map(|at| dataset.columns[at].name.clone()).collect();
    }
    options.frequency = args.frequency;
    options.season = args.season;
    options.gaps = args.gaps;
    options.aggregate = args.aggregate;
    options.until.clone_from(&args.until);
    options.timezone.clone_from(&args.timezone);
    let mut request =
        TrainingRequest::new(dataset.id.to_string(), &args.target).time(&args.time).forecast(options);
    request.name.clone_from(&args.name);
    request.options.metric.clone_from(&args.metric);
    request.options.seed = args.seed;
    request
}

async fn train(
    session: &Session<'_>,
    request: &TrainingRequest,
    dataset: &DatasetView,
) -> Result<TrainingView, CliError> {
    let holder = NameHolder::find(
        session,
        request.name.clone().unwrap_or_else(|| default_name(dataset, &request.target)),
    )
    .await;
    let mut training = session.client.create_training(request).await?;
    if !training.state.is_final() {
        training = training::watch(session, &training.id.to_string()).await?;
    }
    holder.report(session, &training);
    training.notes.retain(|note| session.console.json || note.code != NAME_MOVED);
    if let Some(error) = training.models.iter().find_map(|model| model.error.clone()) {
        return Err(CliError::input(error));
    }
    if training.state == State::Cancelled {
        return Err(CliError::failed("the training was cancelled").hint("repeat the command to resume it"));
    }
    Ok(training)
}

/// Formats the facts of a forecast, and its backtest beside the seasonal naive forecast.
fn describe(console: &Console, target: &str, summary: &ForecastSummary) -> String {
    let lines = |facts: Vec<(&str, String)>| {
        Vec::from_iter(facts.into_iter().map(|(label, fact)| format!("{label:11}{fact}"))).join("\n")
    };
    let facts = lines(forecast_facts(target, summary));
    let Some(backtest) = &summary.backtest else { return facts };
    let metrics = [Metric::Mase, Metric::Mae, Metric::Rmse];
    let mut table = console.table(&[&["model"][..], &metrics.map(Metric::label)].concat());
    for (name, report) in [("forecaster", &backtest.metrics), ("seasonal naive", &backtest.seasonal_naive)] {
        let scores = metrics.map(|metric| right_aligned(metric_mean(report, metric.name())));
        table.add_row([comfy_table::Cell::new(name)].into_iter().chain(scores));
    }
    let parts = [
        facts,
        table.to_string(),
        forecast_verdict(summary).unwrap_or_default(),
        lines(backtest_facts(summary)),
    ];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("\n\n")
}
