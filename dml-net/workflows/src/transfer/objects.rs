//! Transfers with the bucket of an S3 connection.
//!
//! A write is conditional, and the object's metadata holds the step's idempotency key. A retry thus recognizes its own
//! object, unless another run has replaced it since.

use std::{borrow::Cow, io};

use axum::body::Bytes;
use dml_compute::table::ReadOptions;
use dml_core::Note;
use dml_net_client::source::{SourceError, TableSource};
use dml_net_protocol::format::size;
use dml_net_transport::s3::{self, ListedObject, PART_BYTES, S3Failure, S3Url};
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
use hyper::{
    HeaderMap,
    header::{self, HeaderValue},
};
use object_store::{
    Attribute, Attributes, Error, GetOptions, GetResult, ObjectMeta, ObjectStore, PutMode, PutOptions,
    UpdateVersion, aws::AmazonS3, path::Path,
};
use tokio::{fs::File, io::AsyncReadExt};

use super::{download::EncodedTable, location::Location};
use crate::{connection::Bucket, context::StepContext, step::StepError};

/// The `x-amz-meta-dml-export` metadata key, which holds the idempotency key of the export that wrote an object.
const EXPORT_METADATA: Attribute = Attribute::Metadata(Cow::Borrowed("dml-export"));

/// Returns `true` below a directory such as `_temporary`, which a table's reader skips too.
fn is_in_hidden_directory(name: &str) -> bool {
    name.rsplit('/').skip(1).any(|directory| directory.starts_with(['.', '_']) && !directory.contains('='))
}

