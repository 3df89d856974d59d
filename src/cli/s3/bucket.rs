//! Reads and writes objects in one bucket.

use bytes::Bytes;
use dml_core::Digest;
use dml_net::transport::s3::{PART_BYTES, S3Failure, S3Settings, S3Url, put_parts};
use object_store::{
    Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutOptions, aws::AmazonS3,
};

use super::{error::describe, index::is_printable};
use crate::cli::error::CliError;

/// The `x-amz-meta-blake3` metadata key, which holds an object's digest. The ETag is unsuitable because it
/// depends on how the object was uploaded.
const DIGEST_METADATA: Attribute = Attribute::Metadata(std::borrow::Cow::Borrowed("blake3"));

/// A client for one bucket.
pub(super) struct Bucket {
    store: AmazonS3,
    settings: S3Settings,
}

impl Bucket {
    /// Configures a client for the URL's bucket from the environment. Sends no request.
    pub(super) fn open(url: &S3Url) -> Result<Self, CliError> {
        let settings = S3Settings::from_env()?;
        let store = settings.open(&url.bucket).map_err(|failure| describe(&failure, url, &settings))?;
        Ok(Self { store, settings })
    }

    fn failed(&self, error: &object_store::Error, url: &S3Url) -> CliError {
        describe(&S3Failure::of(error), url, &self.settings)
    }

    /// Returns `true` if the object exists and has this digest. A rejection counts as `false`, because
    /// the upload that follows will report the cause.
    pub(super) async fn contains(&self, url: &S3Url, digest: &Digest) -> Result<bool, CliError> {
        let head = GetOptions::new().with_head(true);
        match self.store.get_opts(&url.path, head).await {
            Ok(found) => Ok(found
                .attributes
                .get(&DIGEST_METADATA)
                .is_some_and(|stored| **stored == *digest.to_string())),
            Err(error) if S3Failure::of(&error).is_transient() => Err(self.failed(&error, url)),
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
        let size = bytes.len() as u64;
        let put = if size > PART_BYTES {
            put_parts(&self.store, &url.path, attributes, &bytes[..], size, drop).await
        } else {
            let options = PutOptions { attributes, ..PutOptions::default() };
            self.store.put_opts(&url.path, bytes.into(), options).await.map(drop)
        };
        put.map_err(|error| self.failed(&error, url))
    }

    /// Returns an object's content, or `None` if it does not exist.
    pub(super) async fn get(&self, url: &S3Url) -> Result<Option<Bytes>, CliError> {
        let result = match self.store.get(&url.path).await {
            Ok(result) => result.bytes().await,
            Err(error) => Err(error),
        };
        match result {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if S3Failure::of(&error) == S3Failure::NotFound => Ok(None),
            Err(error) => Err(self.failed(&error, url)),
        }
    }

    /// Lists the immediate subdirectories of `url`.
    pub(super) async fn list_children(&self, url: &S3Url) -> Result<Vec<String>, CliError> {
        let listed = self.store.list_with_delimiter(Some(&url.path)).await;
        let listed = listed.map_err(|error| self.failed(&error, url))?;
        let parts = listed.common_prefixes.iter().filter_map(|path| path.filename().map(String::from));
        Ok(parts.filter(|part| is_printable(part)).collect())
    }

    /// Returns the error for a URL that holds no model.
    pub(super) fn not_found(&self, url: &S3Url) -> CliError {
        CliError::not_found(format!("no model found at {url} in the store at {}", self.settings.endpoint))
    }
}
