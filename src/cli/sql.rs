//! `dml dataset sql`: runs a query over datasets as a one-step workflow.

use std::{collections::BTreeMap, fs, io::Write};

use dml_core::Note;
use dml_net::{
    sql::missing_tables,
    view::{DatasetView, ReadOptions},
    workflows::duckdb_tables,
};
use futures_util::StreamExt;
use serde_json::{Value, json};

use crate::cli::{
    args::{DatasetSqlArgs, QueryArgs},
    atomic_file::refuse_inside,
    connect::{Session, quote},
    console::{counted, name_or_id},
    dataset::format_rows,
    error::CliError,
    input,
    output::TableFile,
    progress,
    workflow::one_step,
};

/// The number of rows of a result that are printed.
const PREVIEW_ROWS: u64 = 20;

const NO_ROWS: &str = "the query returned no rows, so no dataset was stored";

pub(crate) async fn run(session: &Session<'_>, options: DatasetSqlArgs) -> Result<(), CliError> {
    let query = query_text(&options.query)?;
    options.tables.iter().try_for_each(|(_, source)| refuse_inside(source, options.output.as_deref()))?;
    let file = options.output.as_deref().map(TableFile::create).transpose()?;
    let mut tables = BTreeMap::new();
    for (table, source) in &options.tables {
        let dataset =
            input::dataset_using(session, source, ReadOptions::default(), |column| may_read(&query, column));
        tables.insert(table.clone(), dataset.await?.id);
    }
    let is_duckdb = options.engine == "duckdb";
    let named = if is_duckdb {
        duckdb_tables(&query)
    } else {
        missing_tables(&query, tables.keys().cloned().collect())
    };
    // Only DuckDB knows which of the names are tables, so their errors wait until it misses one.
    let mut unresolved = Vec::new();
    for table in named {
        if tables.keys().any(|known| known.eq_ignore_ascii_case(&table)) {
            continue;
        }
        let dataset = session.client.dataset(&table).await.map_err(CliError::from).map_err(|error| {
            let hint = format!("name a file or a dataset with --table {}=FILE-or-DATASET", quote(&table));
            if error.is_not_found() { error.hint(hint) } else { error }
        });
        match dataset {
            Ok(dataset) => tables.extend([(table, dataset.id)]),
            Err(error) if is_duckdb && !error.is_fatal() => unresolved.push((table, error)),
            Err(error) => return Err(error),
        }
    }
    let mut limits = json!({
        "time": options.max_time,
        "disk": options.max_disk,
        "rows": options.max_rows,
        "memory": options.max_memory,
        "threads": options.max_threads,
    });
    limits.as_object_mut().into_iter().for_each(|limits| limits.retain(|_, limit| !limit.is_null()));
    let types = BTreeMap::from_iter(options.query.result_types);
    let arguments = json!({
        "query": query,
        "engine": is_duckdb.then_some("duckdb"),
        "tables": tables,
        "types": types,
        "name": options.name,
        "limits": limits,
        "allow_empty": options.allow_empty,
    });
    let params = options.params.into_iter().collect();
    let mut notes = Vec::new();
    let outputs = one_step::execute(session, "dataset-sql", "sql", arguments, params, &mut notes).await;
    let outputs = outputs.map_err(|error| explain(error, &notes, unresolved))?;
    // The default name stands for the latest result, which may well be empty.
    notes.retain(|note| note.code != "replaced-by-empty" || options.name != DatasetSqlArgs::DEFAULT_NAME);
    session.console.notes(&notes);
    let Some(id) = outputs.get("dataset").and_then(Value::as_str) else {
        return Err(CliError::failed(NO_ROWS));
    };
    show_result(session, &session.client.dataset(id).await?, file).await
}

/// Returns `false` if the query neither names the column nor has syntax that reads columns without their names.
fn may_read(query: &str, column: &str) -> bool {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let query = query.to_lowercase();
    let words: Vec<&str> = query.split(is_separator).collect();
    let count = |keyword: &str| words.iter().filter(|word| **word == keyword).count();
    let has_wildcard = query.match_indices('*').any(|(at, _)| {
        let before = query[..at].trim_end();
        ["select", "distinct", "all", ",", "."].iter().any(|end| before.ends_with(*end))
            || ["from", ","].iter().any(|start| query[at + 1..].trim_start().starts_with(*start))
    });
    has_wildcard
        || count("from") > count("select")
        || ["columns", "natural", "pivot", "summarize", "table", "unpivot"]
            .iter()
            .any(|word| words.contains(word))
        || column.to_lowercase().split(is_separator).all(|part| part.is_empty() || words.contains(&part))
}

/// Restates the step's error in the terms of this command. `unresolved` has the names that are not datasets.
fn explain(error: CliError, notes: &[Note], unresolved: Vec<(String, CliError)>) -> CliError {
    if notes.iter().any(|note| note.code == "no-rows") {
        return CliError::failed(NO_ROWS).hint("pass --allow-empty to store a dataset without rows");
    }
    let is_missed =
        |table: &str| error.message().contains(&format!("Table with name {table} does not exist"));
    let missed = unresolved.into_iter().find(|(table, _)| is_missed(table));
    missed.map_or(error, |(_, cause)| cause)
}

pub(crate) fn query_text(options: &QueryArgs) -> Result<String, CliError> {
    match &options.query_file {
        Some(path) => {
            let text = fs::read_to_string(path).map_err(|error| CliError::file(path, &error))?;
            // Line ends must not change a literal, and SQLite ends a comment only at a line feed.
            Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
        }
        None => Ok(options.query.clone().unwrap_or_default()),
    }
}

/// Prints the first rows of a dataset that a query produced, and writes all of them to `file`.
pub(crate) async fn show_result(
    session: &Session<'_>,
    dataset: &DatasetView,
    file: Option<TableFile>,
) -> Result<(), CliError> {
    let id = dataset.id.to_string();
    if let Some(mut file) = file {
        let _spinner = progress::spinner(session.console, "writing the result".into());
        let mut chunks = session.client.content(&id, file.format.media_type()).await?.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk =
                chunk.map_err(|error| CliError::failed(format!("the download was interrupted: {error}")))?;
            file.write_all(&chunk)?;
        }
        file.finish()?;
    }
    let first = session.client.rows(&id, 0, PREVIEW_ROWS).await?;
    session.console.show(dataset, || format_rows(session.console, &dataset.columns, &first))?;
    let shown = if dataset.rows > PREVIEW_ROWS {
        format!(" (the first {PREVIEW_ROWS} are shown)")
    } else {
        String::new()
    };
    let name = name_or_id(dataset.name.as_ref(), &dataset.id);
    session.console.eprint(&format!("stored {} as the dataset {name}{shown}", counted(dataset.rows, "row")));
    Ok(())
}
