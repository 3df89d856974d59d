//! The on-disk store: the layout, format marker and lock of a data directory.
//!
//! ```text
//! FORMAT          "dml-data 4": identifies a DML data directory and its format version
//! .gitignore      hides these entries from Git
//! lock            held by the process that uses the directory
//! records.redb    records and settings
//! records.log     write-ahead log of recent changes to them
//! blobs/ab/ab...  one file per blob, named by its digest
//! reserve         reserved space that lets the store open on a full disk
//! tmp/            blobs being written; cleared at startup
//! quarantine/     corrupt blobs, kept for inspection; those older than 30 days are removed at startup
//! ```

use std::{
    any::Any,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use dml_core::Digest;

use crate::{
    BlobInfo, Disk, DiskSpace, LocalDisk, Store, StoreError, WriteBatch, blobs::BlobStore, gitignore,
    private, records::RecordStore, sync_health::SyncHealth,
};

/// The data directory format version that this crate writes, and the newest that it can read.
pub const FORMAT: u32 = 4;

/// The format of releases up to 0.5.0. It has the same files, but only records of version 1, which
/// [`Record::from_bytes`](dml_core::Record::from_bytes) converts. An upgrade therefore changes only the marker.
const OLDEST_FORMAT: u32 = 3;

const MARKER: &str = "FORMAT";
const NEW_MARKER: &str = "FORMAT.new";
const LOCK: &str = "lock";
const MAGIC: &str = "dml-data ";
const RESERVE: &str = "reserve";
/// Size of the reserve file, which is more than replaying the log into the table needs.
const RESERVE_BYTES: u64 = 4 << 20;

/// The entries of the store and of DML's programs. The directory itself, and any other entry, may be the user's.
const OWN_ENTRIES: [&str; 14] = [
    MARKER,
    NEW_MARKER,
    "blobs/",
    "claim",
    "endpoint/",
    LOCK,
    "logs/",
    "machine/",
    "machine.old/",
    "quarantine/",
    "records.log*",
    "records.redb*",
    RESERVE,
    "tmp/",
];

/// A [`Store`] in a data directory. Acknowledged writes survive crashes and power loss.
pub struct DiskStore {
    records: RecordStore,
    blobs: BlobStore,
    path: PathBuf,
    /// Declared last, so that it is released only after all files are closed.
    _lock: Box<dyn Any + Send + Sync>,
}

impl DiskStore {
    /// Opens the data directory at `path`, and initializes it if it is missing or empty.
    ///
    /// Its files are hidden from Git and, on Unix, from other users.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let path = path.as_ref();
        if path.exists() && !path.is_dir() {
            return Err(StoreError::NotOurs { path: path.to_owned() });
        }
        let disk = LocalDisk::open(path).map_err(|error| StoreError::io(path.to_owned(), error))?;
        let store = Self::open_on(disk)?;
        // A copy or an earlier release may have left them readable.
        for entry in OWN_ENTRIES {
            private::restrict(&path.join(entry.trim_end_matches('*')));
        }
        // The store must open on a full disk too. The next start tries again.
        let _ = gitignore::add(path, &OWN_ENTRIES.map(|entry| format!("/{entry}")));
        Ok(store)
    }

    /// Opens the store on `disk`, and initializes it if the disk is empty.
    pub fn open_on(disk: impl Disk) -> Result<Self, StoreError> {
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let path = disk.place("");
        let health = Arc::new(SyncHealth::default());
        // Check the format before locking, so that no lock file is created in an unrelated directory.
        let found = detect_format(&*disk)?;
        let lock = disk
            .lock(LOCK)
            .map_err(|error| StoreError::io(disk.place(LOCK), error))?
            .ok_or_else(|| StoreError::InUse { path: path.clone() })?;
        if found != Some(FORMAT) {
            // The marker must be durable before any data is written. Otherwise a crash could leave files without a
            // marker, which the next startup would reject, or records that an older version would try to read.
            // The steps below create whatever is missing, so an interrupted first startup resumes.
            write_marker(&*disk, &health)?;
        }
        let blobs = BlobStore::open(disk.clone(), health.clone())?;
        let records = match RecordStore::open(disk.clone(), health.clone()) {
            // Log replay needs space, but data can be deleted only once the node is running. Release the reserve
            // and try again.
            Err(StoreError::Full { .. }) if disk.remove(RESERVE).is_ok() => {
                RecordStore::open(disk.clone(), health)?
            }
            opened => opened?,
        };
        ensure_reserve(&*disk);
        Ok(Self { records, blobs, path, _lock: lock })
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Store for DiskStore {
    fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
        let mut records = Vec::new();
        self.records.scan(&mut |key, value| records.push((key, value.to_vec())))?;
        records.sort_unstable_by_key(|(key, _)| *key);
        Ok(records)
    }

    fn scan_records(&self, visit: &mut dyn FnMut(Digest, &[u8])) -> Result<(), StoreError> {
        self.records.scan(visit)
    }

    fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.records.commit(batch)
    }

    fn put_blob(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        self.blobs.put(&[(digest, bytes)])
    }

    fn put_blobs(&self, blobs: &[(Digest, &[u8])]) -> Result<(), StoreError> {
        self.blobs.put(blobs)
    }

    fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        self.blobs.get(digest)
    }

    fn blob_size(&self, digest: Digest) -> Result<Option<u64>, StoreError> {
        self.blobs.size(digest)
    }

    fn touch_blob(&self, digest: Digest) -> Result<bool, StoreError> {
        self.blobs.touch(digest)
    }

    fn blobs(&self) -> Result<Vec<BlobInfo>, StoreError> {
        self.blobs.list()
    }

    fn remove_blob(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError> {
        self.blobs.remove(digest, unused_for)
    }

    fn room(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.blobs.disk_space()
    }

    fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.records.setting(name)
    }

    fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        self.records.set_setting(name, value)
    }
}

