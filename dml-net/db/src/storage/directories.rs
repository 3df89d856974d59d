//! The directories in the bucket that belong to a db node's cluster.
//!
//! Neither a cluster's name nor a node's ID can tell whose objects are whose: two clusters may have the same name, and a
//! node with a certificate keeps its ID when it loses its records. A directory's name is therefore derived from a random
//! number that is stored with the records, and the nodes of a cluster learn each other's.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use axum::body::Bytes;
use dml_core::{Digest, NodeId};
use dml_net_protocol::{problem::Problem, random::random, storage::StorageStatus};
use dml_net_transport::storage::{OWNER, Storage};
use dml_store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};

use super::forks::ForkDetector;

/// The key of [`SavedDirectories`] among the store's settings.
const SETTING_KEY: &str = "storage-directories";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct SavedDirectories {
    /// The random ID of this data directory.
    disk: u64,
    known: BTreeSet<String>,
    /// The `disk` of each other node, by node ID.
    disks: BTreeMap<String, u64>,
}

impl SavedDirectories {
    fn save(&self, store: &dyn Store) -> Result<(), StoreError> {
        store.set_setting(SETTING_KEY, &serde_json::to_vec(self).expect("keys are strings"))
    }
}

/// A db node's bucket, and its cluster's directories in it.
pub(crate) struct Directories {
    pub(super) storage: Storage,
    /// The directory that this node offers to workers.
    pub(super) own: String,
    /// The outcome of the attempts to create `own` in the bucket. `None` until the first has ended.
    pub(super) created: watch::Sender<Option<Result<(), Problem>>>,
    pub(super) fork_detector: ForkDetector,
    /// The content of the owner object, which is different after each start.
    owner: Bytes,
    saved: Mutex<SavedDirectories>,
    /// The time since which each node has had another disk than the saved one. The lock is held while saving.
    changed_disks: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Directories {
    pub(super) fn open(storage: Storage, store: &Arc<dyn Store>) -> Result<Self, StoreError> {
        let saved = store.setting(SETTING_KEY)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut saved = saved.unwrap_or_else(|| SavedDirectories { disk: random(), ..Default::default() });
        // With the URL in the name, a mistyped URL does not come to look like the one that holds the data.
        let own = Digest::of_value(&(saved.disk, storage.url())).to_string()[..16].to_string();
        if saved.known.insert(own.clone()) {
            saved.save(&**store)?;
        }
        Ok(Self {
            fork_detector: ForkDetector::new(storage.clone(), own.clone(), Arc::downgrade(store)),
            storage,
            own,
            created: watch::Sender::new(None),
            owner: format!("A DML cluster manages this directory. Start {:016x}.\n", random()).into(),
            saved: Mutex::new(saved),
            changed_disks: Mutex::default(),
        })
    }

    fn saved(&self) -> MutexGuard<'_, SavedDirectories> {
        self.saved.lock().expect("lock poisoned")
    }

    pub(super) fn known(&self) -> BTreeSet<String> {
        self.saved().known.clone()
    }

    /// Returns the status of a node that has this `directory` and knows these `members`.
    pub(super) fn status(&self, directory: Result<String, Problem>, members: Vec<NodeId>) -> StorageStatus {
        let SavedDirectories { disk, known, disks } = self.saved().clone();
        StorageStatus {
            url: self.storage.url(),
            directory,
            owner: Digest::of(&self.owner),
            members,
            disk,
            disks,
            directories: known,
            max_pause: self.storage.abandon_after / 2,
        }
    }

    /// Remembers the directories of other nodes, so that they are still collected after those nodes have gone, and
    /// their disks. A changed disk is accepted only after a long time, in which the old one may come back. Blocks.
    pub(super) fn learn(
        &self,
        peers: &[(NodeId, StorageStatus)],
        store: &dyn Store,
    ) -> Result<(), StoreError> {
        let mut changed_disks = self.changed_disks.lock().expect("lock poisoned");
        let mut next = self.saved().clone();
        for (id, status) in peers {
            next.known.extend(status.directories.iter().cloned());
            let expected = next.disks.entry(id.to_string()).or_insert(status.disk);
            if *expected == status.disk
                || changed_disks.entry(*id).or_insert_with(Instant::now).elapsed()
                    > self.storage.abandon_after
            {
                *expected = status.disk;
                changed_disks.remove(id);
            }
        }
        if next != *self.saved() {
            next.save(store)?;
            *self.saved() = next;
        }
        Ok(())
    }

    /// Creates this node's directory in the bucket, or renews its owner object.
    pub(super) async fn create(&self) -> Result<(), Problem> {
        let outcome = self.try_create().await;
        // A later outage does not undo the creation.
        if !matches!(*self.created.borrow(), Some(Ok(()))) {
            self.created.send_replace(Some(outcome.clone()));
        }
        outcome
    }

    async fn try_create(&self) -> Result<(), Problem> {
        // No upload may use the directory while an earlier copy of this node would still recognize the token.
        self.fork_detector.start().await?;
        if self.storage.owner(&self.own).await? != Some(Digest::of(&self.owner)) {
            self.write_owner().await?;
        }
        Ok(())
    }

    /// Returns the time on the object store's clock, which dates all objects, in milliseconds since the Unix epoch.
    pub(super) async fn store_time_ms(&self) -> Result<Option<i64>, Problem> {
        self.write_owner().await?;
        Ok(self.storage.head(&self.owner_key()).await?.map(|owner| owner.last_modified.timestamp_millis()))
    }

    async fn write_owner(&self) -> Result<(), Problem> {
        self.storage.put(&self.owner_key(), self.owner.clone()).await
    }

    fn owner_key(&self) -> String {
        format!("{}/{OWNER}", self.own)
    }
}
