//! The redb database of records and settings, which [`crate::records`] updates in checkpoints.
//!
//! Each value is prefixed with an eight-byte checksum, because redb verifies its pages only on demand and a corrupt
//! record must not be merged into the cluster.
//!
//! Records are keyed by sequential row numbers, so a batch of new records dirties few pages. Keyed by their IDs, which
//! are digests, each would dirty a page of its own. There are no point lookups of records, and the index from ID to row
//! number is kept in memory.

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

use dml_core::{Digest, id::Digester};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, WriteTransaction,
};

use crate::{
    Disk, DiskFile, StoreError,
    change_set::{ChangeKey, ChangeSet},
    error::CORRUPT_RECORDS_REMEDY,
    sync_health::SyncHealth,
};

const FILE: &str = "records.redb";
/// Temporary name of the file while it is being created.
const NEW_FILE: &str = "records.redb.new";
/// Records are read only at startup, so the cache needs to hold little more than the pages that a checkpoint changes.
const CACHE_BYTES: usize = 2 << 20;
/// Map from row number to the concatenation of ID, checksum and value.
const RECORDS: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("records by number");
/// Map from name to checksum and value.
const SETTINGS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("settings");
/// The first log epoch whose changes have not been checkpointed.
const REPLAY_EPOCH: TableDefinition<'static, (), u64> = TableDefinition::new("log");

/// The checkpointed records and settings.
pub(crate) struct RecordTable {
    disk: Arc<dyn Disk>,
    health: Arc<SyncHealth>,
    /// `None` after an I/O error, until the next operation reopens the database.
    database: RwLock<Option<Database>>,
    /// `None` before the first scan and after a failed checkpoint.
    index: Mutex<Option<RowIndex>>,
}

/// The row number of each record.
#[derive(Default)]
struct RowIndex {
    rows: HashMap<Digest, u64>,
    next_row: u64,
}

impl RowIndex {
    fn insert(&mut self, id: Digest, row: u64) {
        self.rows.insert(id, row);
        self.next_row = self.next_row.max(row + 1);
    }
}

impl RecordTable {
    /// Opens the database, creating it if necessary.
    pub(crate) fn open(disk: Arc<dyn Disk>, health: Arc<SyncHealth>) -> Result<Self, StoreError> {
        let table = Self { disk, health, database: RwLock::new(None), index: Mutex::new(None) };
        if table.disk.entry(FILE).map_err(|error| table.io_error(error))?.is_none() {
            table.create()?;
        }
        table.ensure_open()?;
        Ok(table)
    }

    fn create(&self) -> Result<(), StoreError> {
        // Initialize the database under a temporary name. The empty commit creates the tables and syncs the file before
        // the rename, so a crash never leaves an incomplete database under the final name.
        let file = self.disk.create(NEW_FILE).map_err(|error| self.io_error(error))?;
        self.run_guarded(|| {
            let database = self.open_database(file)?;
            commit_changes(&database, &ChangeSet::new(), None, &RowIndex::default())
        })?;
        self.disk.rename(NEW_FILE, FILE).map_err(|error| self.io_error(error))?;
        self.health.record_sync(|| self.disk.place(""), self.disk.sync_dir(""))
    }

    /// Visits all records in row order, after verifying their checksums.
    pub(crate) fn visit_records(&self, visit: &mut dyn FnMut(Digest, &[u8])) -> Result<(), StoreError> {
        // Lock before scanning, so that a concurrent checkpoint cannot make the rebuilt index stale.
        let mut cached_index = self.lock_index();
        let index = self.scan(|id, stored| {
            visit(id, &self.verify_value(id.as_bytes(), stored)?);
            Ok(())
        })?;
        *cached_index = Some(index);
        Ok(())
    }

    /// Visits each record's checksummed value, and builds the row index. The caller must hold the lock on the index.
    fn scan(
        &self,
        mut visit: impl FnMut(Digest, &[u8]) -> Result<(), StoreError>,
    ) -> Result<RowIndex, StoreError> {
        let mut index = RowIndex::default();
        // A repeated operation continues after the rows that have been visited.
        let mut visited = 0;
        let outcome = self.with_database(|database| {
            let table = database.begin_read()?.open_table(RECORDS)?;
            for (position, entry) in table.iter()?.enumerate() {
                let (row, value) = entry?;
                if position < visited {
                    continue;
                }
                visited = position + 1;
                let (id, stored) = value.value().split_first_chunk().ok_or_else(truncated_record)?;
                let id = Digest::from_bytes(*id);
                index.insert(id, row.value());
                if let Err(error) = visit(id, stored) {
                    return Ok(Err(error));
                }
            }
            Ok(Ok(()))
        })?;
        outcome.map(|()| index)
    }

