//! Reads a command's input table from a URL.

use std::{
    io::{self, Read},
    sync::mpsc::{Receiver, sync_channel},
    task::Poll,
};

use bytes::{Buf, Bytes};
use dml_net::{
    client::UrlUploadError,
    transport::source::{SourceError, TableSource, TableUrl},
    view::{DatasetView, ReadOptions, UploadOptions},
};
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream, stream::BoxStream};

use crate::cli::{
    connect::Session,
    console::{Console, sanitize},
    error::CliError,
    progress,
};

/// Number of chunks that are downloaded ahead of a reader.
const BUFFERED_CHUNKS: usize = 4;

type Chunks = BoxStream<'static, Result<Bytes, SourceError>>;

/// Streams a table from its URL to the cluster.
pub(super) async fn upload(
    session: &Session<'_>,
    url: &TableUrl,
    media_type: &str,
    options: &UploadOptions,
) -> Result<DatasetView, CliError> {
    let open = || open_with_progress(session.console, url.clone(), options.read.clone());
    session.client.upload_source(options, media_type, open).await.map_err(|error| match error {
        UrlUploadError::Source(error) => error.into(),
        UrlUploadError::Cluster(error) => CliError::from(error).with_input_name(&url.to_string()),
        other => CliError::failed(other.to_string()),
    })
}

/// Opens a table with a progress bar, which disappears when the stream is dropped.
fn open_with_progress(
    console: &Console,
    url: TableUrl,
    options: ReadOptions,
) -> BoxFuture<'static, Result<Chunks, SourceError>> {
    let bar = progress::download(console, &sanitize(&url.to_string()), 0);
    bar.tick();
    let console = console.clone();
    Box::pin(async move {
        let source = TableSource::open(&url, &options).await?;
        bar.suspend(|| console.notes(source.notes()));
        match source.size() {
            Some(bytes) => bar.set_length(bytes),
            None => progress::keep_spinning(&bar, "downloading {msg} {bytes} {bytes_per_sec}"),
        }
        let counter = bar.clone();
        let end = stream::poll_fn(move |_| {
            progress::keep_spinning(&bar, "storing {msg}");
            Poll::Ready(None)
        });
        Ok(source.inspect_ok(move |chunk| counter.inc(chunk.len() as u64)).chain(end).boxed())
    })
}

/// A download as a blocking reader.
pub(super) struct UrlReader {
    chunks: Receiver<Result<Bytes, SourceError>>,
    current: Bytes,
}

impl UrlReader {
    /// Starts the download on a thread with its own runtime, because the reader blocks the caller's.
    pub(super) fn open(console: &Console, url: TableUrl, options: ReadOptions) -> Result<Self, CliError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let (sender, chunks) = sync_channel(BUFFERED_CHUNKS);
        let mut download = stream::once(open_with_progress(console, url, options)).try_flatten();
        let runtime =
            runtime.map_err(|error| CliError::failed(format!("cannot start the download: {error}")))?;
        std::thread::spawn(move || {
            while let Some(chunk) = runtime.block_on(download.next()) {
                if sender.send(chunk).is_err() {
                    break;
                }
            }
        });
        // An error in opening the table keeps its exit code and its hint.
        let current = chunks.recv().unwrap_or(Ok(Bytes::new()))?;
        Ok(Self { chunks, current })
    }
}

impl Read for UrlReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Ok(chunk) = self.chunks.recv() else { return Ok(0) };
            self.current = chunk.map_err(io::Error::other)?;
        }
        let count = self.current.len().min(buffer.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
