//! Content-addressed blob files, stored as `blobs/ab/abcd...`.
//!
//! Blobs are spread over 256 bucket directories by the first byte of their digest. A blob is written to `tmp/`, synced
//! and renamed into its bucket, which is then synced too, so a file under `blobs/` is never partially written. Every
//! read verifies the digest to detect later corruption.

use std::{
    io::ErrorKind,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dml_core::Digest;

use crate::{BlobInfo, Disk, DiskFile, DiskSpace, StoreError, error::verify_digest, sync_health::SyncHealth};

const TMP: &str = "tmp";
const BLOBS: &str = "blobs";
const QUARANTINE: &str = "quarantine";
/// Minimum time for which a corrupt blob is kept for inspection.
const QUARANTINE_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// The blob half of a [`DiskStore`](crate::DiskStore).
pub(crate) struct BlobStore {
    disk: Arc<dyn Disk>,
    health: Arc<SyncHealth>,
    next_tmp: AtomicU64,
    /// Held while a blob is renamed into place, touched, quarantined or removed, so that a check and the action that
    /// depends on it are atomic.
    metadata_lock: Mutex<()>,
    /// Indexed by the first byte of the digest.
    buckets: Vec<Mutex<BucketSyncState>>,
}

/// Counters that show whether a bucket directory has unsynced entries.
struct BucketSyncState {
    /// Number of renames into the bucket.
    renames: u64,
    /// Number of those renames that are known to be durable.
    synced: u64,
}

/// A blob to write, with the path of its temporary file.
struct NewBlob<'a> {
    digest: Digest,
    bytes: &'a [u8],
    tmp: String,
}

impl BlobStore {
    /// Creates any missing directories, and removes temporary files and expired quarantined blobs.
    pub(crate) fn open(disk: Arc<dyn Disk>, health: Arc<SyncHealth>) -> Result<Self, StoreError> {
        // Every bucket starts dirty: a previous process may have been killed between a rename and the directory sync,
        // which leaves a blob that is visible but not durable.
        let buckets = (0..=u8::MAX).map(|_| Mutex::new(BucketSyncState { renames: 1, synced: 0 })).collect();
        let blobs =
            Self { disk, health, next_tmp: AtomicU64::new(0), metadata_lock: Mutex::new(()), buckets };
        for dir in [TMP, BLOBS, QUARANTINE] {
            blobs.disk.create_dir(dir).map_err(blobs.io_error(dir))?;
        }
        for bucket in bucket_dirs() {
            blobs.disk.create_dir(&bucket).map_err(blobs.io_error(&bucket))?;
        }
        // A blob is durable only if every directory above it is. Syncing the parents here leaves only the bucket for
        // `put` to sync.
        blobs.sync_dir("")?;
        blobs.sync_dir(BLOBS)?;
        for (dir, retention) in [(TMP, Duration::ZERO), (QUARANTINE, QUARANTINE_RETENTION)] {
            let entries = blobs.disk.list(dir).map_err(blobs.io_error(dir))?;
            for expired in entries.iter().filter(|entry| entry.age >= retention) {
                let path = format!("{dir}/{}", expired.name);
                blobs.disk.remove(&path).map_err(blobs.io_error(&path))?;
            }
        }
        Ok(blobs)
    }

    /// Stores blobs durably, or resets the age of those for which an intact file already exists.
    ///
    /// Each step is taken for all blobs before the next, so that one sync writes the metadata that they share.
    pub(crate) fn put(&self, blobs: &[(Digest, &[u8])]) -> Result<(), StoreError> {
        self.health.check()?;
        let mut missing = Vec::new();
        for &(digest, bytes) in blobs {
            verify_digest(digest, bytes)?;
            // The touch fails if the blob was removed after it was read. It is then written again, like a missing or
            // corrupt one.
            let is_stored =
                matches!(self.get(digest), Ok(Some(_))) && self.touch_file(&bucket_and_path(digest).1)?;
            if !is_stored {
                let tmp = format!("{TMP}/{}", self.next_tmp.fetch_add(1, Ordering::Relaxed));
                missing.push(NewBlob { digest, bytes, tmp });
            }
        }
        if let Err(error) = self.write_and_rename(&missing) {
            // Free the space now. If this fails too, the files are removed at the next startup.
            for blob in missing {
                let _ = self.disk.remove(&blob.tmp);
            }
            return Err(error);
        }
        blobs.iter().try_for_each(|(digest, _)| self.sync_bucket(*digest))
    }

