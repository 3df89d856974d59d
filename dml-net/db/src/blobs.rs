//! Blob storage and transfer. Blobs that are missing locally are fetched from a node that has them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use axum::body::Bytes;
use dml_core::{
    Digest, NodeId,
    node::{Envelope, Message, Request},
};
use dml_net_transport::rpc::{RpcRequest, call};
use dml_store::{DiskSpace, Store, StoreError};
use futures_util::future::try_join_all;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    attachments::MAX_ATTACHMENT_BYTES, disk_health::DiskHealth, messaging::MessageSender, metrics::DbMetrics,
    recent_blobs::RecentBlobs, unwrap_join,
};

/// Maximum number of concurrent fetches of large blobs. The source holds each in memory, for every node that fetches.
const MAX_LARGE_FETCHES: usize = 4;

/// Maximum number of concurrent fetches of small blobs.
const MAX_SMALL_FETCHES: usize = 8;

/// Total size up to which blobs use a separate permit pool, so that a small write does not wait behind large
/// datasets.
const SMALL_FETCH_BYTES: u64 = 1 << 20;

/// Maximum number of messages that wait for their blobs. Senders keep resending them while the disk is
/// unwritable.
const MAX_WAITING_MESSAGES: usize = 256;

/// The separate limit for forwarded reports, which are small. A busy slot has at most one in progress.
const MAX_WAITING_REPORTS: usize = 4096;

/// Maximum number of concurrent writes of small blobs. Uploads and replicas share one queue, so that an overloaded
/// node slows its workers down, and keeps threads free for its records.
const MAX_SMALL_WRITES: usize = 32;

/// Maximum number of attachments in one write.
const ATTACHMENTS_PER_WRITE: u32 = 8;

/// The time that a write of several attachments should not exceed. Their syncs are consecutive, whereas those of
/// separate writes overlap.
const MAX_GROUP_TIME: Duration = Duration::from_millis(200);

/// Idle timeout for fetching a blob from another node.
const FETCH_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Access to local blobs and to those on other nodes.
#[derive(Clone)]
pub(super) struct BlobService {
    store: Arc<dyn Store>,
    message_sender: Option<MessageSender>,
    permits: Arc<Semaphore>,
    small_permits: Arc<Semaphore>,
    write_permits: Arc<Semaphore>,
    /// The time per blob of the latest small write.
    time_per_blob: Arc<Mutex<Duration>>,
    waiting_messages: Arc<Mutex<BTreeSet<MessageKey>>>,
    waiting_reports: Arc<Mutex<BTreeSet<MessageKey>>>,
    /// A lock for each blob that is being fetched.
    fetch_locks: Arc<Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>>,
    recent: Arc<Mutex<RecentBlobs>>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
    cached_stats: Arc<tokio::sync::Mutex<Option<BlobStats>>>,
}

/// The identity of a waiting message: its sender, the sender's incarnation, and the batch or request number.
/// Request numbers are far above batch numbers, so they do not collide.
type MessageKey = (NodeId, u32, u64);

/// A permit for a message to wait for its blobs.
pub(super) struct BlobWaitPermit {
    message_key: MessageKey,
    waiting_messages: Arc<Mutex<BTreeSet<MessageKey>>>,
}

impl Drop for BlobWaitPermit {
    fn drop(&mut self) {
        self.waiting_messages.lock().expect("lock poisoned").remove(&self.message_key);
    }
}

/// The time of a measurement, the number of blobs and their total size.
type BlobStats = (Instant, u64, u64);

/// TTL of the cached blob statistics, which take a scan of every file to compute.
const STATS_TTL: Duration = Duration::from_secs(60);

