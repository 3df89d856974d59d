//! Reads of the whole ledger for snapshots. They use the local replica, so that the state crosses the network only once.

use std::sync::Arc;

use dml_core::{Digest, ledger::Key};
use dml_net_protocol::{
    backup::{ExportRequest, LEVEL, LedgerExport},
    ledger::REQUEST_TIMEOUT,
    problem::Problem,
};

use super::{
    context::Context,
    message::ReplicaRequest,
    replica::{Replica, replica_failed},
    requests::ask_leader,
};

/// Returns an index at which the state has all acknowledged writes, if this replica is the leader.
pub(super) async fn read_index(replica: &Replica) -> Result<u64, Problem> {
    replica.confirm_leadership().await?;
    Ok(replica.machine.read().position.index)
}

impl Context {
    pub(super) async fn export(&self, request: ExportRequest) -> Result<LedgerExport, Problem> {
        let replica =
            if request.is_stale { self.local.replica().await } else { self.current_replica().await? };
        let items = replica.map(|replica| replica.machine.read().ledger.export(&request.actor));
        Ok(LedgerExport { level: LEVEL, actor: request.actor, items: items.unwrap_or_default() })
    }

    /// Returns `true` if the item under a key refers to a content record.
    pub(super) async fn refers(&self, key: &Key, content: Digest) -> Result<bool, Problem> {
        let refers = |replica: Arc<Replica>| {
            replica.machine.read().ledger.contents_of(key).any(|own| own.id == content)
        };
        Ok(self.local.replica().await.is_some_and(refers)
            || self.current_replica().await?.is_some_and(refers))
    }

    /// Returns the local replica once it has applied all acknowledged writes, or `None` if there is no ledger.
    pub(super) async fn current_replica(&self) -> Result<Option<Arc<Replica>>, Problem> {
        let attempt = || async {
            let Some(replica) = self.find_or_create(false).await? else { return Ok(None) };
            let index = match self.leader_of(&replica)? {
                leader if leader == replica.id => read_index(&replica).await?,
                leader => ask_leader(&replica, leader, ReplicaRequest::ReadIndex).await?,
            };
            let mut applied = replica.raft.data_metrics();
            applied
                .wait_for(|_| replica.machine.read().position.index >= index)
                .await
                .map_err(replica_failed)?;
            Ok(Some(replica))
        };
        self.retry(REQUEST_TIMEOUT, attempt).await
    }
}
