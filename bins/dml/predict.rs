//! `dml predict` and `dml prediction`: runs batch predictions and streams their results.

use std::io::{self, BufWriter, Write, stdout};

use comfy_table::Cell;
use dml_compute::table::{OutputFormat, find_columns};
use dml_core::{Digest, training::State};
use dml_net::{
    ClientError, Problem,
    view::{DatasetView, DownloadOptions, ModelView, NewPrediction, Note, PredictionView, ReadOptions},
};
use http_body_util::BodyExt;
use serde_json::json;

use crate::{
    args::{ListArgs, OutputArgs, PredictArgs},
    connect::Session,
    console::{ago, counted, name_or_id},
    error::CliError,
    input, leaderboard, listing,
    output::TableFile,
    progress,
};

pub(crate) async fn run(session: &Session<'_>, options: PredictArgs) -> Result<(), CliError> {
    // Validate the model and the output file before uploading a potentially large table.
    let model = session.client.model(&options.model).await?;
    let is_ensemble = !model.is_registered() && names_an_ensemble(session, &options.model, &model).await?;
    if is_ensemble && options.name.is_some() {
        return Err(CliError::usage(
            "--name cannot be used with an ensemble, because the prediction is not stored",
        ));
    }
    let file = options.output.file().map(TableFile::create).transpose()?;
    let read = options.read.options(&options.output.keep)?;
    let dataset = input::prediction_dataset(session, &options.table, model.reference(), read).await?;
    let columns: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
    find_columns(&options.output.keep, &columns).map_err(Problem::from)?;
    // The dataset that the model sees, which its feature set may have derived.
    let mut predicted = dataset.id;
    let (results, mut metadata, predictor) = if is_ensemble {
        let ensemble = session.client.evaluate_ensemble(&options.model).await?;
        let predictor = format!("the {} models of {}", ensemble.members_total, ensemble.name);
        (ResultSource::Ensemble { ensemble: &options.model, dataset: &dataset }, json!(ensemble), predictor)
    } else {
        let request = NewPrediction {
            model: model.reference(),
            dataset: dataset.id.to_string(),
            name: options.name.clone(),
        };
        let prediction = session.client.predict_with(&request, options.requires.requirements()).await?;
        let prediction = wait_until_finished(session, prediction).await?;
        predicted = prediction.dataset;
        (ResultSource::Stored(prediction.id), json!(prediction), model.name.clone())
    };
    if model.is_registered() {
        metadata["model_version"] = json!(model.name);
    }
    // Rare categories are no surprise in the training dataset.
    let is_training_dataset = predicted == model.dataset;
    let mut notes = dataset.notes.clone();
    if !is_training_dataset
        && let Some(note) = forgotten_options(session, &model.dataset, &dataset.notes).await
    {
        session.console.notes(std::slice::from_ref(&note));
        notes.push(note);
    }
    if !is_training_dataset {
        // A failed check does not invalidate the predictions.
        match session.client.check_categories(&model.reference(), &predicted.to_string()).await {
            Ok(categories) => {
                session.console.notes(&categories);
                notes.extend(categories);
            }
            Err(error) => session.console.eprint(&format!("cannot check for unseen categories: {error}")),
        }
    }
    if !notes.is_empty() {
        metadata["notes"] = json!(notes);
    }
    let target = find_columns(std::slice::from_ref(&model.target), &columns).unwrap_or_default();
    let has_labels = target.iter().any(|at| dataset.columns[*at].nulls < dataset.rows);
    // Scores on the training dataset would be optimistic, so they are not reported.
    let should_evaluate = !is_ensemble && !is_training_dataset && has_labels;
    let evaluation = match should_evaluate {
        true => match session.client.evaluate(&model.reference(), &predicted.to_string()).await {
            Ok(report) => {
                metadata["quality"] = json!(report);
                Some(leaderboard::evaluation_summary(model.task, &model.target, &report))
            }
            // A failed evaluation does not invalidate the predictions.
            Err(error) => Some(format!("cannot evaluate the predictions: {error}")),
        },
        false => None,
    };
    let download = options.output.options();
    match (file, session.console.json) {
        (Some(mut file), json) => {
            write_results(session, &results, &download, Encoding::File(file.format), &mut file).await?;
            file.finish()?;
            if json {
                session.console.show(&metadata, String::new)?;
            }
        }
        (None, false) => {
            write_results(session, &results, &download, Encoding::File(OutputFormat::Csv), stdout()).await?
        }
        (None, true) => {
            // Reopen the metadata object and stream the rows into it as `results`.
            let mut out = BufWriter::new(stdout());
            let object = metadata.to_string();
            let open = object.strip_suffix('}').expect("the metadata is a JSON object");
            write!(out, "{open},\"results\":")?;
            write_results(session, &results, &download, Encoding::JsonArray, &mut out).await?;
            out.write_all(b"}\n")?;
            out.flush()?;
        }
    }
    let destination = options.output.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    let rows = counted(dataset.rows, "row");
    session.console.eprint(&format!("predicted {} for {rows} with {predictor}{destination}", model.target));
    if let Some(evaluation) = evaluation {
        session.console.eprint(&evaluation);
    }
    Ok(())
}

