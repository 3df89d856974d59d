//! Durable storage of a replica among the records of the node's [`Store`].
//!
//! The ledger shares the store's write-ahead log, so it needs no files of its own and its writes are atomic. Its keys
//! start with a fixed prefix, which no digest has in practice. The stored log always starts right after the stored
//! snapshot: writing a snapshot deletes the entries that it covers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use dml_core::{Digest, ledger::FORMAT};
use dml_store::StoreError;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::{Mutex, watch};

use super::format::{Ballot, LedgerSnapshot, LogEntry, LogPosition, ReplicaIdentity};

/// The record version that ledger records claim, so that a program without a ledger refuses the data directory and
/// asks for a newer program.
const RECORD_VERSION: u8 = u8::MAX;

const KEY_PREFIX: &[u8; 23] = b"dml ledger record key: ";

/// The type of a record, which follows the prefix in its key. The index of a log entry comes last.
#[derive(Clone, Copy)]
enum Slot {
    Identity = 0,
    Vote = 1,
    Snapshot = 2,
    Applied = 3,
    Entry = 4,
}

impl Slot {
    fn key(self, index: u64) -> Digest {
        let mut key = [0; 32];
        key[..23].copy_from_slice(KEY_PREFIX);
        key[23] = self as u8;
        key[24..].copy_from_slice(&index.to_be_bytes());
        Digest::from_bytes(key)
    }

    fn write(self, index: u64, value: &impl Serialize) -> RecordWrite {
        let record = VersionedRecord { v: RECORD_VERSION, ledger_format: FORMAT, value };
        (self.key(index), Some(serde_json::to_vec(&record).expect("the ledger has string and integer keys")))
    }
}

#[derive(Serialize, Deserialize)]
struct VersionedRecord<T> {
    v: u8,
    ledger_format: u32,
    value: T,
}

/// A record's key, and its new value or `None` to delete it.
pub(crate) type RecordWrite = (Digest, Option<Vec<u8>>);

/// The node's access to its records.
#[async_trait]
pub(crate) trait RecordStore: Send + Sync + 'static {
    /// Applies a batch atomically and durably. Waits while the disk is full.
    async fn commit(&self, batch: Vec<RecordWrite>) -> Result<(), StoreError>;

    /// Returns all records.
    async fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError>;
}

/// Returns `true` for the key of a ledger record.
pub(crate) fn is_ledger_key(key: &Digest) -> bool {
    key.as_bytes().starts_with(KEY_PREFIX)
}

/// An error of the ledger's storage.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("it has format version {0}, and this program reads up to version {FORMAT}: use a newer program")]
    Version(u32),
    #[error(
        "it is corrupt ({0}): start with an empty data directory, and the node will fetch its data from the cluster"
    )]
    Corrupt(String),
    #[error("the replica has been replaced")]
    Replaced,
}

/// Everything that a node has stored about the ledger.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct StoredReplica {
    pub(super) identity: Option<ReplicaIdentity>,
    pub(super) vote: Option<Ballot>,
    pub(super) snapshot: Option<LedgerSnapshot>,
    /// A position that was once applied, which lets a restarted node serve stale reads without a leader.
    pub(super) applied: Option<LogPosition>,
    pub(super) entries: BTreeMap<u64, LogEntry>,
}

