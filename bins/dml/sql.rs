//! `dml dataset sql`: runs a query over datasets as a one-step workflow.

use std::{collections::BTreeMap, fs, io::Write};

use dml_net::{
    sql::missing_tables,
    view::{DatasetView, ReadOptions},
};
use futures_util::StreamExt;
use serde_json::{Value, json};

use crate::{
    args::{DatasetSqlArgs, QueryArgs},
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

pub(crate) async fn run(session: &Session<'_>, options: DatasetSqlArgs) -> Result<(), CliError> {
    let query = query_text(&options.query)?;
    let file = options.output.as_deref().map(TableFile::create).transpose()?;
    let mut tables = BTreeMap::new();
    for (table, source) in &options.tables {
        tables.insert(table.clone(), input::dataset(session, source, ReadOptions::default()).await?.id);
    }
    for table in missing_tables(&query, tables.keys().cloned().collect()) {
        let dataset = session.client.dataset(&table).await.map_err(CliError::from).map_err(|error| {
            let hint = format!("name a file or a dataset with --table {}=FILE-or-DATASET", quote(&table));
            if error.is_not_found() { error.hint(hint) } else { error }
        })?;
        tables.insert(table, dataset.id);
    }
    let mut limits = json!({ "time": options.max_time, "disk": options.max_disk, "rows": options.max_rows });
    limits.as_object_mut().into_iter().for_each(|limits| limits.retain(|_, limit| !limit.is_null()));
    let types = BTreeMap::from_iter(options.query.result_types);
    let arguments = json!({
        "query": query,
        "tables": tables,
        "types": types,
        "name": options.name,
        "limits": limits,
        "allow_empty": true,
    });
    let outputs =
        one_step::run(session, "dataset-sql", "sql", arguments, options.params.into_iter().collect()).await?;
    let Some(id) = outputs.get("dataset").and_then(Value::as_str) else {
        return Err(CliError::failed("the query returned no rows, so no dataset was stored"));
    };
    show_result(session, &session.client.dataset(id).await?, file).await
}

pub(crate) fn query_text(options: &QueryArgs) -> Result<String, CliError> {
    match &options.query_file {
        Some(path) => fs::read_to_string(path).map_err(|error| CliError::file(path, &error)),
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
        let mut chunks = session.client.content_in(&id, file.format.media_type()).await?.into_data_stream();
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
