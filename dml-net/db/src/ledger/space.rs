//! Reads of the quotas and of the ledger's space. They use the local replica, so that uploads need no quorum.

use std::{sync::Arc, time::Duration};

use dml_core::{
    Digest,
    ledger::{Ledger, LedgerId},
};
use dml_net_protocol::{space::add_ledger, view::SpaceView};
use tokio::time::timeout;

use super::{LedgerService, replica::Replica};

/// The time for which a read waits for the replica to start, or to have all acknowledged writes.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

impl LedgerService {
    /// Returns the storage quota that applies to an owner's write. None applies to the repetition of a `command`.
    pub(crate) async fn storage_quota(&self, owner: &str, command: Option<Digest>) -> Option<u64> {
        let replica = self.responsive_replica().await?;
        let state = replica.machine.read();
        let is_repeated = command.is_some_and(|id| state.ledger.has_applied(&id));
        state.ledger.quota(owner).storage.filter(|_| !is_repeated)
    }

    /// Waits briefly for the local replica to have all acknowledged writes. Returns `true` if it does.
    pub(crate) async fn catch_up(&self) -> bool {
        matches!(timeout(REPLICA_TIMEOUT, self.context.current_replica()).await, Ok(Ok(_)))
    }

    pub(crate) async fn add_space(&self, view: &mut SpaceView, owner: Option<&str>) {
        let capacity = self.context.options.quota;
        match self.responsive_replica().await {
            Some(replica) => add_ledger(view, &replica.machine.read().ledger, owner, capacity),
            None => add_ledger(view, &Ledger::new(LedgerId::new(0)), owner, capacity),
        }
    }

    /// Returns the local replica, unless it has failed to start. That must not stop datasets and trainings.
    async fn responsive_replica(&self) -> Option<Arc<Replica>> {
        timeout(REPLICA_TIMEOUT, self.context.local.replica()).await.unwrap_or_else(|_| {
            tracing::warn!("the ledger's replica does not respond, so this node applies no storage quotas");
            None
        })
    }
}
