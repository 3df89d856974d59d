//! Durable records and settings: group commit to the [log](crate::wal), and checkpoints into the
//! [table](crate::record_table).
//!
//! Concurrent writers share one log frame. One of them becomes the leader and appends the changes of all that are
//! queued, which amortizes the sync. When a log segment is full, a background thread checkpoints it, writing only the
//! latest value of each key, while appends continue in the other segment.

use std::{
    mem::take,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
};

use dml_core::Digest;

use crate::{
    Disk, StoreError, WriteBatch,
    change_set::{ChangeKey, ChangeSet},
    record_table::RecordTable,
    sync_health::SyncHealth,
    wal::WriteAheadLog,
};

/// The record and setting half of a [`DiskStore`](crate::DiskStore).
pub(crate) struct RecordStore {
    table: Arc<RecordTable>,
    memtables: Arc<Mutex<Memtables>>,
    queue: Mutex<CommitQueue>,
    /// Notified when a leader finishes its group commit.
    commit_done: Condvar,
    /// Locked by the leader.
    writer: Mutex<LogWriter>,
}

/// Changes that are durable in the log but not yet checkpointed. Reads overlay them on the table.
#[derive(Default)]
struct Memtables {
    /// The previous epoch's changes while they are being checkpointed, and the replay epoch to store with them.
    frozen: Option<(Arc<ChangeSet>, u64)>,
    /// The current epoch's changes.
    active: ChangeSet,
}

#[derive(Default)]
struct CommitQueue {
    waiting: Vec<Arc<QueuedWrite>>,
    /// True while a group commit is in progress.
    has_leader: bool,
}

/// One caller's changes, and the outcome of the group commit that included them.
struct QueuedWrite {
    changes: Mutex<ChangeSet>,
    outcome: Mutex<Option<Result<(), StoreError>>>,
}

struct LogWriter {
    log: WriteAheadLog,
    /// The thread that checkpoints the inactive segment.
    checkpointer: Option<JoinHandle<()>>,
}

impl RecordStore {
    /// Opens or creates the table and the log, and replays the log into the table.
    pub(crate) fn open(disk: Arc<dyn Disk>, health: Arc<SyncHealth>) -> Result<Self, StoreError> {
        let table = RecordTable::open(disk.clone(), health.clone())?;
        let log = match table.replay_epoch()? {
            None => {
                // The directory is new. Create the log before the table refers to
                // it. A crash in between leaves an empty log, which the next startup replaces.
                let log = WriteAheadLog::create(disk, health, 0)?;
                table.checkpoint(&ChangeSet::new(), log.epoch())?;
                log
            }
            Some(epoch) => {
                let (mut log, recovered) = WriteAheadLog::open(disk, health, epoch)?;
                if !recovered.is_empty() {
                    // Merge the frames in order, so that the last change to each key wins, and commit them together
                    // with a fresh epoch. Replay does not modify the log, so after a crash here it simply runs again.
                    // The checkpoint also makes durable a frame that a killed process wrote but never synced.
                    log.rotate();
                    let changes = recovered.into_iter().flatten().collect();
                    table.checkpoint(&changes, log.epoch())?;
                }
                log
            }
        };
        Ok(Self {
            table: Arc::new(table),
            memtables: Arc::default(),
            queue: Mutex::default(),
            commit_done: Condvar::new(),
            writer: Mutex::new(LogWriter { log, checkpointer: None }),
        })
    }

    /// Visits the checkpointed records in row order, and then those in the log.
    pub(crate) fn scan(&self, visit: &mut dyn FnMut(Digest, &[u8])) -> Result<(), StoreError> {
        // Hold the lock while reading the table. Otherwise a checkpoint could commit and drop the frozen memtable
        // between the two reads, and its changes would appear in neither.
        let memtables = lock(&self.memtables);
        let mut logged: ChangeSet =
            memtables.frozen.as_ref().map(|(changes, _)| ChangeSet::clone(changes)).unwrap_or_default();
        logged.extend(memtables.active.clone());
        self.table.visit_records(&mut |id, value| {
            if !logged.contains_key(&ChangeKey::Record(id)) {
                visit(id, value);
            }
        })?;
        for change in logged {
            if let (ChangeKey::Record(id), Some(value)) = change {
                visit(id, &value);
            }
        }
        Ok(())
    }