impl StoredReplica {
    /// Decodes the ledger's records among `records`.
    pub(crate) fn decode(records: &[(Digest, Vec<u8>)]) -> Result<Self, DiskError> {
        let mut stored = Self::default();
        for (key, bytes) in records.iter().filter(|(key, _)| is_ledger_key(key)) {
            if *key == Slot::Identity.key(0) {
                stored.identity = Some(decode(bytes)?);
            } else if *key == Slot::Vote.key(0) {
                stored.vote = Some(decode(bytes)?);
            } else if *key == Slot::Snapshot.key(0) {
                stored.snapshot = Some(decode(bytes)?);
            } else if *key == Slot::Applied.key(0) {
                stored.applied = Some(decode(bytes)?);
            } else {
                let entry: LogEntry = decode(bytes)?;
                stored.entries.insert(entry.position.index, entry);
            }
        }
        let is_whole = match (&stored.snapshot, &stored.identity) {
            (Some(snapshot), Some(_)) => {
                (snapshot.position.index + 1..).zip(stored.entries.keys()).all(|(a, b)| a == *b)
            }
            (Some(_), None) => false,
            (None, _) => stored.entries.is_empty(),
        };
        if is_whole { Ok(stored) } else { Err(DiskError::Corrupt("records are missing".into())) }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DiskError> {
    // Check the version first, because other versions may have a different structure.
    #[derive(Deserialize)]
    struct Version {
        ledger_format: u32,
    }
    let corrupt = |error: serde_json::Error| DiskError::Corrupt(error.to_string());
    match serde_json::from_slice::<Version>(bytes).map_err(corrupt)?.ledger_format {
        1..=FORMAT => Ok(serde_json::from_slice::<VersionedRecord<T>>(bytes).map_err(corrupt)?.value),
        other => Err(DiskError::Version(other)),
    }
}

/// A handle for writing one replica's records. It stops working when [`LedgerDisk::take_over`] creates the next, so
/// a task of a stopped replica cannot overwrite its successor.
#[derive(Clone)]
pub(super) struct LedgerDisk {
    store: Arc<dyn RecordStore>,
    /// Locked for the duration of each write.
    contents: Arc<Mutex<DiskContents>>,
    snapshot_index: Arc<watch::Sender<u64>>,
    generation: u64,
}

struct DiskContents {
    /// The generation of the handle that may write.
    generation: u64,
    /// The index of the stored snapshot.
    snapshot_index: u64,
    /// The indices of the stored log entries.
    entries: BTreeSet<u64>,
}

impl LedgerDisk {
    pub(super) fn new(store: Arc<dyn RecordStore>, stored: &StoredReplica) -> Self {
        let snapshot_index = stored.snapshot.as_ref().map_or(0, |snapshot| snapshot.position.index);
        let contents =
            DiskContents { generation: 0, snapshot_index, entries: stored.entries.keys().copied().collect() };
        let snapshot_index = Arc::new(watch::Sender::new(snapshot_index));
        Self { store, contents: Arc::new(Mutex::new(contents)), snapshot_index, generation: 0 }
    }

    /// Returns a new handle, and invalidates all others once their writes in progress have ended.
    pub(super) async fn take_over(&self) -> Self {
        let mut contents = self.contents.lock().await;
        contents.generation += 1;
        Self { generation: contents.generation, ..self.clone() }
    }

    pub(super) async fn load(&self) -> Result<StoredReplica, DiskError> {
        StoredReplica::decode(&self.store.records().await?)
    }

    /// Commits the writes that `change` returns. It runs in a task of its own, so that a canceled caller cannot
    /// release the lock while the store is still writing.
    async fn write(
        &self,
        change: impl FnOnce(&mut DiskContents) -> Vec<RecordWrite> + Send + 'static,
    ) -> Result<(), DiskError> {
        let disk = self.clone();
        let write = async move {
            let mut contents = disk.contents.lock().await;
            if contents.generation != disk.generation {
                return Err(DiskError::Replaced);
            }
            // If the commit fails, the store has failed for good and the node stops.
            let batch = change(&mut contents);
            if !batch.is_empty() {
                disk.store.commit(batch).await?;
            }
            disk.snapshot_index
                .send_if_modified(|index| std::mem::replace(index, contents.snapshot_index) != *index);
            Ok(())
        };
        tokio::spawn(write).await.unwrap_or(Err(DiskError::Replaced))
    }

    async fn put(&self, slot: Slot, value: &(impl Serialize + Sync)) -> Result<(), DiskError> {
        let write = slot.write(0, value);
        self.write(|_| vec![write]).await
    }

    pub(super) async fn save_identity(&self, identity: &ReplicaIdentity) -> Result<(), DiskError> {
        self.put(Slot::Identity, identity).await
    }

    pub(super) async fn save_vote(&self, vote: Ballot) -> Result<(), DiskError> {
        self.put(Slot::Vote, &vote).await
    }

    pub(super) async fn save_applied(&self, applied: LogPosition) -> Result<(), DiskError> {
        self.put(Slot::Applied, &applied).await
    }

    pub(super) async fn append(&self, entries: &[LogEntry]) -> Result<(), DiskError> {
        let indices: Vec<u64> = entries.iter().map(|entry| entry.position.index).collect();
        let batch = entries.iter().map(|entry| Slot::Entry.write(entry.position.index, entry)).collect();
        self.write(|contents| {
            contents.entries.extend(indices);
            batch
        })
        .await
    }

    /// Deletes the entries from `index` on.
    pub(super) async fn truncate(&self, index: u64) -> Result<(), DiskError> {
        self.write(move |contents| deletions(contents.entries.split_off(&index))).await
    }

    /// Stores a snapshot in place of the entries that it covers, unless a later one is stored.
    pub(super) async fn save_snapshot(&self, snapshot: LedgerSnapshot) -> Result<LedgerSnapshot, DiskError> {
        let (record, snapshot) = encode_snapshot(snapshot).await?;
        let index = snapshot.position.index;
        self.write(move |contents| {
            if index <= contents.snapshot_index {
                return Vec::new();
            }
            contents.snapshot_index = index;
            let later = contents.entries.split_off(&(index + 1));
            let mut batch = deletions(std::mem::replace(&mut contents.entries, later));
            batch.push(record);
            batch
        })
        .await?;
        Ok(snapshot)
    }

    /// Returns the index of the stored snapshot.
    pub(super) fn snapshot_index(&self) -> u64 {
        *self.snapshot_index.borrow()
    }

    /// Waits until a stored snapshot covers the entry at `index`.
    pub(super) async fn wait_for_snapshot(&self, index: u64) {
        let mut stored = self.snapshot_index.subscribe();
        stored.wait_for(|stored| *stored >= index).await.expect("this handle owns the sender");
    }

    /// Replaces everything with a replica that starts at `snapshot`.
    pub(super) async fn reset(
        &self,
        identity: ReplicaIdentity,
        snapshot: LedgerSnapshot,
    ) -> Result<StoredReplica, DiskError> {
        let (record, snapshot) = encode_snapshot(snapshot).await?;
        let index = snapshot.position.index;
        let cleared = [Slot::Vote, Slot::Applied].map(|slot| (slot.key(0), None));
        let written = [record, Slot::Identity.write(0, &identity)];
        self.write(move |contents| {
            contents.snapshot_index = index;
            let mut batch = deletions(std::mem::take(&mut contents.entries));
            batch.extend(cleared.into_iter().chain(written));
            batch
        })
        .await?;
        Ok(StoredReplica { identity: Some(identity), snapshot: Some(snapshot), ..StoredReplica::default() })
    }
}

fn deletions(entries: BTreeSet<u64>) -> Vec<RecordWrite> {
    entries.into_iter().map(|index| (Slot::Entry.key(index), None)).collect()
}

/// Encodes a snapshot on a blocking thread, because it can take a second.
async fn encode_snapshot(snapshot: LedgerSnapshot) -> Result<(RecordWrite, LedgerSnapshot), DiskError> {
    let encode = move || (Slot::Snapshot.write(0, &snapshot), snapshot);
    tokio::task::spawn_blocking(encode).await.map_err(|_| DiskError::Replaced)
}
