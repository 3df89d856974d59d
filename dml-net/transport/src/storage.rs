//! The bucket in which a cluster keeps its tables, and the operations on its objects.
//!
//! ```text
//! URL/DIRECTORY/owner            written by the db node that created the directory
//! URL/DIRECTORY/token            a random value that is also in that node's data directory
//! URL/DIRECTORY/forked           written if a copy of that data directory has replaced the token
//! URL/DIRECTORY/UPLOAD/DIGEST    a chunk; DIRECTORY/UPLOAD is the prefix that its record lists
//! URL/DIRECTORY/UPLOAD/sealed    written once the record exists
//! ```
//!
//! Both names are random. A cluster uses only the directories of its own db nodes, so clusters can share a URL.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use dml_core::{Digest, id::Digester};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    routes::MAX_BLOB_BYTES,
    storage::{damaged, misconfigured, unavailable},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{
    Error as StoreError, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, aws::AmazonS3, path::Path,
};
use tokio::time::{Instant, sleep};

use crate::s3::{Lifecycle, S3ConfigError, S3Failure, S3Settings, S3Url};

/// The name of the object that shows that a directory is in this bucket.
#[doc(hidden)]
pub const OWNER: &str = "owner";

/// The name of the object by which a db node detects copies of its data directory.
#[doc(hidden)]
pub const TOKEN: &str = "token";

/// The name of the object that stops collection after such a copy has been detected.
#[doc(hidden)]
pub const FORKED: &str = "forked";

/// The name of the object that shows that a prefix has had a record.
#[doc(hidden)]
pub const SEALED: &str = "sealed";

/// The name of the object that is written and deleted to test the bucket.
const PROBE: &str = "probe";

/// Backoff after a transient failure. It doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// The number of times that an object is read before it counts as corrupt. The damage may have happened in transit.
const READ_ATTEMPTS: usize = 3;

/// A location in an S3-compatible store for a cluster's datasets, batch predictions, task outputs and files.
///
/// Every node needs the same URL. Pass it to db nodes with `DbBuilder::storage`, and to workers
/// and in-process clusters in `Resources::storage`.
#[derive(Clone)]
#[non_exhaustive]
pub struct Storage {
    url: S3Url,
    store: AmazonS3,
    single_deletes: Arc<SingleDeletes>,
    /// Set from a failed write until one succeeds.
    has_failed_to_write: Arc<AtomicBool>,
    /// The time for which a request is retried during an outage. The default is 30 s.
    pub retry_timeout: Duration,
    /// The interval at which db nodes remove the objects of deleted resources. The default is a minute.
    pub collect_interval: Duration,
    /// The time after its last write at which db nodes remove an unfinished upload. An upload that pauses for half as
    /// long fails. The default is a day.
    pub abandon_after: Duration,
    /// The most local disk space for each temporary file of an upload, of which the rest is kept in the bucket. The
    /// default is `u64::MAX`. A file exceeds 256 MiB only while `TMPDIR` is on a disk with ample free space.
    pub local_spool_bytes: u64,
    /// The part of `local_spool_bytes` that does not depend on free space.
    #[doc(hidden)]
    pub spool_cache_bytes: u64,
    /// Replaces the measurement of the spare space in `TMPDIR`, for tests.
    #[doc(hidden)]
    pub spare_disk_bytes: Option<fn() -> u64>,
}

/// The fallback for a store that lacks `DeleteObjects`.
struct SingleDeletes {
    store: AmazonS3,
    /// Set once the fallback has worked where a bulk delete failed.
    is_needed: AtomicBool,
}

/// An error in the settings of a [`Storage`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("invalid storage settings: {0}")]
pub struct StorageError(String);

impl From<S3ConfigError> for StorageError {
    fn from(error: S3ConfigError) -> Self {
        Self(with_hint(&error, error.hint()))
    }
}

fn with_hint(error: impl fmt::Display, hint: Option<&str>) -> String {
    hint.map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}"))
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage").field("url", &self.url()).finish_non_exhaustive()
    }
}

#[compile_once]
impl Storage {
    /// Uses `s3://BUCKET[/PREFIX]` with the endpoint and the credentials of the standard AWS variables and files. Sends
    /// no request.
    pub fn from_env(url: &str) -> Result<Self, StorageError> {
        Self::new(url, &S3Settings::from_env()?)
    }

