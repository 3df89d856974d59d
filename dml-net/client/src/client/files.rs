//! The [`Client`] calls for versioned files. A name may be preceded by `OWNER:`.

use axum::body::{Body, Bytes};
use dml_core::Digest;
use dml_net_protocol::{
    compile_once,
    routes::{VERSION_HEADER, escape},
    view::{
        DatasetView, FileQuery, FileReplicas, FileView, NameQuery, NamedVersion, Page, StoredFile,
        UploadOptions,
    },
};
use dml_net_transport::rpc::OCTET_STREAM;
use futures_util::Stream;
use hyper::{Method, header};

use super::{
    UploadChunk,
    request::{error_for_status, json},
};
use crate::{Client, ClientError};

/// A version of a file that is being downloaded.
#[non_exhaustive]
pub struct FileDownload {
    /// The version number.
    pub version: u64,
    /// The size in bytes.
    pub bytes: u64,
    /// The BLAKE3 digest of the content.
    pub digest: Digest,
    /// The content. It ends with an error if the transfer is interrupted.
    pub body: Body,
}

fn file_path(name: &str, expect: Option<u64>) -> String {
    format!(
        "/v1/files/{}{}",
        escape(name),
        expect.map(|version| format!("?expect={version}")).unwrap_or_default()
    )
}

#[compile_once]
impl Client {
    /// Stores bytes as the next version of a file. If `expect` is set, the newest version must be that one, or the
    /// file must not exist if it is 0.
    ///
    /// The version is created once, even if the request fails over to another worker.
    pub async fn put_file(
        &self,
        name: &str,
        content: impl Into<Bytes>,
        expect: Option<u64>,
    ) -> Result<StoredFile, ClientError> {
        let path = file_path(name, expect);
        let response =
            self.send(Method::PUT, &path, content.into(), Some(OCTET_STREAM), "application/json").await?;
        json(error_for_status(response).await?).await
    }

    /// Like [`Self::put_file`], from a stream of any size. A stream cannot be replayed, so this does not fail over.
    pub async fn upload_file(
        &self,
        name: &str,
        chunks: impl Stream<Item = UploadChunk> + Send + 'static,
        expect: Option<u64>,
    ) -> Result<StoredFile, ClientError> {
        self.send_stream(Method::PUT, &file_path(name, expect), OCTET_STREAM, Body::from_stream(chunks)).await
    }

    /// Streams a version of a file.
    pub async fn get_file(&self, name: &str, query: &FileQuery) -> Result<FileDownload, ClientError> {
        let path = format!("/v1/files/{}{query}", escape(name));
        let (head, body) =
            error_for_status(self.send(Method::GET, &path, Bytes::new(), None, OCTET_STREAM).await?)
                .await?
                .into_parts();
        let text = |name: &str| head.headers.get(name)?.to_str().ok();
        let download = || {
            Some(FileDownload {
                version: text(VERSION_HEADER)?.parse().ok()?,
                bytes: text(header::CONTENT_LENGTH.as_str())?.parse().ok()?,
                digest: text(header::ETAG.as_str())?
                    .trim_start_matches("W/")
                    .trim_matches('"')
                    .parse()
                    .ok()?,
                body,
            })
        };
        download().ok_or_else(|| ClientError::Garbled("the file's version, size or digest is missing".into()))
    }

    /// Returns a page of files in name order, each with its newest version.
    pub async fn files(&self, query: &NameQuery) -> Result<Page<FileView>, ClientError> {
        self.get(&format!("/v1/files{query}")).await
    }

    /// Returns a page of a file's versions, newest first.
    pub async fn file_versions(&self, name: &str, query: &NameQuery) -> Result<Page<FileView>, ClientError> {
        self.get(&format!("/v1/file-versions/{}{query}", escape(name))).await
    }

    /// Returns the db nodes that store a version of a file.
    pub async fn file_replicas(&self, name: &str, query: &FileQuery) -> Result<FileReplicas, ClientError> {
        self.get(&format!("/v1/file-replicas/{}{query}", escape(name))).await
    }

    /// Deletes a file by adding a version that marks it as deleted. Its earlier versions remain.
    pub async fn delete_file(&self, name: &str, expect: Option<u64>) -> Result<NamedVersion, ClientError> {
        json(self.send_empty(Method::DELETE, &file_path(name, expect)).await?).await
    }

    /// Permanently removes one version of a file, or all of them.
    pub async fn purge_file(&self, name: &str, version: Option<u64>) -> Result<(), ClientError> {
        let path = format!("/v1/file-versions/{}{}", escape(name), FileQuery::version(version));
        self.send_empty(Method::DELETE, &path).await.map(drop)
    }

    /// Creates a dataset from a versioned file, given as `NAME` or `NAME@VERSION`, without downloading it.
    pub async fn import_file(&self, file: &str, options: &UploadOptions) -> Result<DatasetView, ClientError> {
        let options = UploadOptions { file: Some(file.into()), ..options.clone() };
        let mut retries = super::busy::BusyRetries::default();
        loop {
            let imported = self.send_stream(Method::POST, &options.path(), OCTET_STREAM, Body::empty()).await;
            let delay = imported.as_ref().err().and_then(ClientError::retry_after);
            // A step starts over instead.
            if self.outages.is_some() || !retries.wait(delay).await {
                return imported;
            }
        }
    }
}
