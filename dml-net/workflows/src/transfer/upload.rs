//! Turns a source's bytes or rows into a dataset. If the source fails, no dataset is created.

use std::{
    fs::File,
    io::{self, Seek, Write},
    sync::{Arc, OnceLock},
};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::table::{OutputFormat, TableWriter, ValueFormat};
use dml_core::{ColumnType, ErrorCode};
use dml_net_client::ClientError;
use dml_net_protocol::{
    format::{counted, size},
    view::{DatasetView, UploadOptions},
};
use futures_util::{StreamExt, stream::BoxStream};
use tokio::sync::mpsc;

use super::{
    database::{Query, Source},
    download::{blocking, read_chunks, spool_error},
};
use crate::{context::StepContext, step::StepError};

/// Uploads a file in any format. An error in `chunks` aborts the upload, and is reported instead of the abort.
pub(super) async fn from_chunks(
    chunks: BoxStream<'static, io::Result<Bytes>>,
    content_type: &str,
    options: &UploadOptions,
    context: &StepContext,
) -> Result<DatasetView, StepError> {
    let failure = Arc::new(OnceLock::new());
    let first_error = Arc::clone(&failure);
    let reporter = context.clone();
    let mut bytes = 0;
    let chunks = chunks.inspect(move |chunk| match chunk {
        Ok(chunk) => {
            bytes += chunk.len() as u64;
            reporter.progress(format!("{} stored", size(bytes)));
        }
        Err(error) => drop(first_error.set(error.to_string())),
    });
    let uploaded = context.client().create_dataset(options, content_type, chunks).await;
    match failure.get() {
        Some(why) => {
            Err(StepError::new(format!("the source was interrupted, and nothing was stored: {why}")))
        }
        None => uploaded.map_err(failed),
    }
}

/// Uploads the result of a query.
///
/// The rows go to a temporary file first. A query may be silent for longer than an upload may, and the database can
/// release its snapshot sooner.
pub(super) async fn from_query(
    source: Source<'_>,
    query: &Query,
    options: &UploadOptions,
    context: &StepContext,
) -> Result<DatasetView, StepError> {
    context.progress("running the query");
    let (sender, batches) = mpsc::channel(2);
    let reporter = context.clone();
    let spooling = blocking(move || spool(batches, &reporter));
    let (read, file) = tokio::join!(source.read(query, sender), spooling);
    // If the file cannot be written, the reader only learns that nobody listens.
    let (file, rows) = file?;
    let (changes, instants) = read?;
    context.add_notes(&changes);
    if options.strict
        && let Some(note) = changes.first()
    {
        return Err(StepError::permanent(format!(
            "strict forbids changing values, so nothing was stored: {note}"
        )));
    }
    if rows == 0 && options.require_rows {
        return Err(StepError::new(
            "the query returned no rows: check it, or set allow_empty = true (--allow-empty)",
        ));
    }
    let mut dataset =
        from_chunks(read_chunks(file), OutputFormat::Arrow.media_type(), options, context).await?;
    if !instants.is_empty() {
        for name in &instants {
            dataset.formats.set_column(name, ColumnType::DateTime, ValueFormat::in_utc());
        }
        context.client().set_dataset_formats(&dataset.id.to_string(), &dataset.formats).await?;
    }
    Ok(dataset)
}

/// Returns the error for a failed upload.
pub(super) fn failed(error: ClientError) -> StepError {
    if matches!(&error, ClientError::Problem(problem) if problem.is(ErrorCode::HeaderOnly)) {
        return StepError::permanent(format!(
            "{error}; a file without rows must be Arrow or Parquet, and needs allow_empty = true (--allow-empty)"
        ));
    }
    error.into()
}

/// Writes the batches as an Arrow stream. Returns the file and the number of rows.
fn spool(mut batches: mpsc::Receiver<RecordBatch>, context: &StepContext) -> Result<(File, u64), StepError> {
    let mut file = tempfile::tempfile().map_err(spool_error)?;
    let mut writer = TableWriter::new(OutputFormat::Arrow);
    let mut rows = 0;
    while let Some(batch) = batches.blocking_recv() {
        file.write_all(&writer.write(&batch).map_err(StepError::permanent)?).map_err(spool_error)?;
        rows += batch.num_rows() as u64;
        context.progress(format!("{} read", counted(rows, "row")));
    }
    file.write_all(&writer.finish().map_err(StepError::permanent)?).map_err(spool_error)?;
    file.rewind()?;
    Ok((file, rows))
}
