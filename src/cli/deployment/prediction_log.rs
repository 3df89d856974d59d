//! `dml deployment log` and `dml deployment outcomes`.

use std::{
    io::{IsTerminal, Write, stdout},
    path::Path,
};

use dml_compute::table::OutputFormat;
use dml_net::{
    client::{Body, FILE_PREFIX},
    protocol::format::span,
    view::{LogSettingsView, NewLogDataset, OutcomesQuery, PredictionLogQuery, PredictionLogView},
};
use http_body_util::BodyExt;
use serde_json::json;

use crate::cli::{
    args::prediction_log::{LogTable, OutcomesArgs, PredictionLogArgs},
    connect::Session,
    console::{counted, sanitize, size},
    error::CliError,
    input,
    output::TableFile,
    progress, transfer,
};

pub(super) async fn read(session: &Session<'_>, args: PredictionLogArgs) -> Result<(), CliError> {
    let query = PredictionLogQuery {
        since: args.range.since,
        until: args.range.until,
        view: match args.view {
            LogTable::Predictions => PredictionLogView::Predictions,
            LogTable::Training => PredictionLogView::Training,
            LogTable::Shadow => PredictionLogView::Shadow,
        },
    };
    let Some(name) = args.dataset else {
        return download(
            session,
            &args.name,
            &query,
            args.output.as_deref().filter(|path| *path != Path::new("-")),
        )
        .await;
    };
    let mut new = NewLogDataset::default();
    new.name = Some(name.clone());
    new.since = query.since;
    new.until = query.until;
    new.view = query.view;
    new.known_labels = args.known_labels;
    let spinner = progress::spinner(session.console, String::from("reading the log"));
    let dataset = session.client.store_prediction_log(&args.name, &new).await?;
    drop(spinner);
    session.console.notes(&dataset.notes);
    session
        .console
        .show(&dataset, || format!("stored {} as the dataset {name}", counted(dataset.rows, "row")))
}

async fn download(
    session: &Session<'_>,
    name: &str,
    query: &PredictionLogQuery,
    path: Option<&Path>,
) -> Result<(), CliError> {
    let console = session.console;
    let mut file = path.map(TableFile::create).transpose()?;
    let default = if console.json { OutputFormat::Json } else { OutputFormat::Csv };
    let format = file.as_ref().map_or(default, |file| file.format);
    let spinner = path.map(|_| progress::spinner(console, String::from("reading the log")));
    let (mut body, notes) = session.client.prediction_log(name, query, format).await?;
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| CliError::failed(format!("the download of the log was interrupted: {error}")))?;
        let Ok(chunk) = frame.into_data() else { continue };
        bytes += chunk.len() as u64;
        match &mut file {
            Some(file) => file.write_all(&chunk)?,
            // The text of a query comes from a client, so it must not control a terminal.
            None if stdout().is_terminal() => {
                console.bytes(sanitize(&String::from_utf8_lossy(&chunk)).as_bytes())?
            }
            None => console.bytes(&chunk)?,
        }
    }
    drop(spinner);
    console.notes(&notes);
    let Some((file, path)) = file.zip(path) else { return Ok(()) };
    file.finish()?;
    let path = path.display().to_string();
    console.show(&json!({ "file": path, "bytes": bytes }), || format!("wrote {} to {path}", size(bytes)))
}

pub(super) async fn add_outcomes(session: &Session<'_>, args: OutcomesArgs) -> Result<(), CliError> {
    let console = session.console;
    let OutcomesArgs { name, table, column, time, read } = args;
    let read = read.options(&[])?;
    let mut query = OutcomesQuery::default();
    query.column = column;
    query.time = time;
    let added = if input::is_file(&table) && !table.starts_with(FILE_PREFIX) {
        let (input, size) = input::open(console, &table, &read)?;
        let send = |chunks: transfer::Chunks| {
            session.client.upload_outcomes(&name, &query, &read, Body::from_stream(chunks))
        };
        transfer::upload(console, input::display_name(&table), input, size, send).await?
    } else {
        query.dataset = Some(table);
        let _spinner = progress::spinner(console, String::from("adding outcomes"));
        session.client.upload_outcomes(&name, &query, &read, Body::empty()).await?
    };
    console.notes(&added.notes);
    console.show(&added, || format!("added {} to {name}", counted(added.outcomes, "outcome")))
}

/// Summarizes the settings of a log.
pub(super) fn describe(log: &LogSettingsView) -> String {
    if !log.enabled {
        return "off".into();
    }
    let ids = log.id_column.as_deref().unwrap_or("generated IDs");
    let excluded =
        if log.exclude.is_empty() { String::new() } else { format!(", without {}", log.exclude.join(", ")) };
    let percent = (log.sample * 1e6).round() / 1e4;
    format!("{percent}% of the queries, by {ids}, for {}{excluded}", span(log.retention_seconds))
}