    fn lock_metadata(&self) -> MutexGuard<'_, ()> {
        self.metadata_lock.lock().expect("the blob metadata lock is not poisoned")
    }

    fn lock_bucket(&self, digest: Digest) -> MutexGuard<'_, BucketSyncState> {
        let bucket = &self.buckets[usize::from(digest.as_bytes()[0])];
        bucket.lock().expect("the bucket lock is not poisoned")
    }

    /// Makes the directory entry of an existing blob durable.
    ///
    /// This is needed even if the caller did not write the blob: its writer may have been killed, or may still be
    /// running, between the rename and the sync.
    fn sync_bucket(&self, digest: Digest) -> Result<(), StoreError> {
        // Read the counter before syncing: the sync is only certain to cover renames that precede it.
        let BucketSyncState { renames, synced } = *self.lock_bucket(digest);
        if synced < renames {
            self.sync_dir(&bucket_and_path(digest).0)?;
            // Concurrent syncs may finish in any order.
            let mut bucket = self.lock_bucket(digest);
            bucket.synced = bucket.synced.max(renames);
        }
        Ok(())
    }

    /// Resets the age of a file. Returns `false` if it does not exist.
    fn touch_file(&self, path: &str) -> Result<bool, StoreError> {
        let _guard = self.lock_metadata();
        match self.disk.touch(path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(self.io_error(path)(error)),
        }
    }

    /// Writes each blob atomically. The caller must sync the buckets afterward.
    fn write_and_rename(&self, blobs: &[NewBlob]) -> Result<(), StoreError> {
        let mut files = Vec::new();
        for NewBlob { bytes, tmp, .. } in blobs {
            let file = self.disk.create(tmp).map_err(self.io_error(tmp))?;
            file.write_at(0, bytes).map_err(self.io_error(tmp))?;
            files.push((tmp, file));
        }
        // Sync the content before the rename. Otherwise a power loss could keep the name and lose the content.
        files.into_iter().try_for_each(|(tmp, file)| self.sync_tmp(tmp, &*file))?;
        for NewBlob { digest, bytes, tmp } in blobs {
            let (_, path) = bucket_and_path(*digest);
            let _guard = self.lock_metadata();
            match self.disk.rename(tmp, &path) {
                // A concurrent `put` has stored the blob, and Windows may not replace a file that is being read.
                Err(error)
                    if error.kind() == ErrorKind::PermissionDenied
                        && self.disk.read(&path).is_ok_and(|stored| stored == *bytes) =>
                {
                    self.disk.touch(&path).map_err(self.io_error(&path))?;
                    // If this fails, the file is removed at the next startup.
                    let _ = self.disk.remove(tmp);
                }
                renamed => renamed.map_err(self.io_error(&path))?,
            }
            // Count the rename before unlocking, so that a thread that touches the new file also sees a dirty bucket.
            self.lock_bucket(*digest).renames += 1;
        }
        Ok(())
    }

    fn sync_tmp(&self, tmp: &str, file: &dyn DiskFile) -> Result<(), StoreError> {
        match file.sync() {
            // Some file systems report a full disk only on sync. That is not fatal here, because the file holds no
            // acknowledged data and is discarded.
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Err(self.io_error(tmp)(error))
            }
            outcome => self.health.record_sync(|| self.disk.place(tmp), outcome),
        }
    }

    /// Reads and verifies a blob, and quarantines it if it is corrupt.
    pub(crate) fn get(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        let (_, path) = bucket_and_path(digest);
        let bytes = match self.disk.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.io_error(&path)(error)),
        };
        if Digest::of(&bytes) == digest {
            return Ok(Some(bytes));
        }
        // Read again under the lock: a concurrent `put` may have repaired the blob, and the intact file must not be
        // quarantined.
        let _guard = self.lock_metadata();
        match self.disk.read(&path) {
            Ok(bytes) if Digest::of(&bytes) == digest => Ok(Some(bytes)),
            Ok(_) | Err(_) => Err(self.quarantine(digest, &path)),
        }
    }

    pub(crate) fn size(&self, digest: Digest) -> Result<Option<u64>, StoreError> {
        let (_, path) = bucket_and_path(digest);
        Ok(self.disk.entry(&path).map_err(self.io_error(&path))?.map(|entry| entry.bytes))
    }

    /// Moves a corrupt blob to `quarantine/` for inspection, and returns the error to report.
    fn quarantine(&self, digest: Digest, path: &str) -> StoreError {
        let target = format!("{QUARANTINE}/{digest}");
        // The touch starts the retention period. No sync is needed: if a power loss undoes the rename, the next read
        // detects the corruption again.
        match self.disk.rename(path, &target).and_then(|()| self.disk.touch(&target)) {
            Err(error) if error.kind() != ErrorKind::NotFound => self.io_error(path)(error),
            Ok(()) | Err(_) => StoreError::Corrupt {
                path: self.disk.place(&target),
                what: "its content does not match its digest".into(),
                mend: "it was quarantined and can be restored from another replica",
            },
        }
    }

    /// Returns whether a blob exists. If it does, resets its age and ensures that it survives a power loss.
    pub(crate) fn touch(&self, digest: Digest) -> Result<bool, StoreError> {
        self.health.check()?;
        let exists = self.touch_file(&bucket_and_path(digest).1)?;
        if exists {
            self.sync_bucket(digest)?;
        }
        Ok(exists)
    }

    /// Lists all blobs in digest order, ignoring files whose names are not digests.
    pub(crate) fn list(&self) -> Result<Vec<BlobInfo>, StoreError> {
        let mut blobs = Vec::new();
        for bucket in bucket_dirs() {
            let entries = self.disk.list(&bucket).map_err(self.io_error(&bucket))?;
            blobs.extend(entries.into_iter().filter_map(|entry| {
                Some(BlobInfo { digest: entry.name.parse().ok()?, bytes: entry.bytes, age: entry.age })
            }));
        }
        Ok(blobs)
    }

    /// Removes a blob durably unless its age is less than `unused_for`. Returns whether it is now absent.
    pub(crate) fn remove(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError> {
        self.health.check()?;
        let (bucket, path) = bucket_and_path(digest);
        {
            // The lock keeps a put or touch from succeeding between the age check and the removal.
            let _guard = self.lock_metadata();
            if let Some(entry) = self.disk.entry(&path).map_err(self.io_error(&path))? {
                if entry.age < unused_for {
                    return Ok(false);
                }
                self.disk.remove(&path).map_err(self.io_error(&path))?;
            }
        }
        // Sync even if the file was already missing, because an earlier removal may not be durable yet.
        self.sync_dir(&bucket)?;
        Ok(true)
    }

    pub(crate) fn disk_space(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.disk.room().map_err(self.io_error(""))
    }

    fn sync_dir(&self, dir: &str) -> Result<(), StoreError> {
        self.health.record_sync(|| self.disk.place(dir), self.disk.sync_dir(dir))
    }

    /// Returns a function that converts an I/O error on `path` to a [`StoreError`].
    fn io_error(&self, path: &str) -> impl Fn(std::io::Error) -> StoreError {
        let full_path = self.disk.place(path);
        move |error| StoreError::io(full_path.clone(), error)
    }
}

/// Returns a blob's bucket directory and file path.
fn bucket_and_path(digest: Digest) -> (String, String) {
    let name = digest.to_string();
    let bucket = format!("{BLOBS}/{}", &name[..2]);
    let path = format!("{bucket}/{name}");
    (bucket, path)
}

fn bucket_dirs() -> impl Iterator<Item = String> {
    (0..=u8::MAX).map(|first_byte| format!("{BLOBS}/{first_byte:02x}"))
}