/// Creates the reserve file unless it is already complete. Failure is ignored, because the disk may be full.
fn ensure_reserve(disk: &dyn Disk) {
    if matches!(disk.entry(RESERVE), Ok(Some(entry)) if entry.bytes == RESERVE_BYTES) {
        return;
    }
    let written = disk.create(RESERVE).and_then(|file| file.write_at(0, &vec![1; RESERVE_BYTES as usize]));
    if written.is_err() {
        let _ = disk.remove(RESERVE);
    }
}

/// The leftovers of an interrupted first startup and of `rm -r *`, the lock that commands take on Windows before they open
/// the store, and what file systems and file managers add.
const HARMLESS_FILES: [&str; 8] =
    [LOCK, NEW_MARKER, gitignore::FILE, "holder.lock", "lost+found", ".DS_Store", "desktop.ini", "Thumbs.db"];

/// Returns the directory's format version, or `None` if it is uninitialized.
///
/// A directory without a marker must be empty, except for [`HARMLESS_FILES`].
fn detect_format(disk: &dyn Disk) -> Result<Option<u32>, StoreError> {
    let path = disk.place("");
    match disk.read(MARKER) {
        Ok(marker) => match parse_marker(&marker) {
            Some(found) if found > FORMAT => Err(StoreError::Newer { path, found, known: FORMAT }),
            found @ Some(OLDEST_FORMAT..) => Ok(found),
            Some(_) | None => Err(StoreError::NotOurs { path }),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let entries = disk.list("").map_err(|error| StoreError::io(path.clone(), error))?;
            if entries.iter().any(|entry| !HARMLESS_FILES.contains(&entry.name.as_str())) {
                Err(StoreError::NotOurs { path })
            } else {
                Ok(None)
            }
        }
        Err(error) => Err(StoreError::io(disk.place(MARKER), error)),
    }
}

fn parse_marker(marker: &[u8]) -> Option<u32> {
    std::str::from_utf8(marker).ok()?.strip_prefix(MAGIC)?.trim_end().parse().ok()
}

/// Writes the format marker atomically and durably.
fn write_marker(disk: &dyn Disk, health: &SyncHealth) -> Result<(), StoreError> {
    let io_error = |error| StoreError::io(disk.place(MARKER), error);
    let file = disk.create(NEW_MARKER).map_err(io_error)?;
    file.write_at(0, format!("{MAGIC}{FORMAT}\n").as_bytes()).map_err(io_error)?;
    // Sync the content before the rename, so that a crash cannot leave an empty or torn marker. The directory sync then
    // makes the rename durable.
    health.record_sync(|| disk.place(MARKER), file.sync())?;
    disk.rename(NEW_MARKER, MARKER).map_err(io_error)?;
    health.record_sync(|| disk.place(""), disk.sync_dir(""))
}