impl Location<'_, Bucket> {
    pub(super) fn key(&self) -> Result<Path, StepError> {
        Ok(self.target.key(&self.path)?)
    }

    /// Returns the location as `s3://BUCKET/KEY`.
    pub(super) fn url(&self) -> Result<String, StepError> {
        Ok(self.target.url(&self.key()?))
    }

    fn open(&self, completion_headers: HeaderMap) -> Result<AmazonS3, StepError> {
        let bucket = self.target;
        let store = bucket.settings.open_with(&bucket.name, completion_headers);
        store.map_err(|failure| self.explain(&failure))
    }

    /// Streams the object, or the parts below the prefix. The stream fails if an object is cut short or replaced.
    pub(super) async fn get(
        &self,
        options: &ReadOptions,
        context: &StepContext,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, StepError> {
        let url = S3Url { bucket: self.target.name.clone(), path: self.key()? };
        match TableSource::open_in_bucket(&url, self.is_prefix(), &self.target.settings, options).await {
            Ok(source) => {
                context.add_notes(source.notes());
                Ok(source.map_err(io::Error::other).boxed())
            }
            Err(SourceError::Store { failure, .. }) => Err(self.explain(&failure)),
            Err(error) => Err(StepError::permanent(error)),
        }
    }

    async fn head(&self) -> Result<Option<GetResult>, StepError> {
        match self.open(HeaderMap::new())?.get_opts(&self.key()?, GetOptions::new().with_head(true)).await {
            Ok(object) => Ok(Some(object)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Returns the object's metadata if it exists. For a prefix, returns that of the newest object below it,
    /// other than folder markers and files in hidden directories.
    pub(super) async fn newest(&self, context: &StepContext) -> Result<Option<ObjectMeta>, StepError> {
        if !self.is_prefix() {
            return Ok(self.head().await?.map(|object| object.meta));
        }
        let url = S3Url { bucket: self.target.name.clone(), path: self.key()? };
        let mut objects = self.target.settings.list(&url).map_err(|failure| self.explain(&failure))?;
        let mut skipped = None;
        let mut newest: Option<ObjectMeta> = None;
        while let Some(object) = objects.next().await {
            let object = object.map_err(|error| self.failed(&error))?;
            if object.is_folder_marker() || is_in_hidden_directory(&object.name) {
                continue;
            }
            let ListedObject { name, location, bytes, last_modified, e_tag, .. } = object;
            let Some(location) = location else {
                skipped = skipped.or(Some(name));
                continue;
            };
            if newest.as_ref().is_none_or(|newest| newest.last_modified <= last_modified) {
                newest = Some(ObjectMeta { location, last_modified, size: bytes, e_tag, version: None });
            }
        }
        if let Some(name) = skipped {
            let message = format!(
                "{url} has keys with an empty segment, such as {name:?}, which cannot be read: rename them"
            );
            if newest.is_none() {
                return Err(StepError::permanent(message));
            }
            context.add_notes(&[Note::warning("skipped-files", message)]);
        }
        Ok(newest)
    }

    /// Writes the object, unless an earlier attempt has. Returns `true` if this attempt wrote it.
    ///
    /// The write is conditional on the state that was just read, so of two overlapping attempts only one succeeds.
    /// Without `conditional_writes`, both may.
    pub(super) async fn put(
        &self,
        table: &EncodedTable,
        replace: bool,
        context: &StepContext,
    ) -> Result<bool, StepError> {
        let key = context.idempotency_key();
        let is_ours =
            |object: &GetResult| object.attributes.get(&EXPORT_METADATA).is_some_and(|tag| **tag == *key);
        // Recognize this step's own object first, or a retry without `replace` would fail because it exists.
        let previous = match self.head().await? {
            Some(object) if is_ours(&object) => return Ok(false),
            Some(_) if !replace => {
                return Err(StepError::permanent(format!(
                    "{} already exists: set mode = \"replace\", or end the path with '/' to get a new key in each run",
                    self.url()?
                )));
            }
            Some(_) if !self.target.conditional_writes => None,
            Some(object) => {
                Some(object.meta.e_tag.ok_or_else(|| StepError::permanent("the store sent no ETag"))?)
            }
            None => None,
        };
        // The key is written with the content, so an object that has it is complete.
        let attributes = Attributes::from_iter([
            (Attribute::ContentType, table.content_type.to_string()),
            (EXPORT_METADATA, key.to_string()),
        ]);
        let written = match table.bytes <= PART_BYTES {
            true => self.put_whole(table, attributes, previous).await,
            false => self.put_parts(table, attributes, previous, context).await,
        };
        match written {
            // The response may have been lost, or an overlapping attempt may have won.
            Err(_) if matches!(self.head().await, Ok(Some(object)) if is_ours(&object)) => Ok(false),
            written => written.map(|()| true),
        }
    }

    async fn put_whole(
        &self,
        table: &EncodedTable,
        attributes: Attributes,
        previous: Option<String>,
    ) -> Result<(), StepError> {
        let mut content = Vec::new();
        File::from_std(table.reopen()?).read_to_end(&mut content).await?;
        let update = |e_tag| PutMode::Update(UpdateVersion { e_tag: Some(e_tag), version: None });
        let mode = match self.target.conditional_writes {
            true => previous.map_or(PutMode::Create, update),
            false => PutMode::Overwrite,
        };
        let options = PutOptions { mode, attributes, ..PutOptions::default() };
        let put = self.open(HeaderMap::new())?.put_opts(&self.key()?, content.into(), options).await;
        put.map(drop).map_err(|error| self.write_failed(&error))
    }

    async fn put_parts(
        &self,
        table: &EncodedTable,
        attributes: Attributes,
        previous: Option<String>,
        context: &StepContext,
    ) -> Result<(), StepError> {
        let condition = match previous {
            Some(e_tag) => (header::IF_MATCH, HeaderValue::try_from(e_tag).map_err(StepError::new)?),
            None => (header::IF_NONE_MATCH, HeaderValue::from_static("*")),
        };
        let store = self.open(HeaderMap::from_iter(self.target.conditional_writes.then_some(condition)))?;
        let file = File::from_std(table.reopen()?);
        let report = |sent| context.progress(format!("{} of {} sent", size(sent), size(table.bytes)));
        let put = s3::put_parts(&store, &self.key()?, attributes, file, table.bytes, report).await;
        put.map_err(|error| self.write_failed(&error))
    }

    fn write_failed(&self, error: &Error) -> StepError {
        let failed = self.failed(error);
        if self.target.conditional_writes && S3Failure::of(error).is_not_implemented() {
            let remedy =
                "if the store lacks conditional writes, set conditional_writes = false in the connection";
            return StepError::permanent(format!("{failed}: {remedy}"));
        }
        failed
    }

    fn failed(&self, error: &Error) -> StepError {
        if matches!(error, Error::InvalidPath { .. }) {
            return StepError::permanent(format!(
                "{}: rename the object",
                self.explain(&S3Failure::of(error))
            ));
        }
        match matches!(error, Error::AlreadyExists { .. } | Error::Precondition { .. }) {
            true => {
                self.explain(&S3Failure::Other("another writer changed the object during the export".into()))
            }
            false => self.explain(&S3Failure::of(error)),
        }
    }

    fn explain(&self, failure: &S3Failure) -> StepError {
        let general_hint = failure.hint().map(|hint| format!(": {hint}")).unwrap_or_default();
        let (hint, is_permanent) = match failure {
            S3Failure::Tls(_) => (": set ca_file", true),
            S3Failure::Unreachable(why) if why.contains("certificate") => (": set ca_file", false),
            S3Failure::Unreachable(_) => (": check endpoint and that the store is running", false),
            S3Failure::NoSuchBucket => (": create it first", true),
            S3Failure::UnknownKey => (": check access_key_id", true),
            S3Failure::WrongSecret => (": check secret_access_key and region", true),
            S3Failure::InvalidToken => (": renew session_token", true),
            S3Failure::ClockSkew => (": set the worker's clock", false),
            S3Failure::WrongRegion(_) | S3Failure::WrongEndpoint => (": check region and endpoint", true),
            S3Failure::Denied => {
                (": check the keys, which need s3:GetObject, s3:PutObject and s3:ListBucket", true)
            }
            S3Failure::Refused(_) => (general_hint.as_str(), true),
            S3Failure::NoCredentials(_) => (": set access_key_id and secret_access_key, or profile", false),
            S3Failure::Throttled
            | S3Failure::ServerError(_)
            | S3Failure::Credentials(_)
            | S3Failure::NotFound
            | S3Failure::Other(_)
            | _ => ("", false),
        };
        let url = self.url().unwrap_or_default();
        let message = format!("{url} of the connection '{}': {failure}{hint}", self.name);
        if is_permanent { StepError::permanent(message) } else { StepError::new(message) }
    }
}
