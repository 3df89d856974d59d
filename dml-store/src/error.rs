//! Storage errors, classified by how the caller can recover.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
    sync::Arc,
};

use dml_core::Digest;

/// The remedy for a corrupt record table or write-ahead log.
pub(crate) const CORRUPT_RECORDS_REMEDY: &str =
    "move the data directory away and restart the node: the cluster restores its data from other replicas";

/// An error from a [`Store`](crate::Store). It is `Clone` because one failed group commit is reported to many callers.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another process holds the lock on the data directory. Stop that process or connect to it.
    #[error("another process uses {}; stop it, or connect to it with --cluster", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The path is neither a DML data directory nor an empty directory. Choose another.
    #[error("{} is not a DML data directory and is not empty; choose another with --data", path.display())]
    NotOurs {
        /// The rejected path.
        path: PathBuf,
    },
    /// The data directory has a newer format than this version supports. Upgrade the program.
    #[error("{} was written by a newer DML (format {found}, but this version supports up to {known}); upgrade this program", path.display())]
    Newer {
        /// The data directory.
        path: PathBuf,
        /// The format version of the directory.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// Stored data failed an integrity check. Fetch it from another replica.
    #[error("{} is damaged: {what}; {mend}", path.display())]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// A description of the corruption.
        what: String,
        /// The suggested remedy.
        mend: &'static str,
    },
    /// The disk is full or a quota is exceeded. Free some space and retry; no restart is needed.
    #[error("no space left for {}; free some on that disk, or move the data directory to a larger one", path.display())]
    Full {
        /// The file that could not be written.
        path: PathBuf,
    },
    /// The file system is read-only, or permission was denied.
    #[error("{} cannot be written: {source}; give this user write permission, or choose another directory with --data", path.display())]
    ReadOnly {
        /// The file or directory that could not be written.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// A blob's content does not match the digest supplied with it. The sender is at fault.
    #[error("the bytes sent for blob {expected} have digest {found}; send them again")]
    Mismatch {
        /// The digest that the caller supplied.
        expected: Digest,
        /// The actual digest of the content.
        found: Digest,
    },
    /// Any other I/O error. A retry may succeed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file being accessed.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// A sync failed, so durability can no longer be guaranteed and the node must stop.
    /// Every later write fails with the same error.
    #[error("{} could not be synced to disk: {source}; no further writes are accepted: check the disk and restart this node", path.display())]
    Fatal {
        /// The file that could not be synced.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
}

impl StoreError {
    /// Classifies an I/O error as [`Self::Full`], [`Self::ReadOnly`] or [`Self::Io`].
    pub(crate) fn io(path: PathBuf, error: io::Error) -> Self {
        let kind = error.kind();
        if matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            Self::Full { path }
        } else if matches!(kind, ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied) {
            Self::ReadOnly { path, source: Arc::new(error) }
        } else {
            Self::Io { path, source: Arc::new(error) }
        }
    }
}

/// Returns [`StoreError::Mismatch`] unless `bytes` hash to `expected`.
pub(crate) fn verify_digest(expected: Digest, bytes: &[u8]) -> Result<(), StoreError> {
    let found = Digest::of(bytes);
    if found == expected { Ok(()) } else { Err(StoreError::Mismatch { expected, found }) }
}
