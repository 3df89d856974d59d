//! `dml predict` and `dml prediction`: runs batch predictions and streams their results.

use std::{
    io::{self, BufWriter, Write, stdout},
    path::Path,
};

use comfy_table::Cell;
use dml_core::{Column, Digest, training::State};
use dml_net::{
    ClientError,
    view::{DatasetView, NewPrediction, PredictionView},
};
use http_body_util::BodyExt;
use serde_json::json;

use crate::{
    args::{ListArgs, PredictArgs},
    atomic_file::AtomicFile,
    connect::Session,
    console::{ago, counted, name_or_id},
    error::CliError,
    input, leaderboard, listing, progress,
};

pub(crate) async fn run(session: &Session<'_>, options: PredictArgs) -> Result<(), CliError> {
    // Validate the model and the output file before uploading a potentially large table.
    let model = session.client.model(&options.model).await?;
    let is_ensemble = match session.client.training(&options.model).await {
        Ok(training) => training.ensemble.is_some(),
        Err(ClientError::Problem(problem)) if problem.status == 404 => false,
        Err(error) => return Err(error.into()),
    };
    if is_ensemble && options.name.is_some() {
        return Err(CliError::usage(
            "--name cannot be used with an ensemble, because the prediction is not stored",
        ));
    }
    let file = options.file().map(AtomicFile::create).transpose()?;
    let dataset = input::prediction_dataset(session, &options.table).await?;
    let (results, mut metadata, predictor) = if is_ensemble {
        let ensemble = session.client.evaluate_ensemble(&options.model).await?;
        let predictor = format!("the {} models of {}", ensemble.members_total, ensemble.name);
        (ResultSource::Ensemble { ensemble: &options.model, dataset: &dataset }, json!(ensemble), predictor)
    } else {
        let request = NewPrediction {
            model: model.id.to_string(),
            dataset: dataset.id.to_string(),
            name: options.name.clone(),
        };
        let prediction = wait_until_finished(session, session.client.predict(&request).await?).await?;
        (ResultSource::Stored(prediction.id), json!(prediction), model.name.clone())
    };
    let is_labeled_target = |column: &Column| column.name == model.target && column.nulls < dataset.rows;
    // Scores on the training dataset would be optimistic, so they are not reported.
    let should_evaluate =
        !is_ensemble && dataset.id != model.dataset && dataset.columns.iter().any(is_labeled_target);
    let evaluation = match should_evaluate {
        true => match session.client.evaluate(&model.id.to_string(), &dataset.id.to_string()).await {
            Ok(report) => {
                metadata["quality"] = json!(report);
                Some(leaderboard::evaluation_summary(model.task, &model.target, &report))
            }
            // A failed evaluation does not invalidate the predictions.
            Err(error) => Some(format!("cannot evaluate the predictions: {error}")),
        },
        false => None,
    };
    match (file, session.console.json) {
        (Some(mut file), json) => {
            write_results(session, &results, &mut file, false).await?;
            file.finish()?;
            if json {
                session.console.show(&metadata, String::new)?;
            }
        }
        (None, false) => write_results(session, &results, stdout(), false).await?,
        (None, true) => {
            // Reopen the metadata object and stream the rows into it as `results`.
            let mut out = BufWriter::new(stdout());
            let object = metadata.to_string();
            let open = object.strip_suffix('}').expect("the metadata is a JSON object");
            write!(out, "{open},\"results\":")?;
            write_results(session, &results, &mut out, true).await?;
            out.write_all(b"}\n")?;
            out.flush()?;
        }
    }
    let destination = options.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    let rows = counted(dataset.rows, "row");
    session.console.eprint(&format!("predicted {} for {rows} with {predictor}{destination}", model.target));
    if let Some(evaluation) = evaluation {
        session.console.eprint(&evaluation);
    }
    Ok(())
}

/// The source of predicted rows.
enum ResultSource<'a> {
    /// A prediction stored in the cluster.
    Stored(Digest),
    /// An ensemble's predictions, computed on demand.
    Ensemble { ensemble: &'a str, dataset: &'a DatasetView },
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
pub(crate) async fn results(session: &Session<'_>, id: &str, output: Option<&Path>) -> Result<(), CliError> {
    let prediction = session.client.prediction(id, 0).await?;
    let json = session.console.json;
    match output.filter(|path| *path != Path::new("-")).map(AtomicFile::create).transpose()? {
        Some(mut file) => {
            write_results(session, &ResultSource::Stored(prediction.id), &mut file, false).await?;
            file.finish()?;
            if json {
                session.console.show(&prediction, String::new)?;
            }
        }
        None => {
            write_results(session, &ResultSource::Stored(prediction.id), stdout(), json).await?;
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

/// Streams the predicted rows to `out` as CSV or as a JSON array.
async fn write_results(
    session: &Session<'_>,
    results: &ResultSource<'_>,
    out: impl Write,
    json: bool,
) -> Result<(), CliError> {
    let media_type = if json { "application/x-ndjson" } else { "text/csv" };
    let mut rows = RowWriter { out: BufWriter::new(out), json, lines: 0, mid_line: false };
    let mut body = match results {
        ResultSource::Stored(id) => session.client.results(&id.to_string(), media_type).await?,
        ResultSource::Ensemble { ensemble, dataset } => {
            let dataset = dataset.id.to_string();
            let (body, share) =
                session.client.predict_dataset_with_ensemble(ensemble, &dataset, media_type).await?;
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

/// A writer that passes CSV through, or converts NDJSON to a JSON array.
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
