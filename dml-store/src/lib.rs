//! Local storage for a DML node: small mutable records, immutable blobs and node settings.
//!
//! Open a [`DiskStore`] with [`DiskStore::open`], or create a [`MemoryStore`], and use either through the [`Store`] trait:
//!
//! ```
//! use dml_core::Digest;
//! use dml_store::{MemoryStore, Store};
//!
//! let store = MemoryStore::new();
//! let digest = Digest::of(b"content");
//! store.put_blob(digest, b"content")?;
//! assert_eq!(store.blob(digest)?, Some(b"content".to_vec()));
//!
//! let key = Digest::of(b"key");
//! store.commit(&[(key, Some(b"value".to_vec()))])?;
//! assert_eq!(store.records()?, [(key, b"value".to_vec())]);
//! # Ok::<(), dml_store::StoreError>(())
//! ```
//!
//! All calls are synchronous, so make them from threads that may block. This crate treats values as opaque bytes. Their
//! meaning, replication and garbage collection belong to higher layers.
//!
//! To test your own `Store`, run the [`conformance`] suite. To inject faults, pass a [`sim::SimDisk`] or another [`Disk`] to
//! [`DiskStore::open_on`].

mod blobs;
mod change_set;
pub mod conformance;
mod disk;
mod disk_store;
mod error;
#[doc(hidden)]
pub mod gitignore;
mod local_disk;
mod memory_store;
#[doc(hidden)]
pub mod private;
mod record_table;
mod records;
pub mod sim;
mod sync_health;
mod wal;

use std::{sync::Arc, time::Duration};

use dml_core::Digest;

pub use disk::{DirEntry, Disk, DiskFile, DiskSpace};
pub use disk_store::{DiskStore, FORMAT};
pub use error::StoreError;
pub use local_disk::LocalDisk;
pub use memory_store::MemoryStore;

/// Record writes (`Some`) and deletions (`None`) that are applied atomically.
pub type WriteBatch = [(Digest, Option<Vec<u8>>)];

/// Storage for records, blobs and settings.
///
/// A write is durable when it returns `Ok`. A failed write may or may not have taken effect, but is never partly applied.
pub trait Store: Send + Sync + 'static {
    /// Returns all records, sorted by key.
    fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError>;

    /// Calls `visit` once for each record, in any order. `visit` must not use the store.
    ///
    /// A node starts with less memory if this streams the records roughly in the order of their first write. The default
    /// implementation loads all of them.
    fn scan_records(&self, visit: &mut dyn FnMut(Digest, &[u8])) -> Result<(), StoreError> {
        self.records()?.into_iter().for_each(|(key, value)| visit(key, &value));
        Ok(())
    }

    /// Applies a batch atomically. If it changes a key more than once, the last change wins.
    fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError>;

    /// Stores a blob. If it already exists, resets its age and repairs it if it is corrupt.
    ///
    /// Returns [`StoreError::Mismatch`] if `bytes` do not hash to `digest`.
    fn put_blob(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError>;

    /// Stores a few blobs like [`Self::put_blob`], possibly at a lower cost. After an error, any of them may exist.
    fn put_blobs(&self, blobs: &[(Digest, &[u8])]) -> Result<(), StoreError> {
        blobs.iter().try_for_each(|(digest, bytes)| self.put_blob(*digest, bytes))
    }

    /// Returns a blob after verifying its digest, or `None` if it does not exist.
    ///
    /// A corrupt blob yields [`StoreError::Corrupt`] once. After that it is treated as missing, so that it can be
    /// restored from another replica.
    fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns a blob's size in bytes, or `None` if it does not exist. The default implementation reads the blob.
    fn blob_size(&self, digest: Digest) -> Result<Option<u64>, StoreError> {
        Ok(self.blob(digest)?.map(|bytes| bytes.len() as u64))
    }

    /// Resets a blob's age and returns whether it exists, without verifying its content.
    ///
    /// Call this before writing a record that references the blob, to protect it from garbage collection.
    fn touch_blob(&self, digest: Digest) -> Result<bool, StoreError>;

    /// Lists all blobs, sorted by digest.
    fn blobs(&self) -> Result<Vec<BlobInfo>, StoreError>;

    /// Removes a blob unless it was stored or touched less than `unused_for` ago. Returns whether it is now absent.
    ///
    /// A garbage collector should pass its age threshold, so that it cannot remove a blob that was stored again after it
    /// was listed. [`Duration::ZERO`] removes unconditionally.
    fn remove_blob(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError>;

    /// Returns the free and total disk space, or `None` if it is unknown or unlimited.
    fn room(&self) -> Result<Option<DiskSpace>, StoreError>;

    /// Returns a setting: a small value that is local to this node, such as its identity.
    fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError>;

    /// Stores a setting, replacing any previous value.
    fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError>;
}

/// Metadata of a stored blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobInfo {
    /// The digest of the content, which identifies the blob.
    pub digest: Digest,
    /// Size in bytes.
    pub bytes: u64,
    /// Time since the blob was last stored or touched.
    pub age: Duration,
}

impl<S: Store + ?Sized> Store for Arc<S> {
    fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
        (**self).records()
    }

    fn scan_records(&self, visit: &mut dyn FnMut(Digest, &[u8])) -> Result<(), StoreError> {
        (**self).scan_records(visit)
    }

    fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        (**self).commit(batch)
    }

    fn put_blob(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        (**self).put_blob(digest, bytes)
    }

    fn put_blobs(&self, blobs: &[(Digest, &[u8])]) -> Result<(), StoreError> {
        (**self).put_blobs(blobs)
    }

    fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        (**self).blob(digest)
    }

    fn blob_size(&self, digest: Digest) -> Result<Option<u64>, StoreError> {
        (**self).blob_size(digest)
    }

    fn touch_blob(&self, digest: Digest) -> Result<bool, StoreError> {
        (**self).touch_blob(digest)
    }

    fn blobs(&self) -> Result<Vec<BlobInfo>, StoreError> {
        (**self).blobs()
    }

    fn remove_blob(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError> {
        (**self).remove_blob(digest, unused_for)
    }

    fn room(&self) -> Result<Option<DiskSpace>, StoreError> {
        (**self).room()
    }

    fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        (**self).setting(name)
    }

    fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        (**self).set_setting(name, value)
    }
}