    fn lock_index(&self) -> MutexGuard<'_, Option<RowIndex>> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let stored = self.with_database(|database| {
            let table = database.begin_read()?.open_table(SETTINGS)?;
            Ok(table.get(name)?.map(|value| value.value().to_vec()))
        })?;
        stored.map(|stored| self.verify_value(name.as_bytes(), &stored)).transpose()
    }

    /// Returns the epoch at which [log](crate::wal) replay starts, or `None` if the table has never had a log.
    pub(crate) fn replay_epoch(&self) -> Result<Option<u64>, StoreError> {
        self.with_database(|database| {
            let transaction = database.begin_read()?;
            match transaction.open_table(REPLAY_EPOCH) {
                Ok(table) => Ok(table.get(())?.map(|epoch| epoch.value())),
                Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Commits `changes` and the new replay epoch in one durable transaction.
    pub(crate) fn checkpoint(&self, changes: &ChangeSet, replay_epoch: u64) -> Result<(), StoreError> {
        // Take the index out, and put it back only on success. A failed transaction may or may not have committed, so
        // the next checkpoint must rescan, or it could store a record in two rows.
        let mut cached_index = self.lock_index();
        let mut index = match cached_index.take() {
            Some(index) => index,
            None => self.scan(|_, _| Ok(()))?,
        };
        let index_updates =
            self.with_database(|database| commit_changes(database, changes, Some(replay_epoch), &index))?;
        for (id, row) in index_updates {
            match row {
                Some(row) => index.insert(id, row),
                None => drop(index.rows.remove(&id)),
            }
        }
        *cached_index = Some(index);
        Ok(())
    }

    /// Runs `operation` on the database, reopening it first if necessary.
    ///
    /// redb rejects every call after its first I/O error. The database is therefore closed on such an error and reopened
    /// by the next operation, so recovering from a full disk needs no restart.
    fn with_database<T>(
        &self,
        mut operation: impl FnMut(&Database) -> Result<T, redb::Error>,
    ) -> Result<T, StoreError> {
        let mut retries = 3;
        loop {
            self.health.check()?;
            let guard = self.database.read().unwrap_or_else(PoisonError::into_inner);
            let Some(database) = &*guard else {
                drop(guard);
                self.ensure_open()?;
                continue;
            };
            let error = match catch_corruption_panic(|| operation(database)) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            drop(guard);
            // `PreviousIo` reports another operation's failure, so this one may succeed on the reopened database.
            let is_inherited = matches!(error, redb::Error::PreviousIo);
            if is_inherited || matches!(error, redb::Error::Io(_)) {
                self.close();
            }
            if !is_inherited || retries == 0 {
                return Err(self.convert_error(error));
            }
            retries -= 1;
        }
    }

    /// Opens the database if it is closed. The write lock waits for all users of the previous instance.
    fn ensure_open(&self) -> Result<(), StoreError> {
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        if database.is_some() {
            return Ok(());
        }
        let file = self.disk.open(FILE).map_err(|error| self.io_error(error))?;
        if file.length().map_err(|error| self.io_error(error))? == 0 {
            // redb would initialize an empty file as a new database, and hide the data loss.
            return Err(self.corrupt("the file is empty".into()));
        }
        *database = Some(self.run_guarded(|| self.open_database(file))?);
        Ok(())
    }

    /// Closes the database. redb commits once more when it is dropped, and may panic there too if the file is corrupt.
    fn close(&self) {
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        // Nothing depends on that commit, and the operation that needs a corrupt page reports it.
        let _ = catch_corruption_panic(|| {
            drop(database.take());
            Ok(())
        });
    }

    fn open_database(&self, file: Arc<dyn DiskFile>) -> Result<Database, redb::Error> {
        let backend = RedbBackend { file, path: self.disk.place(FILE), health: self.health.clone() };
        Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(backend)?)
    }

    /// Runs a redb operation, and converts its error or panic to a [`StoreError`].
    fn run_guarded<T>(&self, operation: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, StoreError> {
        catch_corruption_panic(operation).map_err(|error| self.convert_error(error))
    }

    fn convert_error(&self, error: redb::Error) -> StoreError {
        // redb reports a failed sync as an ordinary I/O error, so check for one first.
        if let Err(fatal) = self.health.check() {
            return fatal;
        }
        let is_corruption =
            |error: &io::Error| matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
        if let redb::Error::Corrupted(what) = error {
            self.corrupt(what)
        } else if let redb::Error::Io(error) = error {
            if is_corruption(&error) { self.corrupt(error.to_string()) } else { self.io_error(error) }
        } else {
            self.io_error(io::Error::other(error))
        }
    }

    fn io_error(&self, error: io::Error) -> StoreError {
        StoreError::io(self.disk.place(FILE), error)
    }

    fn corrupt(&self, what: String) -> StoreError {
        StoreError::Corrupt { path: self.disk.place(FILE), what, mend: CORRUPT_RECORDS_REMEDY }
    }

    /// Verifies the checksum at the start of `stored`, and returns the value that follows it.
    fn verify_value(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, StoreError> {
        match stored.split_first_chunk() {
            Some((found, value)) if *found == checksum(key, value) => Ok(value.to_vec()),
            Some(_) | None => Err(self.corrupt("a record does not match its checksum".into())),
        }
    }
}

impl Drop for RecordTable {
    fn drop(&mut self) {
        self.close();
    }
}

/// Commits `changes` durably. Returns the updates to `index`: the row of each new record, and `None` for each deleted one.
fn commit_changes(
    database: &Database,
    changes: &ChangeSet,
    replay_epoch: Option<u64>,
    index: &RowIndex,
) -> Result<Vec<(Digest, Option<u64>)>, redb::Error> {
    let mut index_updates = Vec::new();
    let mut next_row = index.next_row;
    let transaction = begin_durable_write(database)?;
    {
        let mut records = transaction.open_table(RECORDS)?;
        let mut settings = transaction.open_table(SETTINGS)?;
        for (key, value) in changes {
            match (key, value) {
                (ChangeKey::Record(id), Some(value)) => {
                    let row = index.rows.get(id).copied().unwrap_or_else(|| {
                        index_updates.push((*id, Some(next_row)));
                        next_row += 1;
                        next_row - 1
                    });
                    let id = id.as_bytes().as_slice();
                    let stored = [id, &checksum(id, value), value.as_slice()].concat();
                    records.insert(row, stored.as_slice())?;
                }
                (ChangeKey::Record(id), None) => {
                    if let Some(row) = index.rows.get(id) {
                        records.remove(row)?;
                        index_updates.push((*id, None));
                    }
                }
                (ChangeKey::Setting(name), Some(value)) => {
                    let stored = [checksum(name.as_bytes(), value).as_slice(), value].concat();
                    settings.insert(name.as_str(), stored.as_slice())?;
                }
                (ChangeKey::Setting(name), None) => {
                    settings.remove(name.as_str())?;
                }
            }
        }
        // The epoch commits atomically with the changes. After a crash, the table either contains an epoch and replay
        // skips it, or lacks it and replay applies it.
        if let Some(epoch) = replay_epoch {
            transaction.open_table(REPLAY_EPOCH)?.insert((), epoch)?;
        }
    }
    transaction.commit()?;
    Ok(index_updates)
}

fn begin_durable_write(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut transaction = database.begin_write()?;
    // Quick repair adds a little work to each commit. In return, a file of any size opens in about a millisecond after
    // a crash.
    transaction.set_quick_repair(true);
    transaction.set_durability(Durability::Immediate)?;
    Ok(transaction)
}

fn truncated_record() -> redb::Error {
    redb::Error::Corrupted("a record is too short to contain its ID".into())
}

/// Returns the checksum of a value. It covers the key too, so a value under the wrong key is detected.
fn checksum(key: &[u8], value: &[u8]) -> [u8; 8] {
    let mut digester = Digester::default();
    digester.update(key);
    digester.update(value);
    digester.finish().seed().to_le_bytes()
}

/// Runs `operation` and reports a panic as corruption, because some corrupt files make redb panic instead of fail.
fn catch_corruption_panic<T>(operation: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, redb::Error> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|_| Err(redb::Error::Corrupted("the database pages are inconsistent".into())))
}

/// An adapter that runs redb on a [`DiskFile`] and records failed syncs in [`SyncHealth`].
#[derive(Debug)]
struct RedbBackend {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    health: Arc<SyncHealth>,
}

impl StorageBackend for RedbBackend {
    fn len(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_length(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.health.record_sync(|| self.path.clone(), self.file.sync()).map_err(io::Error::other)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, data)
    }
}