    /// Like [`Self::from_env`], with explicit settings.
    pub fn new(url: &str, settings: &S3Settings) -> Result<Self, StorageError> {
        let parsed = S3Url::parse(url)?;
        let invalid = |failure: S3Failure| StorageError(with_hint(&failure, failure.hint().as_deref()));
        let fallback = settings.open_without_bulk_delete(&parsed.bucket).map_err(invalid)?;
        Ok(Self {
            store: settings.open(&parsed.bucket).map_err(invalid)?,
            single_deletes: Arc::new(SingleDeletes { store: fallback, is_needed: AtomicBool::new(false) }),
            has_failed_to_write: Arc::default(),
            url: parsed,
            retry_timeout: Duration::from_secs(30),
            collect_interval: Duration::from_secs(60),
            abandon_after: Duration::from_secs(24 * 3600),
            local_spool_bytes: u64::MAX,
            spool_cache_bytes: 256 << 20,
            spare_disk_bytes: None,
        })
    }

    /// Returns the URL in its canonical form.
    pub fn url(&self) -> String {
        self.url.to_string()
    }

    /// Returns the path of a key that is relative to the URL.
    fn path(&self, key: &str) -> Path {
        self.url.path.parts().chain(key.split('/').map(Into::into)).collect()
    }

    /// Repeats a request while it fails transiently. Returns `None` if its object does not exist.
    async fn retry<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<Option<T>, Problem> {
        let deadline = Instant::now() + self.retry_timeout;
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let failure = match request().await {
                Ok(response) => return Ok(Some(response)),
                Err(error) => S3Failure::of(&error),
            };
            if failure == S3Failure::NotFound {
                return Ok(None);
            }
            if !failure.is_transient() {
                let reason = with_hint(&failure, failure.hint().as_deref());
                return Err(misconfigured(format!("cannot use {}: {reason}", self.url)));
            }
            if Instant::now() + backoff > deadline {
                return Err(unavailable(format!("cannot use {}: {failure}; try again later", self.url)));
            }
            tracing::debug!(%failure, "retrying a request to the object store");
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Like [`Self::retry`], for a request that needs no object to exist.
    async fn retry_required<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, Problem> {
        let missing =
            || misconfigured(format!("{} was not found: check the bucket and the endpoint", self.url));
        self.retry(request).await?.ok_or_else(missing)
    }

    #[doc(hidden)]
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), Problem> {
        let path = self.path(key);
        let result = self.retry_required(|| self.store.put(&path, bytes.clone().into())).await;
        self.has_failed_to_write.store(result.is_err(), Ordering::Relaxed);
        result.map(drop)
    }

    /// Fails if writes to a directory still fail. It sends no request unless the latest write has failed.
    #[doc(hidden)]
    pub async fn check_writes(&self, directory: &str) -> Result<(), Problem> {
        if self.has_failed_to_write.load(Ordering::Relaxed) {
            self.put(&format!("{directory}/{PROBE}"), Bytes::new()).await?;
            self.delete(directory, &[PROBE.into()]).await?;
        }
        Ok(())
    }

    /// Reads an object, or returns `None` if it does not exist.
    #[doc(hidden)]
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, Problem> {
        let path = self.path(key);
        self.retry(|| async { self.store.get(&path).await?.bytes().await }).await
    }

    #[doc(hidden)]
    pub async fn head(&self, key: &str) -> Result<Option<ObjectMeta>, Problem> {
        let path = self.path(key);
        self.retry(|| self.store.head(&path)).await
    }

    /// Returns what the bucket's lifecycle rules do to an object, or `None` if it does not exist.
    #[doc(hidden)]
    pub async fn lifecycle(&self, key: &str) -> Result<Option<Lifecycle>, Problem> {
        let path = self.path(key);
        let head = || self.store.get_opts(&path, GetOptions { head: true, ..GetOptions::default() });
        Ok(self.retry(head).await?.map(|object| Lifecycle::of(&object)))
    }

    /// Copies an object within the store.
    #[doc(hidden)]
    pub async fn copy(&self, from: &str, to: &str) -> Result<(), Problem> {
        let from = self.path(from);
        let to = self.path(to);
        self.retry_required(|| self.store.copy(&from, &to)).await
    }

    /// Returns the objects below a prefix.
    #[doc(hidden)]
    pub async fn list(&self, prefix: &str) -> Result<Vec<ObjectMeta>, Problem> {
        let path = self.path(prefix);
        self.retry_required(|| self.store.list(Some(&path)).try_collect()).await
    }

