//! `dml predict` and `dml prediction`: runs batch predictions and streams their results.

use std::io::{Write, stdout};

use comfy_table::Cell;
use dml_compute::{
    Model,
    metrics::Report,
    table::{ChunkSpool, OutputFormat, find_columns, is_identifier_name},
};
use dml_core::{Digest, Recipe, training::State};
use dml_net::{
    ClientError, Problem,
    view::{
        DatasetView, DownloadOptions, Lineage, ModelView, Note, PredictionView, ReadOptions, failed_rows,
    },
};
use serde_json::json;

use crate::cli::{
    args::{ListArgs, OutputArgs, PredictArgs},
    atomic_file::refuse_inside,
    connect::Session,
    console::{ago, counted, name_or_id},
    error::CliError,
    input, leaderboard, listing,
    local_prediction::LocalPredictor,
    model_file,
    output::TableFile,
    prediction_output::{Encoding, RowWriter, deliver, predicted_rows, suggest_keep, target_name},
    progress,
};

pub(crate) async fn run(session: &Session<'_>, options: PredictArgs) -> Result<(), CliError> {
    // Validate the model and the output file before uploading a potentially large table.
    let model = session
        .client
        .model(&options.model)
        .await
        .map_err(|error| model_file::hint(&options.model, error.into()))?;
    if !model_file::declaration(&options.model, &options.declaration)?.is_empty() {
        return Err(CliError::usage("--spec, --labels and --target need a local model file"));
    }
    // With --name, the cluster explains that it stores no predictions of this kind of model.
    let is_only_local = model.capabilities().stored_predictions.is_err() && options.name.is_none();
    let is_ensemble = !model.is_registered() && names_an_ensemble(session, &options.model, &model).await?;
    if is_ensemble && options.name.is_some() {
        return Err(CliError::usage(
            "--name cannot be used with an ensemble, because the prediction is not stored",
        ));
    }
    if is_ensemble && options.interval.is_some() {
        return Err(CliError::input(
            "an ensemble training has no prediction intervals: name one of its models, or train with effort best",
        ));
    }
    refuse_inside(&options.table, options.output.file())?;
    let file = options.output.file().map(TableFile::create).transpose()?;
    let local = match options.explain || options.threshold.is_some() || is_only_local {
        true => Some(download_model(session, &options, &model, is_ensemble).await?),
        false => None,
    };
    let read = options.read.options(&options.output.keep)?;
    let predict_options = options.predict_options();
    let reader = if is_ensemble { model.training.to_string() } else { model.reference() };
    let dataset =
        input::prediction_dataset(session, &options.table, reader.clone(), &predict_options, read).await?;
    let columns: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    find_columns(&options.output.keep, &columns).map_err(Problem::from)?;
    // The dataset that the model sees, after decoding and any feature set. A stored prediction prepares it itself.
    let has_feature_set = local.as_ref().is_some_and(|(local, _)| local.has_feature_set());
    let prepared = match has_feature_set || is_ensemble && predict_options.lets_rows_fail() {
        true => session.client.prepare_inputs(&reader, &dataset.id.to_string(), options.max_failed).await?,
        false => dataset.clone(),
    };
    let mut predicted = prepared.id;
    let mut failed = failed_rows(&prepared);
    let mut input_notes: Vec<Note> = prepared.notes.iter().filter(|note| note.warning).cloned().collect();
    let (mut results, mut metadata, predictor) = if let Some((local, name)) = &local {
        let mut rows = download_rows(session, &prepared).await?;
        if !input::is_file(&options.table) && !has_feature_set {
            (rows, input_notes) = local.decode(rows, &dataset)?;
        }
        failed = local.count_failures(&mut rows)?;
        let metadata = json!({ "model": model.digest, "dataset": predicted, "target": model.target, "rows": dataset.rows });
        (
            ResultSource::Local { predictor: local, rows, spellings: &dataset.time_spellings },
            metadata,
            name.clone(),
        )
    } else if is_ensemble {
        let ensemble = session.client.evaluate_ensemble(&options.model).await?;
        let mut predictor = format!("the {} models of {}", ensemble.members_total, ensemble.name);
        if ensemble.members.len() < ensemble.members_total {
            predictor = format!("{} of {predictor}", ensemble.members.len());
        }
        (ResultSource::Ensemble { ensemble: &options.model, dataset: &prepared }, json!(ensemble), predictor)
    } else {
        let mut request = predict_options.to_prediction(model.reference(), dataset.id.to_string());
        request.name.clone_from(&options.name);
        request.requires = options.requires.requirements();
        let created = session.client.create_prediction(&request).await?;
        failed = created.inputs.rows_failed;
        input_notes = created.inputs.notes;
        let prediction = wait_until_finished(session, created.prediction).await?;
        predicted = prediction.dataset;
        (ResultSource::Stored(prediction.id), json!(prediction), model.name.clone())
    };
    if model.is_registered() {
        metadata["model_version"] = json!(model.name);
    }
    // Rare categories are no surprise in the training dataset.
    let is_training_dataset = predicted == model.dataset;
    let target = find_columns(std::slice::from_ref(&model.target), &columns).unwrap_or_default();
    let has_labels = target.iter().any(|at| dataset.columns[*at].nulls < dataset.rows);
    // Scores on the training dataset would be optimistic, so they are not reported.
    let evaluates = has_labels && !is_training_dataset;
    let (stored_report, checked) = match results {
        ResultSource::Stored(_) if evaluates => {
            let (report, checked) = evaluate_stored(session, &model, &predicted).await;
            (Some(report), checked)
        }
        ResultSource::Local { .. } | ResultSource::Stored(_) | ResultSource::Ensemble { .. } => (None, None),
    };
    let mut notes = dataset.notes.clone();
    if !is_training_dataset {
        // From recipe 3, a model without formats was trained without any. The dataset's notes may be of a later upload.
        let stores_formats = |recipe: Recipe| recipe.formats.is_some() || recipe.rules().has_model_sections;
        if !Recipe::from_params(&model.params).is_some_and(stores_formats) {
            input_notes.extend(forgotten_options(session, &model.dataset, &dataset.notes).await);
        }
        let categories = match &mut results {
            _ if let Some(checked) = checked => Ok(checked),
            ResultSource::Local { predictor, rows, .. } => Ok(predictor.check(rows)?),
            ResultSource::Stored(_) | ResultSource::Ensemble { .. } => {
                session.client.check_categories(&model.reference(), &predicted.to_string()).await
            }
        };
        // A failed request does not invalidate the predictions.
        match categories {
            Ok(categories) => input_notes.extend(categories),
            Err(error) => session.console.eprint(&format!("cannot check for unseen categories: {error}")),
        }
    }
    for note in input_notes {
        if !notes.contains(&note) {
            session.console.notes(std::slice::from_ref(&note));
            notes.push(note);
        }
    }
    metadata["rows_failed"] = json!(failed);
    if !notes.is_empty() {
        metadata["notes"] = json!(notes);
    }
    let report = match &mut results {
        ResultSource::Local { predictor, rows, .. } if evaluates => {
            Some(predictor.evaluate(rows).map_err(|error| error.to_string()))
        }
        ResultSource::Local { .. } | ResultSource::Stored(_) | ResultSource::Ensemble { .. } => stored_report,
    };
    let evaluation = report.map(|report| match report {
        Ok(report) => {
            metadata["quality"] = json!(report);
            let summary = leaderboard::evaluation_summary(model.task, &model.target, &report);
            summary + &leaderboard::scored_steps(&model.params, &report, dataset.rows)
        }
        // A failed evaluation does not invalidate the predictions.
        Err(error) => format!("cannot evaluate the predictions: {error}"),
    });
    let download = options.output.options();
    deliver(session.console, file, &metadata, async |out| {
        write_results(session, results, &download, out).await
    })
    .await?;
    let destination = options.output.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    let rows = predicted_rows(dataset.rows, failed, &predict_options);
    session.console.eprint(&format!(
        "predicted {} for {rows} with {predictor}{destination}",
        target_name(&model.target)
    ));
    if let Some(evaluation) = evaluation {
        session.console.eprint(&evaluation);
    }
    suggest_keep(session.console, &options.output, identifier(session, &model, &columns).await, true);
    Ok(())
}

