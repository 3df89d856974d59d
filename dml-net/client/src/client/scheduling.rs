//! The [`Client`] calls that read the resources of workers and their backlog.

use dml_net_protocol::{
    compile_once,
    routes::escape,
    view::{BacklogQuery, BacklogView, NodeDetails, Page, RoutingDetails},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns the nodes of the cluster, with the labels and the memory of the workers.
    pub async fn list_nodes(&self) -> Result<Vec<NodeDetails>, ClientError> {
        Ok(self.get::<Page<NodeDetails>>("/v1/nodes").await?.items)
    }

    /// Returns the work that waits or runs, and the number of workers that a pool needs for it.
    pub async fn backlog(&self, pool: &BacklogQuery) -> Result<BacklogView, ClientError> {
        self.get(&format!("/v1/backlog{}", pool.query())).await
    }

    /// Returns the replicas, owner and leases of a resource, and the requirements of its waiting jobs.
    pub async fn get_routing(&self, name: &str) -> Result<RoutingDetails, ClientError> {
        self.get(&format!("/v1/routing/{}", escape(name))).await
    }
}
