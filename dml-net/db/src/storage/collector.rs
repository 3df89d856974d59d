//! Garbage collection in the bucket, by mark and sweep.
//!
//! A prefix is garbage if no replica lists it and no request is about to add it to a record. The first needs a response
//! from every known db node, because an absent one may return with the only replica. The second holds if the prefix is
//! sealed, or if its upload has paused for longer than a worker would accept.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dml_core::NodeId;
use dml_net_protocol::{
    format::span,
    problem::Problem,
    storage::{PrefixReferences, REFERENCES, STATUS, StorageStatus, misconfigured},
};
use dml_net_transport::{
    rpc::{RpcRequest, call},
    storage::{OWNER, SEALED, TOKEN},
};
use futures_util::future::{join_all, try_join_all};
use object_store::ObjectMeta;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{directories::Directories, forks::ensure_unforked};
use crate::{DbState, membership::Membership, unwrap_join};

/// Timeout for another db node to respond.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a node checks whether its deletions have become durable.
const DURABILITY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The status of each active node, or the reason why it cannot take part.
type PeerStatuses = BTreeMap<NodeId, Result<StorageStatus, Problem>>;

/// One pass of the collector on one db node.
pub(super) struct Collector<'a> {
    pub(super) db: &'a DbState,
    pub(super) directories: &'a Arc<Directories>,
}