    /// Returns the prefixes in a directory.
    #[doc(hidden)]
    pub async fn prefixes(&self, directory: &str) -> Result<Vec<String>, Problem> {
        let path = self.path(directory);
        let listing = self.retry_required(|| self.store.list_with_delimiter(Some(&path))).await?;
        let names = listing.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(|name| format!("{directory}/{name}")).collect())
    }

    /// Removes the objects with these names from a prefix.
    #[doc(hidden)]
    pub async fn delete(&self, prefix: &str, names: &[String]) -> Result<(), Problem> {
        let paths: Vec<_> = names.iter().map(|name| self.path(&format!("{prefix}/{name}"))).collect();
        self.retry(|| self.delete_paths(paths.clone())).await.map(drop)
    }

    async fn delete_paths(&self, paths: Vec<Path>) -> Result<(), StoreError> {
        let fallback = &self.single_deletes;
        if !fallback.is_needed.load(Ordering::Relaxed) {
            let deleted = self.store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            let Err(error) = deleted.try_collect::<Vec<_>>().await else { return Ok(()) };
            // Stores refuse an unknown operation with various statuses.
            let failure = S3Failure::of(&error);
            if failure.is_transient() && !failure.is_not_implemented() {
                return Err(error);
            }
        }
        let mut deleted = fallback.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = deleted.next().await {
            if let Err(error) = result
                && S3Failure::of(&error) != S3Failure::NotFound
            {
                return Err(error);
            }
        }
        fallback.is_needed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Reads a chunk and verifies its digest.
    #[doc(hidden)]
    pub async fn chunk(&self, prefix: &str, digest: Digest) -> Result<Bytes, Problem> {
        let path = self.path(&format!("{prefix}/{digest}"));
        let mut defect = "does not match its digest";
        for _ in 0..READ_ATTEMPTS {
            match self.retry(|| self.read(&path)).await? {
                Some((found, bytes)) if found == digest => return Ok(bytes),
                Some(_) => tracing::warn!(%path, "read a corrupt object"),
                None => {
                    self.check_location(prefix).await?;
                    defect = "is missing";
                    break;
                }
            }
        }
        Err(damaged(format!(
            "the object s3://{}/{path} {defect}: restore it, or repeat the upload or the prediction that wrote it",
            self.url.bucket
        )))
    }

    /// Returns an object's digest and content. An object that is too large for a chunk is cut short.
    async fn read(&self, path: &Path) -> Result<(Digest, Bytes), StoreError> {
        let response = self.store.get(path).await?;
        let mut content = Vec::with_capacity(response.meta.size.min(MAX_BLOB_BYTES as u64) as usize);
        let mut digester = Digester::default();
        let mut parts = response.into_stream();
        while let Some(part) = parts.try_next().await?
            && content.len() + part.len() <= MAX_BLOB_BYTES
        {
            digester.update(&part);
            content.extend_from_slice(&part);
        }
        Ok((digester.finish(), content.into()))
    }

    /// Returns the digest of a directory's owner object, or `None` if it has none.
    #[doc(hidden)]
    pub async fn owner(&self, directory: &str) -> Result<Option<Digest>, Problem> {
        self.digest(&format!("{directory}/{OWNER}")).await
    }

    /// Returns the digest of a small object, or `None` if it does not exist.
    #[doc(hidden)]
    pub async fn digest(&self, key: &str) -> Result<Option<Digest>, Problem> {
        let path = self.path(key);
        Ok(self.retry(|| self.read(&path)).await?.map(|(digest, _)| digest))
    }

    /// Fails unless the directory of `prefix` is in this bucket. That tells a wrong URL or endpoint from a lost object.
    #[doc(hidden)]
    pub async fn check_location(&self, prefix: &str) -> Result<(), Problem> {
        let directory = prefix.split_once('/').map_or(prefix, |(directory, _)| directory);
        match self.head(&format!("{directory}/{OWNER}")).await? {
            Some(_) => Ok(()),
            None => Err(self.wrong_location(directory)),
        }
    }

    #[doc(hidden)]
    pub fn wrong_location(&self, directory: &str) -> Problem {
        misconfigured(format!(
            "{} does not hold this cluster's directory {directory}: give every node the same --storage and S3 \
             endpoint, at which the data is stored",
            self.url
        ))
    }
}
