//! Reading chunks from wherever their record says they are: the bucket or the db nodes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use axum::body::Bytes;
use dml_core::{
    Body, Digest, Record,
    job::Progress,
    node::{Authority, Create, PrefixRef, Request, Response},
    record::Annotation,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    storage::{STATUS, StorageStatus, is_damaged, is_unavailable, misconfigured, unavailable},
};
use dml_net_transport::{
    rpc::{RpcRequest, call},
    storage::Storage,
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{IDLE_TIMEOUT, Link, LinkError, RETRY_TIMEOUT};

/// The maximum number of records whose prefixes are cached.
const MAX_CACHED_RECORDS: usize = 4096;

/// The time for which a check of the other nodes' settings is reused.
const TARGET_TTL: Duration = Duration::from_secs(10);

/// The time after which a test of the bucket has failed.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay before the db nodes are asked again for a directory.
const TARGET_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The start of the blob that stands for a work unit's predictions in the bucket. It ends with the format version, and
/// the digest of the predictions follows.
const POINTER_MAGIC: &str = "DML object 1\n";

/// A worker's bucket, and what it has learned about its use.
#[derive(Default)]
pub(super) struct StorageState {
    storage: OnceLock<Storage>,
    /// The prefixes that each recently fetched record listed.
    prefixes: Mutex<BTreeMap<Digest, Vec<String>>>,
    target: Mutex<Option<(Instant, UploadTarget)>>,
    /// The time and the outcome of the latest test of the bucket.
    test: tokio::sync::Mutex<Option<(Instant, Option<Problem>)>>,
}

/// The directory in which a worker may write, and the longest pause that an upload may make.
#[derive(Clone)]
pub(super) struct UploadTarget {
    pub(super) directory: String,
    pub(super) max_pause: Duration,
}

#[compile_once]
impl Link {
    /// Sets the bucket. Only the first call has an effect.
    #[doc(hidden)]
    pub fn set_storage(&self, storage: Storage) {
        self.shared.storage.storage.get_or_init(|| storage);
    }

    pub(super) fn storage(&self) -> Option<&Storage> {
        self.shared.storage.storage.get()
    }

    fn required_storage(&self) -> Result<&Storage, Problem> {
        self.storage().ok_or_else(|| {
            misconfigured(
                "this data is in an object store, and this worker has no storage setting: start it with the \
                 --storage or DML_STORAGE with which the data was stored",
            )
        })
    }

    fn cached_prefixes(&self) -> MutexGuard<'_, BTreeMap<Digest, Vec<String>>> {
        self.shared.storage.prefixes.lock().expect("lock poisoned")
    }

    pub(super) fn remember_prefixes(&self, id: Digest, record: &Record) {
        let mut cached = self.cached_prefixes();
        if cached.len() >= MAX_CACHED_RECORDS {
            cached.clear();
        }
        cached.insert(id, prefixes_of(record));
    }

    /// Returns the prefixes that a record lists now. One that does not exist has none.
    pub(super) async fn fetch_prefixes(&self, id: Digest) -> Result<Vec<String>, LinkError> {
        Ok(self.record(id).await?.as_ref().map(prefixes_of).unwrap_or_default())
    }

    /// Fetches a chunk of the dataset, content or prediction `owner`, and verifies its digest.
    #[doc(hidden)]
    pub async fn chunk(&self, owner: Digest, digest: Digest) -> Result<Bytes, LinkError> {
        let cached = self.cached_prefixes().get(&owner).cloned();
        let mut prefixes = match cached {
            Some(prefixes) => prefixes,
            None if self.storage().is_some() => self.fetch_prefixes(owner).await?,
            None => Vec::new(),
        };
        loop {
            let error = match self.chunk_at(&prefixes, digest).await {
                Err(LinkError::Problem(problem)) if is_damaged(&problem) => problem.into(),
                Err(error @ LinkError::NoBlob(_)) => error,
                result => return result,
            };
            // The resource may have been deleted and created again, or moved from the db nodes to the bucket.
            let current = self.fetch_prefixes(owner).await?;
            if current == prefixes {
                return Err(error);
            }
            prefixes = current;
        }
    }

    async fn chunk_at(&self, prefixes: &[String], digest: Digest) -> Result<Bytes, LinkError> {
        let Some((last, others)) = prefixes.split_last() else { return self.blob(digest).await };
        let storage = self.required_storage()?;
        for prefix in others {
            match storage.chunk(prefix, digest).await {
                Err(problem) if is_damaged(&problem) => {}
                result => return Ok(result?),
            }
        }
        Ok(storage.chunk(last, digest).await?)
    }

    /// Fails if a dataset is in a bucket that this worker cannot read.
    #[doc(hidden)]
    pub async fn check_readable(&self, dataset: Digest) -> Result<(), LinkError> {
        let cached = self.cached_prefixes().get(&dataset).cloned();
        match cached.unwrap_or_default().first() {
            Some(prefix) => Ok(self.required_storage()?.check_location(prefix).await?),
            None => Ok(()),
        }
    }

    /// Adds an annotation to an existing record, with the rights of `authority`.
    #[doc(hidden)]
    pub async fn annotate(
        &self,
        id: Digest,
        annotation: Annotation,
        authority: Authority,
    ) -> Result<Response, LinkError> {
        let deleted = || Problem::not_found(format!("{} has just been deleted", id.short()));
        let record = self.record(id).await?.ok_or_else(deleted)?;
        let prefix = prefixes_of(&record).pop().map(PrefixRef::Existing);
        let owner = record.owner().map(Into::into);
        let mut body = record.body.ok_or_else(deleted)?;
        if let Body::Job(job) = &mut body {
            // Otherwise the db node would first fetch all results.
            job.progress = Progress::default();
        }
        self.ask_for(
            authority,
            Request::Create(Create { owner, prefix, ..Create::annotated(body, annotation) }),
        )
        .await
    }

    /// Writes a work unit's predictions under the prefix of the batch prediction `id`, if it has one. Returns the blob
    /// to report in their place, and that prefix.
    #[doc(hidden)]
    pub async fn put_predictions(
        &self,
        id: Digest,
        predictions: Bytes,
    ) -> Result<(Bytes, Option<PrefixRef>), LinkError> {
        let Some(storage) = self.storage() else { return Ok((predictions, None)) };
        let Some(prefix) = self.fetch_prefixes(id).await?.pop() else { return Ok((predictions, None)) };
        // Results that went to the wrong bucket would be reported all the same.
        self.upload_target(storage).await?;
        let digest = Digest::of(&predictions);
        storage.put(&format!("{prefix}/{digest}"), predictions).await?;
        // The blob does not name the prefix, so that both sides of a partition report the same one.
        Ok((pointer(digest).into(), Some(PrefixRef::Existing(prefix))))
    }

    /// Returns the target for an upload, provided that all nodes can use what it stores.
    pub(super) async fn upload_target(&self, storage: &Storage) -> Result<UploadTarget, LinkError> {
        let cached = self.shared.storage.target.lock().expect("lock poisoned").clone();
        if let Some((_, target)) = cached.filter(|(at, _)| at.elapsed() < TARGET_TTL) {
            return Ok(target);
        }
        // A db node that has just started may still be creating its directory.
        let deadline = Instant::now() + storage.retry_timeout;
        let target = loop {
            match self.offered_target(storage).await {
                Err(LinkError::Problem(problem)) if is_unavailable(&problem) && Instant::now() < deadline => {
                    sleep(TARGET_RETRY_DELAY).await;
                }
                target => break target?,
            }
        };
        *self.shared.storage.target.lock().expect("lock poisoned") = Some((Instant::now(), target.clone()));
        Ok(target)
    }

    /// Returns the reason why an upload to the cluster's bucket would fail now, if there is one.
    #[doc(hidden)]
    pub async fn bucket_failure(&self) -> Option<Problem> {
        let mut storage = self.storage()?.clone();
        let mut latest = self.shared.storage.test.lock().await;
        if let Some((_, failure)) = latest.as_ref().filter(|(at, _)| at.elapsed() < TARGET_TTL) {
            return failure.clone();
        }
        storage.retry_timeout = Duration::ZERO;
        let failure = match self.storage_statuses(&storage).await {
            // An outage of the db nodes has its own alerts.
            Ok(statuses) if statuses.is_empty() => None,
            Ok(statuses) => {
                let test = async {
                    storage.check_writes(&checked_target(&storage, statuses).await?.directory).await
                };
                let silent = |_| Err(unavailable(format!("{} does not respond", storage.url())));
                timeout(TEST_TIMEOUT, test).await.unwrap_or_else(silent).err()
            }
            Err(problem) => Some(problem),
        };
        latest.insert((Instant::now(), failure)).1.clone()
    }

    /// Returns the target that one of the db nodes offers.
    async fn offered_target(&self, storage: &Storage) -> Result<UploadTarget, LinkError> {
        let mut statuses = self.storage_statuses(storage).await?;
        if statuses.is_empty() {
            // Wait for a node to be discovered, or to return.
            self.call(&RpcRequest::get("/healthz"), RETRY_TIMEOUT).await?;
            statuses = self.storage_statuses(storage).await?;
        }
        Ok(checked_target(storage, statuses).await?)
    }

    /// Returns the status of each db node that responds. Fails if one does not use `storage`.
    async fn storage_statuses(&self, storage: &Storage) -> Result<Vec<StorageStatus>, Problem> {
        let nodes = self.lock().possibly_active();
        let probes = nodes.iter().map(async |node| {
            let (_, bytes) = call(&node.peer, &RpcRequest::get(STATUS), IDLE_TIMEOUT).await.ok()?;
            let name = node.peer.address().map_or("a db node".into(), |at| format!("the db node at {at}"));
            let theirs = match serde_json::from_slice::<Option<StorageStatus>>(&bytes).ok()? {
                Some(status) if status.url == storage.url() => return Some(Ok(status)),
                Some(status) => status.url,
                None => "its own disk".into(),
            };
            Some(Err(misconfigured(format!(
                "this worker stores tables in {}, but {name} uses {theirs}: give every node the same --storage",
                storage.url()
            ))))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }
}

/// Returns the directory of one of the db nodes, provided that this worker sees the same one.
async fn checked_target(storage: &Storage, statuses: Vec<StorageStatus>) -> Result<UploadTarget, Problem> {
    let status = statuses.into_iter().min_by_key(|status| status.directory.is_err());
    let status = status.ok_or_else(|| unavailable("no db node has stated its storage setting: try again"))?;
    let directory = status.directory?;
    // A copy of the bucket at another endpoint has the directory too, but not its current owner object.
    if storage.owner(&directory).await? != Some(status.owner) {
        return Err(storage.wrong_location(&directory));
    }
    Ok(UploadTarget { directory, max_pause: status.max_pause })
}

fn prefixes_of(record: &Record) -> Vec<String> {
    record.names.metadata().prefixes().map(String::from).collect()
}

pub(super) fn pointer(digest: Digest) -> String {
    format!("{POINTER_MAGIC}{digest}\n")
}

/// Returns the digest of the chunk that a work unit's result stands for, or `None` if it holds the rows itself.
#[doc(hidden)]
pub fn pointer_target(result: &[u8]) -> Option<Digest> {
    let digest = result.strip_prefix(POINTER_MAGIC.as_bytes())?;
    std::str::from_utf8(digest).ok()?.trim_end().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change it. A new format gets a file of its own.
    const VERSION_1: &str = include_str!("../../tests/fixtures/object-pointer-1.txt");

    #[test]
    fn version_1_is_written_and_read() {
        let digest = Digest::from_bytes([1; 32]);
        assert_eq!(pointer(digest), VERSION_1);
        assert_eq!(pointer_target(VERSION_1.as_bytes()), Some(digest));
        assert_eq!(pointer_target(VERSION_1.replace("object 1", "object 2").as_bytes()), None);
    }
}
