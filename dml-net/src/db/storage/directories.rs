//! The directories in the bucket that belong to a db node's cluster.
//!
//! Neither a cluster's name nor a node's ID can tell whose objects are whose: two clusters may have the same name, and a
//! node with a certificate keeps its ID when it loses its records. A directory's name is therefore derived from a random
//! number that is stored with the records, and the nodes of a cluster learn each other's.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
};

use axum::body::Bytes;
use dml_core::Digest;
use dml_store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    protocol::{problem::Problem, random::random},
    transport::storage::{OWNER, Storage},
};

/// The key of [`SavedDirectories`] among the store's settings.
const SETTING_KEY: &str = "storage-directories";

#[derive(Clone, Serialize, Deserialize)]
struct SavedDirectories {
    seed: u64,
    known: BTreeSet<String>,
}

/// A db node's bucket, and its cluster's directories in it.
pub(in crate::db) struct Directories {
    pub(super) storage: Storage,
    /// The directory that this node offers to workers.
    pub(super) own: String,
    /// The outcome of the attempts to create `own` in the bucket. `None` until the first has ended.
    pub(super) created: watch::Sender<Option<Result<(), Problem>>>,
    saved: Mutex<SavedDirectories>,
}

impl Directories {
    pub(super) fn open(storage: Storage, store: &dyn Store) -> Result<Self, StoreError> {
        let saved = store.setting(SETTING_KEY)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let saved = saved.unwrap_or_else(|| SavedDirectories { seed: random(), known: BTreeSet::new() });
        // With the URL in the name, a mistyped URL does not come to look like the one that holds the data.
        let own = Digest::of_value(&(saved.seed, storage.url())).to_string()[..16].to_string();
        let directories = Self { storage, own, created: watch::Sender::new(None), saved: Mutex::new(saved) };
        directories.learn([directories.own.clone()], store)?;
        Ok(directories)
    }

    fn saved(&self) -> MutexGuard<'_, SavedDirectories> {
        self.saved.lock().expect("lock poisoned")
    }

    pub(super) fn known(&self) -> BTreeSet<String> {
        self.saved().known.clone()
    }

    /// Remembers directories, so that they are still collected after their nodes have gone. Blocks.
    pub(super) fn learn(
        &self,
        directories: impl IntoIterator<Item = String>,
        store: &dyn Store,
    ) -> Result<(), StoreError> {
        let mut next = self.saved().clone();
        let count = next.known.len();
        next.known.extend(directories);
        if next.known.len() > count {
            store.set_setting(SETTING_KEY, &serde_json::to_vec(&next).expect("names are strings"))?;
            self.saved().known.append(&mut next.known);
        }
        Ok(())
    }

    /// Creates this node's directory in the bucket, unless it exists.
    pub(super) async fn create(&self) -> Result<(), Problem> {
        let outcome = match self.storage.head(&self.owner_key()).await {
            Ok(None) => self.write_owner().await,
            found => found.map(drop),
        };
        // A later outage does not undo the creation.
        if !matches!(*self.created.borrow(), Some(Ok(()))) {
            self.created.send_replace(Some(outcome.clone()));
        }
        outcome
    }

    /// Returns the time on the object store's clock, which dates all objects, in milliseconds since the Unix epoch.
    pub(super) async fn store_time_ms(&self) -> Result<Option<i64>, Problem> {
        self.write_owner().await?;
        Ok(self.storage.head(&self.owner_key()).await?.map(|owner| owner.last_modified.timestamp_millis()))
    }

    async fn write_owner(&self) -> Result<(), Problem> {
        let text = Bytes::from_static(b"A DML cluster manages this directory.\n");
        self.storage.put(&self.owner_key(), text).await
    }

    fn owner_key(&self) -> String {
        format!("{}/{OWNER}", self.own)
    }
}
