//! openraft's log and state machine, kept in memory and written through to the [`LedgerDisk`].

use std::{
    collections::BTreeMap,
    fmt::Debug,
    ops::RangeBounds,
    sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard},
};

use dml_core::ledger::Outcome;
use openraft::{
    AnyError, Entry, LogId, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageIOError, StoredMembership, Vote,
    storage::{LogFlushed, RaftLogStorage, RaftStateMachine},
};

use super::{
    disk::{DiskError, LedgerDisk},
    format::{Ballot, LedgerSnapshot, LogEntry, LogPosition, RaftTypes, ReplicaHost, ReplicaId},
};

type StorageResult<T> = Result<T, openraft::StorageError<ReplicaId>>;

/// The size above which no further entry is added to a replication message. A follower must receive and persist
/// a message within one heartbeat interval.
const MAX_MESSAGE_BYTES: u64 = 256 << 10;

fn storage_error(error: DiskError) -> openraft::StorageError<ReplicaId> {
    StorageIOError::write(AnyError::new(&error)).into()
}

/// A replica's log and vote. Clones share them.
#[derive(Clone)]
pub(super) struct Log {
    disk: LedgerDisk,
    state: Arc<Mutex<LogContents>>,
}

pub(super) struct LogContents {
    pub(super) vote: Ballot,
    /// The position that precedes the first entry.
    pub(super) purged: LogPosition,
    /// The last position that was known to be committed at startup.
    pub(super) committed: LogPosition,
    pub(super) entries: BTreeMap<u64, LogEntry>,
}

impl Log {
    pub(super) fn new(disk: LedgerDisk, contents: LogContents) -> Self {
        Self { disk, state: Arc::new(Mutex::new(contents)) }
    }

    fn lock(&self) -> MutexGuard<'_, LogContents> {
        self.state.lock().expect("lock poisoned")
    }

    pub(super) fn last_position(&self) -> LogPosition {
        let log = self.lock();
        log.entries.last_key_value().map_or(log.purged, |(_, entry)| entry.position)
    }

    /// Returns the estimated size of the entries in a range of indices.
    pub(super) fn bytes(&self, range: impl RangeBounds<u64>) -> u64 {
        self.lock().entries.range(range).map(|(_, entry)| entry.bytes()).sum()
    }
}

impl RaftLogReader<RaftTypes> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> StorageResult<Vec<Entry<RaftTypes>>> {
        Ok(self.lock().entries.range(range).map(|(_, entry)| entry.clone().into()).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> StorageResult<Vec<Entry<RaftTypes>>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, entry) in self.lock().entries.range(start..end) {
            entries.push(entry.clone().into());
            bytes += entry.bytes();
            if bytes > MAX_MESSAGE_BYTES {
                break;
            }
        }
        Ok(entries)
    }
}

impl RaftLogStorage<RaftTypes> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> StorageResult<LogState<RaftTypes>> {
        let purged = self.lock().purged;
        Ok(LogState {
            last_purged_log_id: Some(purged.into()),
            last_log_id: Some(self.last_position().into()),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<ReplicaId>) -> StorageResult<()> {
        let vote = Ballot::from(*vote);
        self.disk.save_vote(vote).await.map_err(storage_error)?;
        self.lock().vote = vote;
        Ok(())
    }

    async fn read_vote(&mut self) -> StorageResult<Option<Vote<ReplicaId>>> {
        Ok(Some(self.lock().vote.into()))
    }

    async fn read_committed(&mut self) -> StorageResult<Option<LogId<ReplicaId>>> {
        Ok(Some(self.lock().committed.into()))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<RaftTypes>) -> StorageResult<()>
    where
        I: IntoIterator<Item = Entry<RaftTypes>> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<LogEntry> = entries.into_iter().map(Into::into).collect();
        self.disk.append(&entries).await.map_err(storage_error)?;
        self.lock().entries.extend(entries.into_iter().map(|entry| (entry.position.index, entry)));
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<ReplicaId>) -> StorageResult<()> {
        self.disk.truncate(from.index).await.map_err(storage_error)?;
        self.lock().entries.split_off(&from.index);
        Ok(())
    }

    /// Drops entries from memory. On disk, they are deleted with the snapshot that covers them.
    async fn purge(&mut self, through: LogId<ReplicaId>) -> StorageResult<()> {
        // openraft purges beyond the end of the log while it is still installing a leader's snapshot. Appending after
        // that point before the snapshot is durable would leave a gap in the stored log.
        if through.index > self.last_position().index {
            self.disk.wait_for_snapshot(through.index).await;
        }
        let mut log = self.lock();
        log.entries = log.entries.split_off(&(through.index + 1));
        log.purged = through.into();
        Ok(())
    }
}

/// A replica's applied state. Clones share it.
#[derive(Clone)]
pub(super) struct StateMachine {
    disk: LedgerDisk,
    state: Arc<RwLock<LedgerSnapshot>>,
}

impl StateMachine {
    pub(super) fn new(disk: LedgerDisk, snapshot: LedgerSnapshot) -> Self {
        Self { disk, state: Arc::new(RwLock::new(snapshot)) }
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, LedgerSnapshot> {
        self.state.read().expect("lock poisoned")
    }
}

impl RaftSnapshotBuilder<RaftTypes> for StateMachine {
    async fn build_snapshot(&mut self) -> StorageResult<Snapshot<RaftTypes>> {
        let snapshot = self.read().clone();
        Ok(self.disk.save_snapshot(snapshot).await.map_err(storage_error)?.into())
    }
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> StorageResult<(Option<LogId<ReplicaId>>, StoredMembership<ReplicaId, ReplicaHost>)> {
        let state = self.read();
        Ok((Some(state.position.into()), state.stored_membership()))
    }

    async fn apply<I>(&mut self, entries: I) -> StorageResult<Vec<Vec<Outcome>>>
    where
        I: IntoIterator<Item = Entry<RaftTypes>> + Send,
        I::IntoIter: Send,
    {
        let mut state = self.state.write().expect("lock poisoned");
        Ok(entries.into_iter().map(|entry| state.apply(&entry.into())).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    /// Returns a value for a chunked transfer to overwrite. DML sends snapshots whole, so it never calls this.
    async fn begin_receiving_snapshot(&mut self) -> StorageResult<Box<LedgerSnapshot>> {
        Ok(Box::new(self.read().clone()))
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<ReplicaId, ReplicaHost>,
        snapshot: Box<LedgerSnapshot>,
    ) -> StorageResult<()> {
        let snapshot = self.disk.save_snapshot(*snapshot).await.map_err(storage_error)?;
        *self.state.write().expect("lock poisoned") = snapshot;
        Ok(())
    }

    /// Returns the applied state, which is at least as recent as the stored snapshot and needs no second copy in
    /// memory.
    async fn get_current_snapshot(&mut self) -> StorageResult<Option<Snapshot<RaftTypes>>> {
        Ok(Some(self.read().clone().into()))
    }
}
