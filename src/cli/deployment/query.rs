//! `dml deployment query`: sends each file as an online request.

use std::{collections::BTreeSet, io::Read, path::Path};

use dml_compute::table::{OutputFormat, from_json_rows};
use dml_core::ColumnType;
use dml_net::{
    Problem,
    view::{OnlinePredictions, PredictOptions, ReadOptions},
};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::cli::{
    connect::Session,
    console::{count, counted, labeled_note, size},
    error::CliError,
    input,
    output::TableFile,
    progress,
};

/// The largest request body that a worker accepts.
const MAX_REQUEST_BYTES: u64 = 32 << 20;

#[derive(Serialize)]
struct FileResult<'a> {
    file: &'a str,
    #[serde(flatten)]
    response: OnlinePredictions,
}

pub(super) async fn run(
    session: &Session<'_>,
    name: &str,
    files: &[String],
    options: &PredictOptions,
    reading: &ReadOptions,
    output: Option<&Path>,
) -> Result<(), CliError> {
    let console = session.console;
    let mut inputs = files.iter().map(|file| (file, read(session, file))).peekable();
    // Until the first request, Ctrl-C kills the process. It must not leave a temporary file while it waits for stdin.
    inputs.peek();
    let output_file = output.map(TableFile::create).transpose()?;
    let mut results = Vec::new();
    let mut failures = Vec::new();
    let bar = progress::files(console, "querying", files.len());
    for (file, content) in inputs {
        let outcome = match content {
            Ok(content) => {
                let response = session
                    .client
                    .query_table(name, media_type(file, &content), content, options, reading)
                    .await;
                match response.map_err(CliError::from) {
                    // The other files would fail in the same way.
                    Err(error) if error.is_fatal() || error.is_not_found() => return Err(error),
                    outcome => outcome,
                }
            }
            Err(error) => Err(error),
        };
        match outcome.map_err(|error| error.with_input_name(input::display_name(file))) {
            Ok(response) => results.push(FileResult { file, response }),
            Err(error) if files.len() == 1 => return Err(error),
            Err(error) => failures.push((file, error)),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    for FileResult { file, response } in &results {
        let origin = if files.len() > 1 { format!(" (in {file})") } else { String::new() };
        response.notes.iter().for_each(|note| console.eprint(&format!("{}{origin}", labeled_note(note))));
    }
    if let Some(mut file) = output_file.filter(|_| !results.is_empty()) {
        file.convert(to_csv(&results, files.len() > 1)?.as_bytes())?;
        file.finish()?;
    }
    if console.json {
        let failures = failures.iter().map(|(file, error)| json!({ "file": file, "error": error.message() }));
        console
            .show(&json!({ "results": results, "failures": failures.collect::<Vec<_>>() }), String::new)?;
    } else {
        failures.iter().for_each(|(_, error)| console.eprint(&format!("failed: {}", error.message())));
        if !results.is_empty() {
            if output.is_none() {
                console.text(&to_csv(&results, files.len() > 1)?)?;
            }
            console.eprint(&summary(&results));
        }
    }
    match failures.len() as u64 {
        0 => Ok(()),
        failed => Err(CliError::input(format!(
            "{} of {} failed",
            count(failed),
            counted(files.len() as u64, "file")
        ))),
    }
}

fn read(session: &Session<'_>, file: &str) -> Result<Vec<u8>, CliError> {
    let hint = "submit it as a task with `dml task submit`";
    if Path::new(file).is_dir() {
        return Err(CliError::usage(format!("{file} is a directory")).hint(hint));
    }
    let (input, _) = input::open(session.console, file, &ReadOptions::default())?;
    let mut content = Vec::new();
    let read = input.take(MAX_REQUEST_BYTES + 1).read_to_end(&mut content);
    if read.map_err(|error| CliError::file(Path::new(file), &error))? as u64 > MAX_REQUEST_BYTES {
        return Err(CliError::input(format!("an online request is limited to {}", size(MAX_REQUEST_BYTES)))
            .hint(hint));
    }
    Ok(content)
}

/// Returns the media type of a file. The cluster detects the format of a table from its content.
fn media_type(file: &str, content: &[u8]) -> &'static str {
    let extension = Path::new(file).extension().unwrap_or_default().to_ascii_lowercase();
    if content.starts_with(b"\x89PNG") || extension == "png" {
        "image/png"
    } else if content.starts_with(b"\xff\xd8\xff") || extension == "jpg" || extension == "jpeg" {
        "image/jpeg"
    } else if input::is_json(file) {
        OutputFormat::NdJson.media_type()
    } else {
        "application/octet-stream"
    }
}

/// Joins the predictions into one table. A canary may have other columns than the serving version.
fn to_csv(results: &[FileResult<'_>], with_file: bool) -> Result<String, CliError> {
    let mut rows = Vec::new();
    for result in results {
        for prediction in &result.response.predictions {
            let mut row: Map<String, Value> =
                prediction.iter().map(|(name, value)| (name.clone(), to_text(value))).collect();
            row.extend(with_file.then(|| ("file".into(), result.file.into())));
            rows.push(row);
        }
    }
    let mut names = Vec::from_iter(rows.iter().flat_map(Map::keys).collect::<BTreeSet<_>>());
    if names.is_empty() {
        return Ok("prediction".into());
    }
    names.sort_by_key(|name| (*name != "file", *name != "prediction", *name == "error"));
    let columns: Vec<_> = names.into_iter().map(|name| (name.clone(), ColumnType::Text)).collect();
    let table = from_json_rows(&rows, &columns).map_err(Problem::from)?;
    Ok(String::from_utf8_lossy(&OutputFormat::Csv.encode(&table).map_err(Problem::from)?).into_owned())
}

fn to_text(value: &Value) -> Value {
    if value.is_null() || value.is_string() { value.clone() } else { value.to_string().into() }
}

fn summary(results: &[FileResult<'_>]) -> String {
    let rows = results.iter().flat_map(|result| &result.response.predictions);
    let queries = rows.filter(|row| !row.get("error").is_some_and(Value::is_string)).count();
    let predicted = format!("predicted {}", counted(queries as u64, "query"));
    // A response that a sticky canary has split names no version.
    let versions: Option<BTreeSet<&str>> =
        results.iter().map(|result| result.response.model_version.as_deref()).collect();
    let Some(versions) = versions else { return predicted };
    format!("{predicted} with {}", Vec::from_iter(versions).join(" and "))
}
