//! Reads a dataset for an export. It goes through a temporary file, so a slow destination holds neither memory nor
//! a response of the cluster.

use std::{
    fs::File,
    io::{self, BufReader, Seek, Write},
};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::table::{ArrowTable, Limits, OutputFormat};
use dml_core::{Digest, id::Digester};
use dml_net_protocol::{
    format::{count, size},
    view::DatasetView,
};
use flate2::{Compression, write::GzEncoder};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use tokio::io::AsyncReadExt;

use crate::{context::StepContext, step::StepError};

const CHUNK_BYTES: usize = 64 << 10;

/// Runs blocking work on its own thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    tokio::task::spawn_blocking(work).await.map_err(StepError::new)?
}

pub(super) fn spool_error(error: io::Error) -> StepError {
    StepError::new(format!("cannot write a temporary file ({error}): check the space in the worker's TMPDIR"))
}

/// Streams a file from its current position.
pub(super) fn read_chunks(file: File) -> BoxStream<'static, io::Result<Bytes>> {
    let chunks = stream::try_unfold(tokio::fs::File::from_std(file), async |mut file| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = file.read_buf(&mut chunk).await?;
        Ok((read > 0).then(|| (chunk.into(), file)))
    });
    chunks.boxed()
}

/// The rows of a dataset.
pub(super) struct DatasetRows {
    /// `None` after the last batch.
    table: Option<ArrowTable<BufReader<File>>>,
    read: u64,
    total: u64,
    context: StepContext,
}

impl DatasetRows {
    pub(super) async fn download(dataset: &DatasetView, context: &StepContext) -> Result<Self, StepError> {
        if dataset.rows == 0 {
            return Ok(Self { table: None, read: 0, total: 0, context: context.clone() });
        }
        let file = EncodedTable::download(dataset, OutputFormat::Arrow, false, context).await?.reopen()?;
        let table = blocking(move || {
            ArrowTable::new(BufReader::new(file), Limits::default()).map_err(StepError::new)
        });
        Ok(Self { table: Some(table.await?), read: 0, total: dataset.rows, context: context.clone() })
    }

    /// Returns the next rows. The end is reported only after all of the dataset's rows.
    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>, StepError> {
        let Some(mut table) = self.table.take() else { return Ok(None) };
        let (batch, table) = blocking(move || Ok((table.next(), table))).await?;
        self.context.progress(format!("{} of {} rows", count(self.read), count(self.total)));
        match batch.transpose().map_err(StepError::new)? {
            Some(batch) => {
                self.read += batch.num_rows() as u64;
                self.table = Some(table);
                Ok(Some(batch))
            }
            None if self.read == self.total => Ok(None),
            None => {
                Err(StepError::new(format!("the dataset ended after {} of {} rows", self.read, self.total)))
            }
        }
    }
}

/// A dataset as a temporary file.
pub(super) struct EncodedTable {
    file: File,
    pub(super) bytes: u64,
    pub(super) digest: Digest,
    pub(super) content_type: &'static str,
}

impl EncodedTable {
    pub(super) async fn download(
        dataset: &DatasetView,
        format: OutputFormat,
        is_gzip: bool,
        context: &StepContext,
    ) -> Result<Self, StepError> {
        let body = context.client().content(&dataset.id.to_string(), format.media_type()).await?;
        let mut chunks = body.into_data_stream();
        let file =
            DigestWriter { file: tempfile::tempfile().map_err(spool_error)?, digester: Digester::default() };
        let mut output = match is_gzip {
            true => Output::Gzip(Box::new(GzEncoder::new(file, Compression::default()))),
            false => Output::Plain(Box::new(file)),
        };
        let mut received = 0;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| StepError::new(format!("cannot read the dataset: {error}")))?;
            received += chunk.len() as u64;
            context.progress(format!("{} of the dataset read", size(received)));
            output = blocking(move || output.write(&chunk).map(|()| output).map_err(spool_error)).await?;
        }
        let DigestWriter { mut file, digester } = output.finish().map_err(spool_error)?;
        let bytes = file.stream_position()?;
        let content_type = if is_gzip { "application/gzip" } else { format.media_type() };
        Ok(Self { file, bytes, digest: digester.finish(), content_type })
    }

    /// Returns a handle at the start of the file. All handles share one position.
    pub(super) fn reopen(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }
}

enum Output {
    Plain(Box<DigestWriter>),
    Gzip(Box<GzEncoder<DigestWriter>>),
}

impl Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(writer) => writer.write_all(bytes),
            Self::Gzip(writer) => writer.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<DigestWriter> {
        match self {
            Self::Plain(writer) => Ok(*writer),
            Self::Gzip(writer) => writer.finish(),
        }
    }
}

struct DigestWriter {
    file: File,
    digester: Digester,
}

impl Write for DigestWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.digester.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
