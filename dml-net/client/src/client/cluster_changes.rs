//! The [`Client`] calls that check replication, remove db nodes and rebalance.

use dml_net_protocol::{
    compile_once,
    routes::{REBALANCE, REMOVE_NODE, REPLICATED, REPLICATION},
    view::{ChangeView, NewRebalance, NewRemoval, ReplicationView},
};
use hyper::Method;

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns the state of replication, which tells whether the next db node may be stopped.
    pub async fn replication(&self) -> Result<ReplicationView, ClientError> {
        self.get(REPLICATION).await
    }

    /// Takes the next step in removing a machine or a db node, and returns the progress. Call it again with the node's ID until the
    /// state is [`Done`](dml_net_protocol::view::ChangeState::Done). Only administrators may.
    pub async fn remove_node(&self, request: &NewRemoval) -> Result<ChangeView, ClientError> {
        self.post(REMOVE_NODE, request).await
    }

    /// Takes the next step in rebalancing, and returns the progress. Call it again until the state is
    /// [`Done`](dml_net_protocol::view::ChangeState::Done). Only administrators may.
    pub async fn rebalance(&self, request: &NewRebalance) -> Result<ChangeView, ClientError> {
        self.post(REBALANCE, request).await
    }

    /// Checks that the cluster has been fully replicated at least once since a db node started. The client must be
    /// connected to that db node, and not to a worker.
    pub async fn replicated_once(&self) -> Result<(), ClientError> {
        self.send_empty(Method::GET, &format!("{REPLICATED}?once=true")).await.map(drop)
    }
}
