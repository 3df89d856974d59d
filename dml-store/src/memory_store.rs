//! The in-memory store, for tests and for clusters that last for a single command.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use dml_core::Digest;

use crate::{BlobInfo, DiskSpace, Store, StoreError, WriteBatch, error::verify_digest};

/// A [`Store`] that keeps everything in memory. Its contents are lost when it is dropped.
#[derive(Debug, Default)]
pub struct MemoryStore {
    contents: Mutex<MemoryContents>,
}

#[derive(Debug, Default)]
struct MemoryContents {
    records: BTreeMap<Digest, Vec<u8>>,
    /// Each blob's content, and the time when it was last stored or touched.
    blobs: BTreeMap<Digest, (Vec<u8>, Instant)>,
    settings: BTreeMap<String, Vec<u8>>,
}

impl MemoryStore {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self::default()
    }

    fn contents(&self) -> MutexGuard<'_, MemoryContents> {
        self.contents.lock().expect("the store lock is not poisoned")
    }
}

impl Store for MemoryStore {
    fn records(&self) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
        Ok(self.contents().records.iter().map(|(key, value)| (*key, value.clone())).collect())
    }

    fn commit(&self, batch: &WriteBatch) -> Result<(), StoreError> {
        let records = &mut self.contents().records;
        for (key, value) in batch {
            match value {
                Some(value) => records.insert(*key, value.clone()),
                None => records.remove(key),
            };
        }
        Ok(())
    }

    fn put_blob(&self, digest: Digest, bytes: &[u8]) -> Result<(), StoreError> {
        verify_digest(digest, bytes)?;
        self.contents().blobs.insert(digest, (bytes.to_vec(), Instant::now()));
        Ok(())
    }

    fn blob(&self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.contents().blobs.get(&digest).map(|(bytes, _)| bytes.clone()))
    }

    fn touch_blob(&self, digest: Digest) -> Result<bool, StoreError> {
        Ok(self
            .contents()
            .blobs
            .get_mut(&digest)
            .map(|(_, touched_at)| *touched_at = Instant::now())
            .is_some())
    }

    fn blobs(&self) -> Result<Vec<BlobInfo>, StoreError> {
        let blob_info = |(digest, (bytes, touched_at)): (&Digest, &(Vec<u8>, Instant))| BlobInfo {
            digest: *digest,
            bytes: bytes.len() as u64,
            age: touched_at.elapsed(),
        };
        Ok(self.contents().blobs.iter().map(blob_info).collect())
    }

    fn remove_blob(&self, digest: Digest, unused_for: Duration) -> Result<bool, StoreError> {
        let blobs = &mut self.contents().blobs;
        if blobs.get(&digest).is_some_and(|(_, touched_at)| touched_at.elapsed() < unused_for) {
            return Ok(false);
        }
        blobs.remove(&digest);
        Ok(true)
    }

    fn room(&self) -> Result<Option<DiskSpace>, StoreError> {
        Ok(None)
    }

    fn setting(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.contents().settings.get(name).cloned())
    }

    fn set_setting(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        self.contents().settings.insert(name.to_owned(), value.to_vec());
        Ok(())
    }
}