impl BlobService {
    pub(super) fn new(
        store: Arc<dyn Store>,
        message_sender: Option<MessageSender>,
        metrics: Arc<DbMetrics>,
        disk_health: DiskHealth,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_LARGE_FETCHES));
        let small_permits = Arc::new(Semaphore::new(MAX_SMALL_FETCHES));
        let waiting_messages = Arc::default();
        let fetch_locks = Arc::default();
        let recent = Arc::default();
        let cached_stats = Arc::default();
        Self {
            store,
            message_sender,
            permits,
            small_permits,
            write_permits: Arc::new(Semaphore::new(MAX_SMALL_WRITES)),
            time_per_blob: Arc::default(),
            waiting_messages,
            waiting_reports: Arc::default(),
            fetch_locks,
            recent,
            metrics,
            disk_health,
            cached_stats,
        }
    }

    pub(super) fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    /// Reads a local blob.
    pub(super) async fn get(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.blocking(move |store| store.blob(digest)).await;
        if matches!(found, Ok(None) | Err(StoreError::Corrupt { .. } | StoreError::Io { .. })) {
            self.recent().forget(digest);
        }
        found
    }

    /// Stores a blob. It is durable when this returns.
    pub(super) async fn put(&self, digest: Digest, bytes: Bytes) -> Result<(), StoreError> {
        self.put_group(vec![(digest, bytes)], None).await
    }

    /// Stores the attachments of a peer's message, except for those that are stored or being stored.
    pub(super) async fn put_attachments(&self, attached: Vec<Bytes>, from: NodeId) -> Result<(), StoreError> {
        let mut blobs = Vec::new();
        let mut guards = Vec::new();
        for bytes in attached {
            let digest = Digest::of(&bytes);
            // Several peers may attach the same blob. `ensure` waits for whichever holds the lock.
            if let Ok(guard) = self.fetch_lock(digest).try_lock_owned() {
                blobs.push((digest, bytes));
                guards.push(guard);
            }
        }
        let writes = blobs.chunks(self.group_size()).map(|group| self.put_group(group.to_vec(), Some(from)));
        try_join_all(writes).await.map(drop)
    }

    /// Returns the number of attachments per write that suits the disk's current speed.
    fn group_size(&self) -> usize {
        let time_per_blob = *self.time_per_blob.lock().expect("lock poisoned");
        (1..=ATTACHMENTS_PER_WRITE).rfind(|size| time_per_blob * *size <= MAX_GROUP_TIME).unwrap_or(1)
            as usize
    }

    /// Stores one or more blobs in one operation. `from` is the peer that sent them.
    async fn put_group(&self, blobs: Vec<(Digest, Bytes)>, from: Option<NodeId>) -> Result<(), StoreError> {
        let is_small = blobs.iter().all(|(_, bytes)| bytes.len() <= MAX_ATTACHMENT_BYTES);
        let _permit = if is_small { self.write_permits.acquire().await.ok() } else { None };
        let operation = self.recent().begin_operation();
        let start = Instant::now();
        let count = blobs.len() as u32;
        let write = move |store: &dyn Store| {
            let write_start = Instant::now();
            let mut wanted = Vec::new();
            for (digest, bytes) in &blobs {
                // Writing over a replica would hide any damage to it, which a read or a scrub reports.
                if from.is_none() || !store.touch_blob(*digest)? {
                    wanted.push((*digest, &bytes[..]));
                }
            }
            store.put_blobs(&wanted)?;
            let time_per_blob = write_start.elapsed().checked_div(wanted.len() as u32);
            Ok((blobs, time_per_blob))
        };
        let (blobs, time_per_blob) =
            self.disk_health.monitor_series(count, self.blocking_unmonitored(write)).await?;
        if is_small && let Some(time) = time_per_blob {
            *self.time_per_blob.lock().expect("lock poisoned") = time;
        }
        for (digest, bytes) in blobs {
            self.metrics.blobs.observe(start.elapsed());
            self.recent().remember(digest, operation);
            if let Some(message_sender) = &self.message_sender {
                message_sender.attachments.insert(digest, &bytes, from);
            }
        }
        Ok(())
    }

    /// Returns the disk's free and total space.
    pub(super) async fn disk_space(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.blocking(|store| store.room()).await
    }

    /// Returns the number of local blobs and their total size in bytes.
    pub(super) async fn size(&self) -> Result<(u64, u64), StoreError> {
        let mut cached_stats = self.cached_stats.lock().await;
        if let Some((at, count, bytes)) = *cached_stats
            && at.elapsed() < STATS_TTL
        {
            return Ok((count, bytes));
        }
        let blobs = self.blocking_unmonitored(|store| store.blobs()).await?;
        let count = blobs.len() as u64;
        let bytes = blobs.iter().map(|blob| blob.bytes).sum();
        *cached_stats = Some((Instant::now(), count, bytes));
        Ok((count, bytes))
    }

    /// Removes the blobs that have not been stored or touched within `age` and that `unreferenced` selects.
    /// That function returns `None` if the node has stopped.
    pub(super) async fn collect_garbage<F: Future<Output = Option<Vec<Digest>>>>(
        &self,
        age: Duration,
        unreferenced: impl FnOnce(Vec<Digest>) -> F,
    ) -> Result<(), StoreError> {
        let blobs = self.blocking_unmonitored(|store| store.blobs()).await?;
        let Some(unreferenced) = unreferenced(blobs.iter().map(|blob| blob.digest).collect()).await else {
            return Ok(());
        };
        let remove = move |store: &dyn Store| {
            for blob in unreferenced {
                match store.remove_blob(blob, age) {
                    Err(error @ StoreError::Fatal { .. }) => return Err(error),
                    // Continue with the remaining blobs.
                    Err(error) => tracing::warn!(%blob, %error, "failed to remove a blob"),
                    Ok(_) => {}
                }
            }
            Ok(())
        };
        self.blocking_unmonitored(remove).await
    }

    /// Resets the age of blobs, and returns those that are missing.
    async fn touch(&self, blobs: Vec<Digest>) -> Result<Vec<Digest>, StoreError> {
        let operation = self.recent().begin_operation();
        let touch = move |store: &dyn Store| {
            blobs.into_iter().map(|blob| Ok((blob, store.touch_blob(blob)?))).collect::<Result<Vec<_>, _>>()
        };
        let mut present = Vec::new();
        let mut missing = Vec::new();
        for (blob, exists) in self.blocking(touch).await? {
            if exists { &mut present } else { &mut missing }.push(blob);
        }
        let mut recent = self.recent();
        present.into_iter().for_each(|blob| recent.remember(blob, operation));
        Ok(missing)
    }

    fn recent(&self) -> MutexGuard<'_, RecentBlobs> {
        self.recent.lock().expect("lock poisoned")
    }

    /// Runs a store operation on a blocking thread. If it takes too long, the disk is considered hung.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.disk_health.monitor(self.blocking_unmonitored(work)).await
    }

    /// Like [`Self::blocking`] but without hang detection, for operations that scan many blobs.
    fn blocking_unmonitored<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> impl Future<Output = Result<T, StoreError>> + Send + 'static {
        let store = self.store.clone();
        async move { unwrap_join(tokio::task::spawn_blocking(move || work(&*store)).await).await }
    }

    /// Returns a permit for a message to wait for its blobs, or `None` if a duplicate is already waiting or
    /// too many messages are.
    pub(super) fn try_wait_permit(&self, envelope: &Envelope) -> Option<BlobWaitPermit> {
        let number = if let Message::Copy { batch, .. } = &envelope.message {
            *batch
        } else if let Message::Ask { ticket, .. } = &envelope.message {
            *ticket
        } else {
            return None;
        };
        let message_key = (envelope.from, envelope.generation, number);
        let is_report = matches!(&envelope.message, Message::Ask { request, .. } if matches!(**request, Request::Report(_)));
        let (waiting, limit) = if is_report {
            (&self.waiting_reports, MAX_WAITING_REPORTS)
        } else {
            (&self.waiting_messages, MAX_WAITING_MESSAGES)
        };
        let mut keys = waiting.lock().expect("lock poisoned");
        let is_new = keys.len() < limit && keys.insert(message_key);
        is_new.then(|| BlobWaitPermit { message_key, waiting_messages: waiting.clone() })
    }

    /// Ensures that `blobs`, of about `bytes` in total, are stored locally. Returns the first one that is
    /// unavailable. Missing blobs are fetched from `from` first, then from any other node.
    pub(super) async fn ensure(
        &self,
        blobs: Vec<Digest>,
        bytes: u64,
        from: Option<NodeId>,
    ) -> Result<Option<Digest>, StoreError> {
        let permits = if bytes <= SMALL_FETCH_BYTES { &self.small_permits } else { &self.permits };
        // While some blobs are fetched, others may age and be collected. Repeat until one pass finds none
        // missing.
        loop {
            let unconfirmed = self.recent().unconfirmed(blobs.clone());
            let missing = if unconfirmed.is_empty() { unconfirmed } else { self.touch(unconfirmed).await? };
            if missing.is_empty() {
                return Ok(None);
            }
            if let Some(unavailable) = self.fetch_all(missing, permits, from).await? {
                return Ok(Some(unavailable));
            }
        }
    }

    /// Fetches and stores blobs. Returns the first one that is unavailable.
    async fn fetch_all(
        &self,
        missing: Vec<Digest>,
        permits: &Arc<Semaphore>,
        from: Option<NodeId>,
    ) -> Result<Option<Digest>, StoreError> {
        let mut fetches = tokio::task::JoinSet::new();
        for digest in missing {
            let this = self.clone();
            let permits = permits.clone();
            fetches.spawn(async move {
                // A resent message waits for the fetch that the first one started.
                let fetch_lock = this.fetch_lock(digest);
                let _guard = fetch_lock.lock().await;
                let _permit = permits.acquire().await;
                if this.touch(vec![digest]).await?.is_empty() {
                    return Ok(None);
                }
                let Some(bytes) = this.fetch(digest, from).await else { return Ok(Some(digest)) };
                this.put_group(vec![(digest, bytes)], from).await?;
                Ok(None)
            });
        }
        let mut unavailable = None;
        while let Some(result) = fetches.join_next().await {
            unavailable = unavailable.or(unwrap_join(result).await?);
        }
        Ok(unavailable)
    }

    /// Returns the lock that is held while this blob is fetched.
    fn fetch_lock(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut fetch_locks = self.fetch_locks.lock().expect("lock poisoned");
        // Unused locks are dropped only when the table would grow, so that a call takes amortized constant time.
        if fetch_locks.len() == fetch_locks.capacity() {
            fetch_locks.retain(|_, lock| lock.strong_count() > 0);
            let in_use = fetch_locks.len();
            fetch_locks.reserve(in_use);
        }
        let lock = fetch_locks.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
        fetch_locks.insert(digest, Arc::downgrade(&lock));
        lock
    }

    /// Fetches a blob from another node and verifies its digest.
    pub(super) async fn fetch(&self, digest: Digest, from: Option<NodeId>) -> Option<Bytes> {
        let message_sender = self.message_sender.as_ref()?;
        let others = message_sender.active().into_iter().filter(|id| Some(*id) != from);
        for id in from.into_iter().chain(others) {
            let Some(peer) = message_sender.peer(id) else { continue };
            let path = format!("/v1/blobs/{digest}?here=true");
            let rpc = RpcRequest { path, ..RpcRequest::blob(digest) };
            match call(&peer, &rpc, FETCH_IDLE_TIMEOUT).await {
                Ok((status, bytes)) if status.is_success() => return Some(bytes),
                Ok((status, _)) => {
                    tracing::debug!(%digest, node = %id, %status, "peer did not return the blob")
                }
                Err(error) => {
                    tracing::debug!(%digest, node = %id, silence = %error, "failed to fetch a blob")
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{
        lease::{Lease, Slot, WorkUnit},
        node::WorkOutcome,
    };
    use dml_store::MemoryStore;

    use super::*;

    fn service() -> (Arc<MemoryStore>, BlobService) {
        let store = Arc::new(MemoryStore::default());
        (store.clone(), BlobService::new(store, None, Arc::default(), DiskHealth::default()))
    }

    #[tokio::test]
    async fn old_unreferenced_blobs_are_collected() {
        let (store, blobs) = service();
        let [old, named] = [b"old", b"new"].map(|text| (Digest::of(text), Bytes::from_static(text)));
        for (digest, bytes) in [&old, &named] {
            blobs.put(*digest, bytes.clone()).await.unwrap();
        }
        let stored = || {
            let mut stored: Vec<Digest> = store.blobs().unwrap().iter().map(|blob| blob.digest).collect();
            stored.sort();
            stored
        };
        let all = stored();
        let unreferenced = |blobs: Vec<Digest>| async move {
            Some(blobs.into_iter().filter(|blob| *blob != named.0).collect::<Vec<_>>())
        };
        blobs.collect_garbage(Duration::from_secs(60), unreferenced).await.unwrap();
        assert_eq!(stored(), all, "the blobs are too recent");
        blobs.collect_garbage(Duration::ZERO, |_| async { None }).await.unwrap();
        assert_eq!(stored(), all, "the references are unknown");
        blobs.collect_garbage(Duration::ZERO, unreferenced).await.unwrap();
        assert_eq!(stored(), [named.0]);
    }

    #[tokio::test]
    async fn a_recent_blob_is_assumed_present_until_it_is_found_missing() {
        let (store, blobs) = service();
        let bytes = Bytes::from_static(b"blob");
        let other = Digest::of(b"other");
        let digest = Digest::of(&bytes);
        assert_eq!(blobs.ensure(vec![digest], 0, None).await.unwrap(), Some(digest));
        blobs.put(digest, bytes).await.unwrap();
        assert!(blobs.recent().unconfirmed(vec![digest]).is_empty());
        assert_eq!(blobs.ensure(vec![digest, other], 0, None).await.unwrap(), Some(other));
        store.remove_blob(digest, Duration::ZERO).unwrap();
        assert_eq!(blobs.ensure(vec![digest], 0, None).await.unwrap(), None);
        assert_eq!(blobs.get(digest).await.unwrap(), None);
        assert_eq!(blobs.ensure(vec![digest], 0, None).await.unwrap(), Some(digest));
    }

    #[tokio::test]
    async fn attachments_need_no_fetch() {
        let (store, blobs) = service();
        let attached: Vec<Bytes> = (0..20).map(|n| vec![n].into()).collect();
        let digests = attached.iter().map(|bytes| Digest::of(bytes)).collect();
        blobs.put_attachments(attached, NodeId::new(1)).await.unwrap();
        assert_eq!(blobs.ensure(digests, 0, None).await.unwrap(), None);
        assert_eq!(store.blobs().unwrap().len(), 20);
    }

    #[tokio::test]
    async fn a_repeated_attachment_does_not_hide_damage() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(dml_store::DiskStore::open(directory.path()).unwrap());
        let blobs = BlobService::new(store, None, Arc::default(), DiskHealth::default());
        let digest = Digest::of(b"blob");
        let attach = |peer| blobs.put_attachments(vec![Bytes::from_static(b"blob")], NodeId::new(peer));
        attach(1).await.unwrap();
        let name = digest.to_string();
        std::fs::write(directory.path().join("blobs").join(&name[..2]).join(&name), b"blub").unwrap();
        attach(2).await.unwrap();
        assert!(matches!(blobs.get(digest).await, Err(StoreError::Corrupt { .. })));
    }

    #[tokio::test]
    async fn an_attachment_that_is_being_stored_is_skipped_and_locks_do_not_accumulate() {
        let (store, blobs) = service();
        let _guard = blobs.fetch_lock(Digest::of(&[255])).lock_owned().await;
        for n in 0..=255 {
            blobs.put_attachments(vec![vec![n].into()], NodeId::new(1)).await.unwrap();
        }
        assert_eq!(store.blobs().unwrap().len(), 255);
        assert!(blobs.fetch_locks.lock().unwrap().len() < 16);
    }

    #[tokio::test(start_paused = true)]
    async fn groups_shrink_on_a_slow_disk_until_it_recovers() {
        let (_, blobs) = service();
        for (milliseconds, size) in [(1, 8), (60, 3), (3000, 1)] {
            *blobs.time_per_blob.lock().unwrap() = Duration::from_millis(milliseconds);
            assert_eq!(blobs.group_size(), size);
        }
        blobs.put_attachments(vec![Bytes::from_static(b"blob")], NodeId::new(1)).await.unwrap();
        assert_eq!(blobs.group_size(), 8);
    }

    #[test]
    fn waiting_reports_do_not_displace_replication() {
        let (_, blobs) = service();
        let permit = |message| {
            let id = NodeId::new(1);
            blobs.try_wait_permit(&Envelope {
                v: 1,
                from: id,
                generation: 1,
                to: id,
                life: 1,
                floor: 0,
                settled: 0,
                trace: None,
                is_congested: false,
                message,
            })
        };
        let slot = Slot { job: Digest::MIN, round: 0, piece: WorkUnit::Unit(0) };
        let lease = Lease { slot, root: slot.job, epoch: 1 };
        let request = Box::new(Request::report(lease, WorkOutcome::Partial(Digest::MIN)));
        let reports = (1..5000).map(|ticket| Message::Ask {
            ticket,
            request: request.clone(),
            authority: dml_core::node::Authority::Cluster,
            time_ms: 0,
        });
        let waiting: Vec<_> = reports.filter_map(permit).collect();
        assert!(permit(Message::Copy { batch: 0, families: Vec::new() }).is_some());
        assert_eq!(waiting.len(), MAX_WAITING_REPORTS);
    }

    #[tokio::test]
    async fn a_touched_blob_is_recent() {
        let (store, blobs) = service();
        let digest = Digest::of(b"blob");
        store.put_blob(digest, b"blob").unwrap();
        assert_eq!(blobs.ensure(vec![digest], 0, None).await.unwrap(), None);
        assert!(blobs.recent().unconfirmed(vec![digest]).is_empty());
    }
}