/// Evaluates a model on a dataset. Also returns the notes of a check of its values, if the evaluation is sure to have
/// found them all, which saves a pass over the rows.
async fn evaluate_stored(
    session: &Session<'_>,
    model: &ModelView,
    dataset: &Digest,
) -> (Result<Report, String>, Option<Vec<Note>>) {
    match session.client.evaluate_and_check(&model.reference(), &dataset.to_string()).await {
        Ok((report, mut notes)) => {
            // A remote worker may be too old to send the notes, or be behind a proxy that drops them.
            let is_complete =
                session.connection.is_embedded() && notes.iter().all(|note| note.code != "more-notes");
            notes.retain(|note| note.code != "unknown-class");
            (Ok(report), is_complete.then_some(notes))
        }
        Err(error) => (Err(error.to_string()), None),
    }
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

/// Downloads a model, or all members of an ensemble training, for local prediction. Also returns its description.
async fn download_model(
    session: &Session<'_>,
    options: &PredictArgs,
    model: &ModelView,
    is_ensemble: bool,
) -> Result<(LocalPredictor, String), CliError> {
    let spinner = progress::spinner(session.console, "downloading the model".into());
    if model.kind == Lineage::ONNX {
        let file = session.client.download(&model.reference(), "onnx").await?;
        drop(spinner);
        return Ok((LocalPredictor::onnx(session.console, file, options)?, model.name.clone()));
    }
    let download = async |reference: String| -> Result<Model, CliError> {
        let bytes = session.client.download(&reference, "native").await?;
        Model::from_bytes(&bytes).map_err(|error| CliError::failed(error.to_string()).hint("upgrade dml"))
    };
    if !is_ensemble {
        let predictor = LocalPredictor::new(download(model.reference()).await?, session.registry(), options)?;
        return Ok((predictor, model.name.clone()));
    }
    let ensemble = session.client.evaluate_ensemble(&options.model).await?;
    let mut members = Vec::new();
    for member in &ensemble.members {
        members.push((download(member.model.to_string()).await?, member.weight));
    }
    let members: Vec<(&Model, f64)> = members.iter().map(|(member, weight)| (member, *weight)).collect();
    let combined =
        Model::ensemble(ensemble.method, &members).map_err(|error| CliError::input(error.to_string()))?;
    let name = format!("{} of the {} models of {}", members.len(), ensemble.members_total, ensemble.name);
    Ok((LocalPredictor::new(combined, session.registry(), options)?, name))
}

pub(crate) async fn download_rows(
    session: &Session<'_>,
    dataset: &DatasetView,
) -> Result<ChunkSpool, CliError> {
    let spinner = progress::spinner(session.console, "downloading the rows".into());
    let on_progress = move |rows| spinner.set_message(format!("downloaded {}", counted(rows, "row")));
    Ok(session.client.spool_dataset(dataset, on_progress).await?)
}

/// Returns `true` if `text`, which resolves to `model`, names a whole training that is an ensemble.
pub(crate) async fn names_an_ensemble(
    session: &Session<'_>,
    text: &str,
    model: &ModelView,
) -> Result<bool, CliError> {
    match session.client.training(text).await {
        Ok(latest) if latest.id == model.training => Ok(latest.ensemble.is_some()),
        // The name is being reused, and still stands for an earlier training.
        Ok(_) => Ok(session.client.training(&model.training.to_string()).await?.ensemble.is_some()),
        Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns a warning if the training file was read with options that change values, and the input, whose notes are
/// `input_notes`, was read without any. Only a model that could not store its formats needs it.
async fn forgotten_options(
    session: &Session<'_>,
    training_dataset: &Digest,
    input_notes: &[Note],
) -> Option<Note> {
    let is_options = |note: &&Note| note.code == ReadOptions::VALUE_OPTIONS_NOTE;
    if input_notes.iter().any(|note| is_options(&note)) {
        return None;
    }
    // The training dataset may have been deleted.
    let training = session.client.get_dataset(&training_dataset.to_string()).await.ok()?;
    let options = &training.notes.iter().find(is_options)?.message;
    let message = format!(
        "the training file was {options}; pass the same options if this table is written the same way"
    );
    Some(Note::warning("training-options", message))
}

/// The source of predicted rows.
enum ResultSource<'a> {
    /// A prediction stored in the cluster.
    Stored(Digest),
    /// An ensemble's predictions, computed on demand.
    Ensemble { ensemble: &'a str, dataset: &'a DatasetView },
    /// Downloaded rows that this process predicts.
    Local { predictor: &'a LocalPredictor, rows: ChunkSpool, spellings: &'a dml_net::view::TimeSpellings },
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
    let prediction = wait_until_finished(session, session.client.prediction(id, 0).await?).await?;
    show(session, &prediction.id.to_string()).await
}

/// Runs `dml prediction get`.
pub(crate) async fn results(session: &Session<'_>, id: &str, output: &OutputArgs) -> Result<(), CliError> {
    let prediction = session.client.prediction(id, 0).await?;
    let json = session.console.json;
    let source = ResultSource::Stored(prediction.id);
    match output.file().map(TableFile::create).transpose()? {
        Some(mut file) => {
            let encoding = Encoding::File(file.format);
            write_results(session, source, &output.options(), RowWriter::new(&mut file, encoding)).await?;
            file.finish()?;
            if json {
                session.console.show(&prediction, String::new)?;
            }
        }
        None => {
            let encoding = if json { Encoding::JsonArray } else { Encoding::File(OutputFormat::Csv) };
            write_results(session, source, &output.options(), RowWriter::new(stdout(), encoding)).await?;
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

/// Waits until a prediction is finished.
async fn wait_until_finished(
    session: &Session<'_>,
    prediction: PredictionView,
) -> Result<PredictionView, CliError> {
    let bar = progress::prediction(session.console, prediction.units);
    let id = prediction.id.to_string();
    let watching = session.client.watch_prediction(&id, |now| bar.set_position(now.units_done.into()));
    let prediction = watching.await?;
    bar.finish_and_clear();
    match prediction.state {
        State::Succeeded | State::Queued | State::Running => Ok(prediction),
        State::Cancelled => Err(CliError::failed("the prediction was cancelled")),
        State::Failed => {
            Err(CliError::input(prediction.error.unwrap_or_else(|| "the prediction failed".into())))
        }
    }
}

/// Streams the predicted rows to `out`.
async fn write_results(
    session: &Session<'_>,
    results: ResultSource<'_>,
    options: &DownloadOptions,
    out: RowWriter<impl Write>,
) -> Result<(), CliError> {
    let media_type = out.format().media_type();
    let body = match results {
        ResultSource::Local { predictor, rows, spellings } => {
            return predictor.write(session.console, rows, spellings, false, out).await.map(drop);
        }
        ResultSource::Stored(id) => {
            session.client.download_results(&id.to_string(), media_type, options).await?
        }
        ResultSource::Ensemble { ensemble, dataset } => {
            let dataset = dataset.id.to_string();
            let (body, share) =
                session.client.download_ensemble_results(ensemble, &dataset, media_type, options).await?;
            if let Some(share) = share {
                session.console.eprint(&format!(
                    "note: only {share} of the ensemble's models were available for this prediction"
                ));
            }
            body
        }
    };
    out.copy(body).await
}