    pub(crate) fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let memtables = lock(&self.memtables);
        let key = ChangeKey::Setting(name.into());
        let frozen = || memtables.frozen.as_ref().and_then(|(changes, _)| changes.get(&key));
        match memtables.active.get(&key).or_else(frozen) {
            Some(value) => Ok(value.clone()),
            None => self.table.setting(name),
        }
    }

    pub(crate) fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.group_commit(batch.iter().map(|(id, value)| (ChangeKey::Record(*id), value.clone())).collect())
    }

    pub(crate) fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        self.group_commit([(ChangeKey::Setting(name.into()), Some(value.to_vec()))].into())
    }

    /// Queues `changes` and blocks until a leader, possibly this thread, has committed them.
    fn group_commit(&self, changes: ChangeSet) -> Result<(), StoreError> {
        let own = Arc::new(QueuedWrite { changes: Mutex::new(changes), outcome: Mutex::new(None) });
        let mut queue = lock(&self.queue);
        queue.waiting.push(own.clone());
        while queue.has_leader {
            queue = self.commit_done.wait(queue).unwrap_or_else(PoisonError::into_inner);
            if let Some(outcome) = lock(&own.outcome).take() {
                return outcome;
            }
        }
        queue.has_leader = true;
        let group = take(&mut queue.waiting);
        // Unlock during the I/O, so that the next group can form.
        drop(queue);
        // The group is merged in arrival order and written as one unit, so no batch can be partly durable.
        let changes = group.iter().flat_map(|write| take(&mut *lock(&write.changes))).collect();
        let outcome = self.persist(changes);
        // Publish the outcomes before stepping down. A thread that finds no leader and no outcome can then rely on its
        // write still being queued.
        for write in &group {
            *lock(&write.outcome) = Some(outcome.clone());
        }
        lock(&self.queue).has_leader = false;
        self.commit_done.notify_all();
        outcome
    }

    /// Makes one group's changes durable, and then visible to readers.
    fn persist(&self, changes: ChangeSet) -> Result<(), StoreError> {
        let mut writer = lock(&self.writer);
        let Some(frame) = WriteAheadLog::encode_frame(&changes) else {
            return self.write_through(&mut writer, changes);
        };
        if !writer.log.fits(&frame) {
            self.start_checkpoint(&mut writer)?;
        }
        // Sync the frame before updating the memtable, so that readers never see a change that a crash could undo.
        writer.log.append(frame)?;
        lock(&self.memtables).active.extend(changes);
        Ok(())
    }

    /// Writes changes that are too large for a log segment directly to the table.
    fn write_through(&self, writer: &mut LogWriter, changes: ChangeSet) -> Result<(), StoreError> {
        // Everything in the log is older than `changes` and must not be replayed over them, so the log is emptied first. That
        // takes a transaction of its own: one can be durable although it reports an error, and if this one moved the replay
        // epoch, replay would skip the frames that follow.
        self.start_checkpoint(writer)?;
        self.finish_checkpoint(writer)?;
        self.table.checkpoint(&changes, writer.log.epoch())
    }

    /// Rotates the log and checkpoints the full segment in the background.
    fn start_checkpoint(&self, writer: &mut LogWriter) -> Result<(), StoreError> {
        // The new epoch overwrites the other segment, whose changes must be durable in the table first.
        self.finish_checkpoint(writer)?;
        writer.log.rotate();
        let replay_epoch = writer.log.epoch();
        let mut memtables = lock(&self.memtables);
        let changes = Arc::new(take(&mut memtables.active));
        memtables.frozen = Some((changes.clone(), replay_epoch));
        let table = self.table.clone();
        let shared_memtables = self.memtables.clone();
        let checkpoint = move || {
            // A failure loses nothing, because the changes remain in the log and in the frozen memtable.
            // `finish_checkpoint` retries, and reports the error, when the segment is needed.
            if table.checkpoint(&changes, replay_epoch).is_ok() {
                lock(&shared_memtables).frozen = None;
            }
        };
        // If no thread can be spawned, `finish_checkpoint` does the work instead.
        writer.checkpointer = thread::Builder::new().spawn(checkpoint).ok();
        Ok(())
    }

    /// Ensures that the inactive segment is checkpointed and can be reused.
    fn finish_checkpoint(&self, writer: &mut LogWriter) -> Result<(), StoreError> {
        if let Some(checkpointer) = writer.checkpointer.take() {
            checkpointer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        // The memtable is still frozen if the background checkpoint failed or never started. Retrying is safe even if
        // the failed attempt did commit, because it writes the same values.
        let unfinished = lock(&self.memtables).frozen.clone();
        if let Some((changes, replay_epoch)) = unfinished {
            self.table.checkpoint(&changes, replay_epoch)?;
            lock(&self.memtables).frozen = None;
        }
        Ok(())
    }
}

impl Drop for RecordStore {
    /// Waits for the background checkpoint, so that no thread is still writing when the directory is reopened.
    fn drop(&mut self) {
        if let Some(checkpointer) = lock(&self.writer).checkpointer.take() {
            // Replay repeats a failed checkpoint at the next startup, and reports the error if it persists.
            let _ = checkpointer.join();
        }
    }
}

/// Locks a mutex and ignores poisoning. Every value guarded in this module stays valid if its holder panics.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
