//! Reads and writes objects in one bucket.

use bytes::Bytes;
use dml_core::Digest;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutOptions, aws::AmazonS3,
};

use super::{
    error::{describe, is_missing, is_unreachable, to_cli_error},
    index::is_printable,
    settings,
    url::S3Url,
};
use crate::error::CliError;

/// The `x-amz-meta-blake3` metadata key, which holds an object's digest. The ETag is unsuitable because it
/// depends on how the object was uploaded.
const DIGEST_METADATA: Attribute = Attribute::Metadata(std::borrow::Cow::Borrowed("blake3"));

/// A client for one bucket.
pub(super) struct Bucket {
    store: AmazonS3,
    endpoint: String,
}

impl Bucket {
    /// Configures a client for the URL's bucket from the environment. Sends no request.
    pub(super) fn open(url: &S3Url) -> Result<Self, CliError> {
        let settings = settings::read(|name| std::env::var(name).ok())?;
        let store =
            settings.open(&url.bucket).map_err(|failure| describe(&failure, url, &settings.endpoint))?;
        Ok(Self { store, endpoint: settings.endpoint })
    }

    /// Returns `true` if the object exists and has this digest. An error response counts as `false`, because
    /// the upload that follows will report the cause.
    pub(super) async fn contains(&self, url: &S3Url, digest: &Digest) -> Result<bool, CliError> {
        let head = GetOptions::new().with_head(true);
        match self.store.get_opts(&url.path, head).await {
            Ok(found) => Ok(found
                .attributes
                .get(&DIGEST_METADATA)
                .is_some_and(|stored| **stored == *digest.to_string())),
            Err(error) if is_unreachable(&error) => Err(to_cli_error(&error, url, &self.endpoint)),
            Err(_) => Ok(false),
        }
    }

    /// Creates or replaces an object atomically.
    pub(super) async fn put(
        &self,
        url: &S3Url,
        content_type: &'static str,
        bytes: Bytes,
    ) -> Result<(), CliError> {
        let digest = Digest::of(&bytes).to_string();
        let attributes = Attributes::from_iter([
            (Attribute::ContentType, content_type.to_string()),
            (DIGEST_METADATA, digest),
        ]);
        let options = PutOptions { attributes, ..PutOptions::default() };
        let put = self.store.put_opts(&url.path, bytes.into(), options).await;
        put.map(drop).map_err(|error| to_cli_error(&error, url, &self.endpoint))
    }

    /// Returns an object's content, or `None` if it does not exist.
    pub(super) async fn get(&self, url: &S3Url) -> Result<Option<Bytes>, CliError> {
        let result = match self.store.get(&url.path).await {
            Ok(result) => result.bytes().await,
            Err(error) => Err(error),
        };
        match result {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(to_cli_error(&error, url, &self.endpoint)),
        }
    }

    /// Lists the immediate subdirectories of `url`.
    pub(super) async fn list_children(&self, url: &S3Url) -> Result<Vec<String>, CliError> {
        let listed = self.store.list_with_delimiter(Some(&url.path)).await;
        let listed = listed.map_err(|error| to_cli_error(&error, url, &self.endpoint))?;
        let parts = listed.common_prefixes.iter().filter_map(|path| path.filename().map(String::from));
        Ok(parts.filter(|part| is_printable(part)).collect())
    }

    /// Returns the error for a URL that holds no model.
    pub(super) fn not_found(&self, url: &S3Url) -> CliError {
        CliError::not_found(format!("no model found at {url} in the store at {}", self.endpoint))
    }
}
