//! `dml dataset import` and `dml dataset export`, which run the workflow steps of the same names.

use std::collections::BTreeMap;

use dml_net::{protocol::format::is_name_char, view::DatasetView};
use serde_json::{Value, json};

use crate::cli::{
    args::{DatasetExportArgs, DatasetImportArgs},
    connect::Session,
    console::counted,
    error::CliError,
    workflow::one_step,
};

/// Imports a table, and returns the new dataset.
pub(crate) async fn import(session: &Session<'_>, args: DatasetImportArgs) -> Result<DatasetView, CliError> {
    let arguments = json!({
        "name": args.name.clone().or_else(|| default_name(&args)),
        "connection": args.connection,
        "query": args.query,
        "table": args.table,
        "path": args.path,
        "url": args.url,
        "allow_empty": args.allow_empty,
        "allow_unknown_length": args.allow_unknown_length,
        "read": args.read.to_object()?,
    });
    let params = args.params.into_iter().collect();
    let mut notes = Vec::new();
    let outputs =
        one_step::execute(session, "dataset-import", "import", arguments, params, &mut notes).await?;
    let id = outputs.get("dataset").and_then(Value::as_str).unwrap_or_default();
    let mut dataset = session.client.dataset(id).await?;
    // The step has the dataset's notes in other words, and also those on its source.
    notes.retain(|note| dataset.notes.iter().all(|known| known.code != note.code));
    notes.append(&mut dataset.notes);
    dataset.notes = notes;
    Ok(dataset)
}

/// Returns the first of the table's, the file's and the connection's names that can name a dataset.
fn default_name(args: &DatasetImportArgs) -> Option<String> {
    let path = args.path.as_ref().or(args.url.as_ref()).and_then(|path| path.split('?').next());
    let stem = path.and_then(|path| path.rsplit('/').next()?.split('.').next());
    let mut names = [args.table.as_deref(), stem, args.connection.as_deref()].into_iter().flatten();
    names.find(|name| !name.is_empty() && name.chars().all(is_name_char)).map(String::from)
}

pub(crate) async fn export(session: &Session<'_>, args: DatasetExportArgs) -> Result<(), CliError> {
    // Look the dataset up first, so that a wrong name has the usual exit code.
    let dataset = session.client.dataset(&args.dataset).await?;
    let partition: BTreeMap<_, _> = args.partition.iter().cloned().collect();
    if partition.len() < args.partition.len() {
        return Err(CliError::input("--partition names a column twice: export one partition at a time"));
    }
    let is_upsert = !args.upsert.is_empty();
    let has_partition = !partition.is_empty();
    let mode = if is_upsert { Some("upsert") } else { (args.replace || has_partition).then_some("replace") };
    let arguments = json!({
        "dataset": dataset.id,
        "connection": args.connection,
        "table": args.table,
        "path": args.path,
        "url": args.url,
        "file": args.file,
        "format": args.format,
        "mode": mode,
        "key": is_upsert.then_some(&args.upsert),
        "partition": has_partition.then_some(&partition),
        "add_columns": args.add_columns,
        "cascade": args.cascade,
        "allow_rounding": args.allow_rounding,
    });
    let outputs = one_step::run(session, "dataset-export", "export", arguments, BTreeMap::new()).await?;
    let destination = match (&args.file, &args.table, outputs.get("url").and_then(Value::as_str)) {
        (Some(file), ..) => format!("{file}@{}", outputs.get("version").unwrap_or(&Value::Null)),
        (_, Some(table), _) => format!("the table {table}"),
        (.., Some(url)) => url.into(),
        (None, None, None) => args.url.or(args.connection).unwrap_or_default(),
    };
    session.console.show(&outputs, || format!("Exported {} to {destination}", counted(dataset.rows, "row")))
}
