//! Streams between a dataset and a blocking thread that reads or produces its rows.

use std::io::{self, Read};

use arrow_array::{RecordBatch, new_empty_array};
use axum::body::{BodyDataStream, Bytes};
use dml_compute::table::{ArrowTable, Limits, OutputFormat, TableWriter, data_type};
use dml_net_protocol::{problem::Problem, view::DatasetView};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use tokio::{runtime::Handle, sync::mpsc};

use super::UploadChunk;
use crate::{Client, ClientError};

/// A destination for the rows of a table. It fails once nobody reads them.
#[doc(hidden)]
pub type BatchSink<'a> = &'a mut dyn FnMut(RecordBatch) -> Result<(), Problem>;

/// Runs `produce` on a blocking thread, and passes its rows to `upload` as an Arrow stream. If `produce` fails, the
/// stream ends with an error, so that no partial table is stored.
#[doc(hidden)]
pub async fn upload_batches<T, E: From<Problem>, F: Future<Output = Result<T, E>>>(
    produce: impl FnOnce(BatchSink<'_>) -> Result<(), Problem> + Send + 'static,
    upload: impl FnOnce(BoxStream<'static, UploadChunk>) -> F,
) -> Result<T, E> {
    // `None` marks the end of a complete table.
    let (sender, receiver) = mpsc::channel::<Option<Bytes>>(1);
    let producer = tokio::task::spawn_blocking(move || {
        let send =
            |chunk| sender.blocking_send(chunk).map_err(|_| Problem::unavailable("the upload ended early"));
        let mut writer = TableWriter::new(OutputFormat::Arrow);
        let produced = produce(&mut |batch| send(Some(writer.write(&batch)?.into())))
            .and_then(|()| send(Some(writer.finish()?.into())))
            .and_then(|()| send(None));
        // If the upload failed first, its error is the informative one.
        produced.err().filter(|_| !sender.is_closed())
    });
    let chunks = stream::try_unfold(receiver, async |mut receiver| {
        let chunk = receiver.recv().await.ok_or_else(|| io::Error::other("the rows are incomplete"))?;
        Ok(chunk.map(|chunk| (chunk, receiver)))
    });
    let uploaded = upload(chunks.boxed()).await;
    match producer.await.map_err(|error| Problem::internal(error.to_string()))? {
        Some(problem) => Err(problem.into()),
        None => uploaded,
    }
}

impl Client {
    /// Downloads a dataset and passes its rows to `consume`, until that returns `false`. A dataset without rows
    /// yields one empty batch. This blocks.
    #[doc(hidden)]
    pub fn read_batches(
        &self,
        runtime: &Handle,
        dataset: &DatasetView,
        mut consume: impl FnMut(RecordBatch) -> Result<bool, Problem>,
    ) -> Result<(), Problem> {
        if dataset.rows == 0 {
            let columns = dataset.columns.iter();
            let columns =
                columns.map(|column| (&column.name, new_empty_array(&data_type(column.r#type)), true));
            let empty = RecordBatch::try_from_iter_with_nullable(columns);
            return consume(empty.map_err(|error| Problem::internal(error.to_string()))?).map(drop);
        }
        let interrupted = |why: String| {
            Problem::unavailable(format!("cannot read the dataset {}: {why}", dataset.id.short()))
        };
        let body = runtime
            .block_on(self.content(&dataset.id.to_string(), OutputFormat::Arrow.media_type()))
            .map_err(|error| match error {
                ClientError::Problem(problem) => problem,
                ClientError::NoAnswer(_) | ClientError::Garbled(_) => interrupted(error.to_string()),
            })?;
        let reader = BlockingBody { runtime, chunks: body.into_data_stream(), pending: Bytes::new() };
        let mut rows = 0;
        for batch in
            ArrowTable::new(reader, Limits::default()).map_err(|error| interrupted(error.to_string()))?
        {
            let batch = batch.map_err(|error| interrupted(error.to_string()))?;
            rows += batch.num_rows() as u64;
            if !consume(batch)? {
                return Ok(());
            }
        }
        if rows == dataset.rows { Ok(()) } else { Err(interrupted(format!("it ended after {rows} rows"))) }
    }
}

struct BlockingBody<'a> {
    runtime: &'a Handle,
    chunks: BodyDataStream,
    pending: Bytes,
}

impl Read for BlockingBody<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.pending.is_empty() {
            let Some(chunk) = self.runtime.block_on(self.chunks.next()) else { return Ok(0) };
            self.pending = chunk.map_err(io::Error::other)?;
        }
        let count = (&self.pending[..]).read(buffer)?;
        self.pending = self.pending.slice(count..);
        Ok(count)
    }
}
