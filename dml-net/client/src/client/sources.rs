//! The [`Client`] calls that create a dataset from a table at a URL.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use axum::body::Bytes;
use dml_net_protocol::{
    compile_once,
    view::{DatasetView, UploadOptions},
};
use dml_net_transport::rpc::OCTET_STREAM;
use futures_util::{Stream, TryStreamExt};

use crate::{
    Client, ClientError,
    source::{SourceError, TableSource, TableUrl},
};

/// Maximum number of times that a table is downloaded from its start.
const MAX_TRANSFERS: u32 = 3;

/// A failure to create a dataset from a URL. No dataset is created from an incomplete download.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UrlUploadError {
    /// The table could not be downloaded.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The cluster did not accept it.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

#[compile_once]
impl Client {
    /// Creates a dataset from a file or a prefix of parts at an `s3://`, `https://` or `http://` URL. This process
    /// downloads the table, with the credentials and proxies of its environment, and streams it to the cluster.
    pub async fn upload_url(
        &self,
        url: &str,
        options: &UploadOptions,
    ) -> Result<DatasetView, UrlUploadError> {
        let url = TableUrl::parse(url)?;
        let notes = OnceLock::new();
        let open = || async {
            let source = TableSource::open(&url, &options.read).await?;
            notes.get_or_init(|| source.notes().to_vec());
            Ok::<_, SourceError>(source)
        };
        let mut dataset = self.upload_source(options, OCTET_STREAM, open).await?;
        dataset.notes.extend(notes.into_inner().unwrap_or_default());
        Ok(dataset)
    }

    /// Like [`Self::upload_url`], with a function that opens a [`TableSource`] or an adapter of one, such as one that
    /// reports progress. If the source stalls for longer than a worker waits, or the worker is busy, it is opened again.
    pub async fn upload_source<S, F>(
        &self,
        options: &UploadOptions,
        content_type: &str,
        mut open: impl FnMut() -> F,
    ) -> Result<DatasetView, UrlUploadError>
    where
        F: Future<Output = Result<S, SourceError>>,
        S: Stream<Item = Result<Bytes, SourceError>> + Send + 'static,
    {
        let mut retries = super::busy::BusyRetries::default();
        let mut transfers = 1;
        loop {
            let result = self.transfer(options, content_type, open().await?).await;
            let Err(UrlUploadError::Cluster(ClientError::Problem(problem))) = &result else { return result };
            if problem.status == 408 && transfers < MAX_TRANSFERS {
                tracing::warn!("the table's source stalled, so its download starts again");
                transfers += 1;
            } else if !retries.wait(problem.retry_after()).await {
                return result;
            }
        }
    }

    async fn transfer(
        &self,
        options: &UploadOptions,
        content_type: &str,
        source: impl Stream<Item = Result<Bytes, SourceError>> + Send + 'static,
    ) -> Result<DatasetView, UrlUploadError> {
        let failure = Arc::new(OnceLock::new());
        let recorder = Arc::clone(&failure);
        let chunks =
            source.map_err(move |error| io::Error::other(recorder.get_or_init(|| error).to_string()));
        let uploaded = self.create_dataset(options, content_type, chunks).await;
        // The cluster sees a failed download only as a truncated upload.
        match failure.get() {
            Some(error) => Err(SourceError::clone(error).into()),
            None => Ok(uploaded?),
        }
    }
}