impl Collector<'_> {
    /// Removes the garbage if this node has the lowest ID. The others only learn directories and check for a fork.
    pub(super) async fn run(&self) -> Result<(), Problem> {
        let statuses = self.learn_directories().await?;
        self.detect_fork().await?;
        let peers = self.peers().await?;
        self.check_statuses(&peers, &statuses)?;
        if peers.iter().any(|peer| *peer < self.db.me.id) {
            return Ok(());
        }
        let mut garbage = self.candidates().await?;
        // These requests follow the listing, so they see the record of every sealed prefix. There are two rounds because a
        // replica could move to a node that has responded from one that has not.
        for _ in 0..2 {
            if !garbage.is_empty() {
                let referenced = self.collect_references().await?;
                garbage.retain(|(prefix, _)| !referenced.contains(prefix));
            }
        }
        if !garbage.is_empty() {
            // A copy may have started, and written some of these objects, since the first check.
            self.detect_fork().await?;
            ensure_unforked(&self.directories.storage, &self.directories.known()).await?;
        }
        for (prefix, objects) in garbage {
            self.remove(&prefix, &objects).await?;
        }
        Ok(())
    }

    async fn detect_fork(&self) -> Result<(), Problem> {
        let local = references(self.db).await?;
        self.directories.fork_detector.check(&local.prefixes).await
    }

    /// Returns the other db nodes. Fails unless all are active.
    async fn peers(&self) -> Result<Vec<NodeId>, Problem> {
        let members =
            self.db.inbox.inspect(|node| node.members().collect::<Vec<_>>()).await.ok_or_else(stopped)?;
        // The state machine learns of a node only once that has responded.
        let mut heard_of = self.db.membership.iter().flat_map(Membership::nodes).map(|node| node.member.id);
        if let Some(unmet) = heard_of.find(|id| members.iter().all(|(member, _)| member.id != *id)) {
            return Err(absent(unmet));
        }
        members
            .into_iter()
            .map(|(member, is_active)| is_active.then_some(member.id).ok_or_else(|| absent(member.id)))
            .collect()
    }

    async fn request<T: DeserializeOwned>(&self, id: NodeId, path: &str) -> Result<T, Problem> {
        let peer =
            self.db.message_sender.as_ref().and_then(|sender| sender.peer(id)).ok_or_else(|| absent(id))?;
        let (_, bytes) = call(&peer, &RpcRequest::get(path), PEER_TIMEOUT).await.map_err(|_| absent(id))?;
        serde_json::from_slice(&bytes).map_err(|_| absent(id))
    }

    /// Learns the directories of the active nodes, and returns their statuses.
    pub(super) async fn learn_directories(&self) -> Result<PeerStatuses, Problem> {
        let active = self.db.message_sender.as_ref().map(|sender| sender.active()).unwrap_or_default();
        let responses =
            join_all(active.iter().map(|peer| self.request::<Option<StorageStatus>>(*peer, STATUS))).await;
        let url = self.directories.storage.url();
        let check = |(peer, response): (NodeId, Result<Option<StorageStatus>, Problem>)| {
            let status = response.and_then(|status| match status.filter(|status| status.url == url) {
                // Data must not go to the directory of a node that would collect without consulting this one.
                Some(status) if !status.members.contains(&self.db.me.id) => Err(absent(peer)),
                Some(status) => Ok(status),
                None => Err(misconfigured(format!(
                    "{peer} does not use {url}: give every node the same --storage"
                ))),
            });
            (peer, status)
        };
        let statuses: PeerStatuses = active.into_iter().zip(responses).map(check).collect();
        let usable: Vec<_> =
            statuses.iter().filter_map(|(peer, status)| Some((*peer, status.clone().ok()?))).collect();
        let directories = self.directories.clone();
        let store = self.db.blobs.store();
        let saved = tokio::task::spawn_blocking(move || directories.learn(&usable, &*store));
        unwrap_join(saved.await).await.map_err(|error| Problem::internal(error.to_string()))?;
        Ok(statuses)
    }

    /// Fails unless every peer uses this bucket, and every node has the disk that the others expect. A node with a
    /// certificate keeps its ID on an empty volume, and would then deny having the records on its real one.
    fn check_statuses(&self, peers: &[NodeId], statuses: &PeerStatuses) -> Result<(), Problem> {
        let mut all =
            vec![(self.db.me.id, self.directories.status(Ok(self.directories.own.clone()), Vec::new()))];
        for peer in peers {
            all.push((*peer, statuses.get(peer).cloned().ok_or_else(|| absent(*peer))??));
        }
        for (id, status) in &all {
            let mut expected = all.iter().filter_map(|(_, other)| other.disks.get(&id.to_string()));
            if expected.any(|disk| *disk != status.disk) {
                let wait = span(self.directories.storage.abandon_after.as_secs());
                let detail =
                    format!("{id} has a new data directory: waiting {wait} in case the old one returns");
                return Err(Problem::unavailable(detail));
            }
        }
        Ok(())
    }

    /// Returns the prefixes that the records of all db nodes list.
    async fn collect_references(&self) -> Result<BTreeSet<String>, Problem> {
        let peers = self.peers().await?;
        let remote = peers.iter().map(|peer| self.request::<PrefixReferences>(*peer, REFERENCES));
        let (local, remote) = tokio::try_join!(references(self.db), try_join_all(remote))?;
        let mut prefixes = BTreeSet::new();
        for mut response in remote.into_iter().chain([local]) {
            if let Some(unknown) =
                response.members.iter().find(|id| **id != self.db.me.id && !peers.contains(id))
            {
                return Err(absent(*unknown));
            }
            prefixes.append(&mut response.prefixes);
        }
        Ok(prefixes)
    }

    /// Returns the sealed and the abandoned prefixes that seem to have no record, with their objects.
    async fn candidates(&self) -> Result<Vec<(String, Vec<ObjectMeta>)>, Problem> {
        let storage = &self.directories.storage;
        let referenced = self.collect_references().await?;
        let mut candidates = Vec::new();
        let mut unsealed = Vec::new();
        for directory in self.directories.known() {
            for prefix in storage.prefixes(&directory).await? {
                if referenced.contains(&prefix) {
                    continue;
                }
                let objects = storage.list(&prefix).await?;
                if objects.iter().any(is_seal) {
                    candidates.push((prefix, objects));
                } else if !objects.is_empty() {
                    unsealed.push((prefix, objects));
                }
            }
        }
        if !unsealed.is_empty()
            && let Some(now_ms) = self.directories.store_time_ms().await?
        {
            let is_old = |object: &ObjectMeta| {
                let age_ms = now_ms.saturating_sub(object.last_modified.timestamp_millis());
                u64::try_from(age_ms)
                    .is_ok_and(|age_ms| Duration::from_millis(age_ms) > storage.abandon_after)
            };
            candidates.extend(unsealed.into_iter().filter(|(_, objects)| objects.iter().all(is_old)));
        }
        Ok(candidates)
    }

    /// Removes this node's directory with all that it holds.
    pub(super) async fn remove_own_directory(&self) -> Result<(), Problem> {
        let Directories { storage, own, .. } = &**self.directories;
        for prefix in storage.prefixes(own).await? {
            self.remove(&prefix, &storage.list(&prefix).await?).await?;
        }
        storage.delete(own, &[OWNER.into(), TOKEN.into()]).await
    }

    async fn remove(&self, prefix: &str, objects: &[ObjectMeta]) -> Result<(), Problem> {
        let names = objects.iter().filter_map(|object| object.location.filename()).map(String::from);
        let (seal, chunks): (Vec<_>, Vec<_>) = names.partition(|name| name == SEALED);
        // The seal goes last, so that the next pass completes an interrupted removal.
        self.directories.storage.delete(prefix, &chunks).await?;
        self.directories.storage.delete(prefix, &seal).await?;
        let bytes: u64 = objects.iter().map(|object| object.size).sum();
        tracing::info!(prefix, bytes, "removed unused objects from the bucket");
        Ok(())
    }
}

/// Returns the prefixes that a node's records list, once a crash can no longer bring back any others.
pub(super) async fn references(db: &DbState) -> Result<PrefixReferences, Problem> {
    let read = |node: &dml_core::Node| {
        let prefixes = node.prefixes().map(String::from).collect();
        let members = node.members().map(|(member, _)| member.id).collect();
        (PrefixReferences { prefixes, members }, node.latest_write())
    };
    let (references, write) = db.inbox.inspect(read).await.ok_or_else(stopped)?;
    let durable = async {
        while !db.inbox.inspect(move |node| node.is_write_durable(write)).await.ok_or_else(stopped)? {
            sleep(DURABILITY_POLL_INTERVAL).await;
        }
        Ok(references)
    };
    let stalled = |_| Problem::unavailable(format!("{} cannot write to its disk", db.id));
    tokio::time::timeout(PEER_TIMEOUT, durable).await.map_err(stalled)?
}

fn is_seal(object: &ObjectMeta) -> bool {
    object.location.filename() == Some(SEALED)
}

fn absent(id: NodeId) -> Problem {
    Problem::unavailable(format!(
        "{id} has not confirmed which objects it needs: if it is gone for good, run `dml cluster remove {id}`"
    ))
}

fn stopped() -> Problem {
    Problem::unavailable("this db node has stopped")
}
