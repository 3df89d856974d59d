//! The state of replication and of the ledger, the feature level, and changes to the set of db nodes.

use dml_core::Scope;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    routes::{REBALANCE, REMOVE_NODE},
    view::{ChangeView, LedgerView, LevelView, NewRebalance, NewRecovery, NewRemoval, ReplicationView},
};
use dml_net_transport::identity::admin_proof::Credential;

use super::Cluster;
use crate::Requester;

#[compile_once]
impl Cluster<'_> {
    /// Reports whether anything is under-replicated.
    pub async fn replication(&self, user: &Requester) -> Result<ReplicationView, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        Ok(cx.worker.link.replication().await?)
    }

    /// Returns the feature level.
    pub fn level(&self, user: &Requester) -> Result<LevelView, Problem> {
        self.0.authorize(user, Scope::Read)?;
        Ok(LevelView::CURRENT)
    }

    /// Starts or continues the removal of a db node.
    pub async fn remove_node(
        &self,
        user: &Requester,
        credential: Option<Credential>,
        request: NewRemoval,
    ) -> Result<ChangeView, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        Ok(cx.worker.link.change_cluster(REMOVE_NODE, &request, credential).await?)
    }

    /// Starts or continues to even out the data on the db nodes.
    pub async fn rebalance(
        &self,
        user: &Requester,
        credential: Option<Credential>,
        request: NewRebalance,
    ) -> Result<ChangeView, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        Ok(cx.worker.link.change_cluster(REBALANCE, &request, credential).await?)
    }

    /// Returns the ledger's state, leader and replicas.
    pub async fn ledger_status(&self, user: &Requester) -> Result<LedgerView, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        cx.worker.link.ledger_status().await
    }

    /// Restarts the ledger on the active db nodes.
    pub async fn recover_ledger(
        &self,
        user: &Requester,
        recovery: NewRecovery,
    ) -> Result<LedgerView, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        cx.worker.link.recover_ledger(&recovery).await
    }
}
