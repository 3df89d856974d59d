//! Turns a source's bytes or rows into a dataset. If the source fails, no dataset is created.

use std::{
    fs::File,
    io::{self, Seek, Write},
    sync::{Arc, OnceLock},
};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::table::{OutputFormat, TableWriter};
use dml_net_protocol::{
    format::{counted, size},
    view::{DatasetDetails, UploadOptions},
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
) -> Result<DatasetDetails, StepError> {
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
        None => Ok(uploaded?),
    }
}

/// Uploads the result of a query. Returns `None` if it has no rows, because a dataset needs at least one.
///
/// The rows go to a temporary file first. A query may be silent for longer than an upload may, and the database can
/// release its snapshot sooner.
pub(super) async fn from_query(
    source: Source<'_>,
    query: &Query,
    options: &UploadOptions,
    context: &StepContext,
) -> Result<Option<DatasetDetails>, StepError> {
    context.progress("running the query");
    let (sender, batches) = mpsc::channel(2);
    let reporter = context.clone();
    let spooling = blocking(move || spool(batches, &reporter));
    let (read, file) = tokio::join!(source.read(query, u64::MAX, sender), spooling);
    // If the file cannot be written, the reader only learns that nobody listens.
    let file = file?;
    read?;
    let Some(file) = file else { return Ok(None) };
    from_chunks(read_chunks(file), OutputFormat::Arrow.media_type(), options, context).await.map(Some)
}

/// Writes the batches as an Arrow stream. Returns `None` if there are none.
fn spool(mut batches: mpsc::Receiver<RecordBatch>, context: &StepContext) -> Result<Option<File>, StepError> {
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
    Ok((rows > 0).then_some(file))
}
