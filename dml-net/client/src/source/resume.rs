//! Streams a remote file, and resumes it after an interruption.

use async_trait::async_trait;
use bytes::Bytes;
use dml_net_transport::external::backoff;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};

use super::error::SourceError;

/// Maximum number of interruptions in a row without new data.
const MAX_INTERRUPTIONS: u32 = 5;

pub(super) type Chunks = BoxStream<'static, Result<Bytes, SourceError>>;

/// A file that can be read from an offset.
#[async_trait]
pub(super) trait RemoteFile: Send + 'static {
    /// Requests the content from `offset` on. Fails if the file is not the one that an earlier call saw.
    async fn read_from(&mut self, offset: u64) -> Result<Chunks, SourceError>;

    /// Returns `true` if [`Self::read_from`] may be called again.
    fn is_resumable(&self) -> bool;
}

struct Download<F> {
    file: F,
    response: Option<Chunks>,
    offset: u64,
}

impl<F: RemoteFile> Download<F> {
    async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        let mut interruptions = 0;
        loop {
            let response = match &mut self.response {
                Some(response) => response,
                None => self.response.insert(self.file.read_from(self.offset).await?),
            };
            match response.next().await.transpose() {
                Err(error) if self.file.is_resumable() && interruptions < MAX_INTERRUPTIONS => {
                    tracing::debug!("resuming at byte {}: {error}", self.offset);
                    self.response = None;
                    interruptions += 1;
                    tokio::time::sleep(backoff(interruptions)).await;
                }
                result => {
                    let chunk = result?;
                    self.offset += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
                    return Ok(chunk);
                }
            }
        }
    }
}

/// Returns the file's whole content. Without a first `response`, the request is sent when the stream is polled.
pub(super) fn download(file: impl RemoteFile, response: Option<Chunks>) -> Chunks {
    let chunks = stream::try_unfold(Download { file, response, offset: 0 }, |mut download| async move {
        Ok(download.next().await?.map(|chunk| (chunk, download)))
    });
    chunks.boxed()
}
