//! This node's part in the ledger: none, a pledge, or a running replica, and the durable steps between them.

use std::{sync::Arc, time::Duration};

use dml_core::ledger::LedgerId;
use dml_net_protocol::{problem::Problem, random::random};
use tokio::sync::{Notify, OwnedRwLockWriteGuard, RwLock};

use super::{
    disk::{LedgerDisk, RecordStore, StoredReplica},
    format::{LedgerSnapshot, Members, Pledge, ReplicaId, ReplicaIdentity},
    peers::Peers,
    replica::{Replica, replica_failed},
};

/// The time to wait for a replica to stop. One that is stuck can no longer write, so it may be abandoned.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to this node's part in the ledger. Cloning it is cheap.
#[derive(Clone)]
pub(super) struct LocalState {
    /// Locked for writing during each step, so requests never see one half done.
    standing: Arc<RwLock<Standing>>,
    started: Arc<Notify>,
    peers: Peers,
}

struct Standing {
    identity: ReplicaIdentity,
    replica: Option<Arc<Replica>>,
    disk: LedgerDisk,
}

fn new_identity() -> ReplicaIdentity {
    // 0 is the leader of a ledger's first position.
    ReplicaIdentity { replica: random().max(1), pledge: None }
}

impl LocalState {
    /// Returns the state, and a future that starts the stored replica. Requests wait for that future.
    pub(super) fn new(
        stored: StoredReplica,
        store: Arc<dyn RecordStore>,
        peers: Peers,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        // A new identity is stored only when a ledger is proposed or joined.
        let identity = stored.identity.clone().unwrap_or_else(new_identity);
        let standing = Standing { identity, replica: None, disk: LedgerDisk::new(store, &stored) };
        let local = Self { standing: Arc::new(RwLock::new(standing)), started: Arc::default(), peers };
        let mut standing = local.standing.clone().try_write_owned().expect("nothing else has the lock yet");
        let starter = local.clone();
        let start = async move {
            if let Err(error) = starter.start(&mut standing, stored).await {
                tracing::error!(%error, "failed to start the ledger's replica");
                // Keep the lock, because a node that appeared to have no ledger could help to create a second one.
                std::future::pending::<()>().await;
            }
        };
        (local, start)
    }

    pub(super) async fn current(&self) -> (ReplicaIdentity, Option<Arc<Replica>>) {
        let standing = self.standing.read().await;
        (standing.identity.clone(), standing.replica.clone())
    }

    pub(super) async fn replica(&self) -> Option<Arc<Replica>> {
        self.standing.read().await.replica.clone()
    }

    /// Waits until this node has a replica.
    pub(super) async fn running(&self) -> Arc<Replica> {
        loop {
            let started = self.started.notified();
            if let Some(replica) = self.replica().await {
                return replica;
            }
            started.await;
        }
    }

    /// Runs a step in a task of its own, so that a canceled request cannot interrupt it.
    async fn step<T: Send + 'static, F: Future<Output = Result<T, Problem>> + Send + 'static>(
        &self,
        step: impl FnOnce(Self, OwnedRwLockWriteGuard<Standing>) -> F,
    ) -> Result<T, Problem> {
        let standing = self.standing.clone().write_owned().await;
        tokio::spawn(step(self.clone(), standing)).await.map_err(replica_failed)?
    }

    /// Stores this node's identity, and returns its replica ID.
    pub(super) async fn enlist(&self) -> Result<ReplicaId, Problem> {
        self.step(|_, standing| async move {
            standing.disk.save_identity(&standing.identity).await.map_err(replica_failed)?;
            Ok(standing.identity.replica)
        })
        .await
    }

    /// Pledges to a ledger unless this node has already pledged. Returns the pledge that holds, or `None` if the node
    /// has a replica.
    pub(super) async fn pledge(&self, pledge: Pledge) -> Result<Option<Pledge>, Problem> {
        self.step(|_, mut standing| async move {
            if standing.replica.is_some() {
                return Ok(None);
            }
            if standing.identity.pledge.is_none() {
                let identity = ReplicaIdentity { pledge: Some(pledge), ..standing.identity };
                standing.disk.save_identity(&identity).await.map_err(replica_failed)?;
                standing.identity = identity;
            }
            Ok(standing.identity.pledge.clone())
        })
        .await
    }

    /// Joins the ledger of `snapshot`. A replica of another ledger is discarded only if the snapshot supersedes it, or
    /// if `force` is set.
    pub(super) async fn adopt(&self, snapshot: LedgerSnapshot, force: bool) -> Result<(), Problem> {
        self.step(|local, mut standing| async move {
            let mut identity = ReplicaIdentity { pledge: None, ..standing.identity };
            if let Some(old) = &standing.replica {
                let is_superseded = snapshot.lineage.supersedes(old.lineage.id, old.log.last_position());
                if old.lineage.id == snapshot.lineage.id || !(is_superseded || force) {
                    return Ok(());
                }
                tracing::warn!(old = %old.lineage.id, new = %snapshot.lineage.id, "replacing this node's ledger");
                // The node forgets its votes, so it must not be the same replica if it ever rejoins the old ledger.
                identity = new_identity();
            }
            standing.stop().await;
            local.reset(&mut standing, identity, snapshot).await
        })
        .await
    }

    /// Starts a new ledger from this node's whole log, including its uncommitted end, with this node as the only
    /// voter.
    pub(super) async fn recover(&self) -> Result<(), Problem> {
        self.step(|local, mut standing| async move {
            standing.stop().await;
            let stored = standing.disk.load().await.map_err(replica_failed)?;
            let mut snapshot = stored.snapshot.ok_or_else(|| replica_failed("there is no log to recover"))?;
            stored.entries.values().for_each(|entry| drop(snapshot.apply(entry)));
            let identity = new_identity();
            let members = Members::new(&[(identity.replica, local.peers.me.id)]);
            let snapshot = snapshot.into_successor(LedgerId::new(random()), members);
            tracing::warn!(ledger = %snapshot.lineage.id, index = snapshot.position.index, "recovering the ledger");
            local.reset(&mut standing, identity, snapshot).await
        })
        .await
    }

    /// Starts the replica again from its disk.
    pub(super) async fn restart(&self) -> Result<(), Problem> {
        self.step(|local, mut standing| async move {
            standing.stop().await;
            let stored = standing.disk.load().await.map_err(replica_failed)?;
            local.start(&mut standing, stored).await
        })
        .await
    }

    async fn reset(
        &self,
        standing: &mut Standing,
        identity: ReplicaIdentity,
        snapshot: LedgerSnapshot,
    ) -> Result<(), Problem> {
        let stored = standing.disk.reset(identity.clone(), snapshot).await.map_err(replica_failed)?;
        standing.identity = identity;
        self.start(standing, stored).await
    }

    async fn start(&self, standing: &mut Standing, stored: StoredReplica) -> Result<(), Problem> {
        if let Some(replica) = Replica::start(stored, standing.disk.clone(), self.peers.clone()).await? {
            tracing::debug!(ledger = %replica.lineage.id, "started the ledger's replica");
            standing.replica = Some(Arc::new(replica));
            self.started.notify_waiters();
        }
        Ok(())
    }
}

impl Standing {
    /// Stops the replica and ends its access to the disk. It stays in place until another has started, so that the
    /// node never appears to have no ledger.
    async fn stop(&mut self) {
        if let Some(replica) = &self.replica {
            let _ = tokio::time::timeout(STOP_TIMEOUT, replica.raft.shutdown()).await;
        }
        self.disk = self.disk.take_over().await;
    }
}
