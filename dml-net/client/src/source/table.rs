//! An open table at a URL, as a stream of bytes.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use dml_compute::table::ReadOptions;
use dml_core::Note;
use dml_net_protocol::compile_once;
use dml_net_transport::{
    external::{Network, RootCertificates},
    proxy::Proxies,
    s3::{S3Settings, S3Url},
};
use futures_util::{Stream, StreamExt};

use super::{
    bucket,
    error::SourceError,
    parts::Content,
    url::{Location, TableUrl},
    web,
};

/// A table's bytes in a form that an upload and [`TableReader`](dml_compute::table::TableReader) accept: a file as it
/// is, or the parts below a prefix as a zip archive. An interrupted download is resumed, and memory use does not depend
/// on the table's size.
pub struct TableSource(Content, Option<Note>);

#[compile_once]
impl TableSource {
    /// Opens a table with the credentials and proxies of the environment. For a prefix, `options` choose the files.
    pub async fn open(url: &TableUrl, options: &ReadOptions) -> Result<Self, SourceError> {
        Self::from_variables(url, options, |name| std::env::var(name).ok()).await
    }

    /// Like [`Self::open`], but looks up the variables of [`S3Settings::from_variables`] with `variable`.
    pub async fn from_variables(
        url: &TableUrl,
        options: &ReadOptions,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, SourceError> {
        match &url.0 {
            Location::Bucket { url, is_prefix } => {
                let settings = S3Settings::from_variables(variable)?;
                Self::open_in_bucket(url, *is_prefix, &settings, options).await
            }
            Location::Web(url) => {
                let proxies = Proxies::from_variables(&variable).map_err(SourceError::Invalid)?;
                let network = Network { roots: RootCertificates::default(), proxies };
                web::open(url, &network, options).await.map(|(content, warning)| Self(content, warning))
            }
        }
    }

    #[doc(hidden)]
    pub async fn open_in_bucket(
        url: &S3Url,
        is_prefix: bool,
        settings: &S3Settings,
        options: &ReadOptions,
    ) -> Result<Self, SourceError> {
        bucket::open(url, is_prefix, settings, options).await.map(|(content, warning)| Self(content, warning))
    }

    /// Returns warnings about the source, which a reader cannot derive from its bytes.
    pub fn notes(&self) -> &[Note] {
        self.1.as_slice()
    }

    /// Returns the number of bytes to download, if the server has told it. An archive's headers come on top.
    pub fn size(&self) -> Option<u64> {
        self.0.bytes
    }
}

impl Stream for TableSource {
    type Item = Result<Bytes, SourceError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.chunks.poll_next_unpin(cx)
    }
}