/// Returns `true` if `text`, which resolves to `model`, names a whole training that is an ensemble.
async fn names_an_ensemble(session: &Session<'_>, text: &str, model: &ModelView) -> Result<bool, CliError> {
    match session.client.training(text).await {
        Ok(latest) if latest.id == model.training => Ok(latest.ensemble.is_some()),
        // The name is being reused, and still stands for an earlier training.
        Ok(_) => Ok(session.client.training(&model.training.to_string()).await?.ensemble.is_some()),
        Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns a warning if the training file was read with options that change values, and the input, whose notes are
/// `input_notes`, was read without any.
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
    let training = session.client.dataset_with_notes(&training_dataset.to_string()).await.ok()?;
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
}

/// The encoding of predicted rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    File(OutputFormat),
    /// A JSON array with one row per line, for `--json`.
    JsonArray,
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

/// Runs `dml prediction results`.
pub(crate) async fn results(session: &Session<'_>, id: &str, output: &OutputArgs) -> Result<(), CliError> {
    let prediction = session.client.prediction(id, 0).await?;
    let json = session.console.json;
    let source = ResultSource::Stored(prediction.id);
    match output.file().map(TableFile::create).transpose()? {
        Some(mut file) => {
            write_results(session, &source, &output.options(), Encoding::File(file.format), &mut file)
                .await?;
            file.finish()?;
            if json {
                session.console.show(&prediction, String::new)?;
            }
        }
        None => {
            let encoding = if json { Encoding::JsonArray } else { Encoding::File(OutputFormat::Csv) };
            write_results(session, &source, &output.options(), encoding, stdout()).await?;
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
    results: &ResultSource<'_>,
    options: &DownloadOptions,
    encoding: Encoding,
    out: impl Write,
) -> Result<(), CliError> {
    let json = encoding == Encoding::JsonArray;
    let media_type =
        if let Encoding::File(format) = encoding { format } else { OutputFormat::NdJson }.media_type();
    let mut rows = RowWriter { out: BufWriter::new(out), json, lines: 0, mid_line: false };
    let mut body = match results {
        ResultSource::Stored(id) => session.client.results_with(&id.to_string(), media_type, options).await?,
        ResultSource::Ensemble { ensemble, dataset } => {
            let dataset = dataset.id.to_string();
            let (body, share) =
                session.client.ensemble_results_with(ensemble, &dataset, media_type, options).await?;
            if let Some(share) = share {
                session.console.eprint(&format!(
                    "note: only {share} of the ensemble's models were available for this prediction"
                ));
            }
            body
        }
    };
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| CliError::failed(format!("the result stream was interrupted: {error}")))?;
        if let Ok(chunk) = frame.into_data() {
            rows.write_chunk(&chunk)?;
        }
    }
    Ok(rows.finish()?)
}

/// A writer that passes a file through, or converts NDJSON to a JSON array.
struct RowWriter<W: Write> {
    out: BufWriter<W>,
    json: bool,
    lines: u64,
    /// True if the previous chunk ended in the middle of a line.
    mid_line: bool,
}

impl<W: Write> RowWriter<W> {
    fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        if !self.json {
            return self.out.write_all(chunk);
        }
        for line in chunk.split_inclusive(|byte| *byte == b'\n') {
            if !self.mid_line {
                self.out.write_all(if self.lines == 0 { b"[\n" } else { b",\n" })?;
                self.lines += 1;
            }
            let text = line.strip_suffix(b"\n");
            self.mid_line = text.is_none();
            self.out.write_all(text.unwrap_or(line))?;
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        if self.json {
            self.out.write_all(if self.lines == 0 { b"[]" } else { b"\n]" })?;
        }
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ndjson_becomes_an_array_for_any_chunk_size() {
        let lines = b"{\"a\":\"1.10\"}\n{\"a\":null}\n";
        for step in [1, 2, 5, 100] {
            let mut out = Vec::new();
            let mut rows = RowWriter { out: BufWriter::new(&mut out), json: true, lines: 0, mid_line: false };
            lines.chunks(step).for_each(|chunk| rows.write_chunk(chunk).unwrap());
            rows.finish().unwrap();
            assert_eq!(out, b"[\n{\"a\":\"1.10\"},\n{\"a\":null}\n]", "{step}");
        }
    }
}
