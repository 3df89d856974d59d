//! Asks a db node for the cluster's backlog.

use dml_net_protocol::{
    backlog::CLUSTER_BACKLOG,
    compile_once,
    view::{BacklogQuery, BacklogView},
};
use dml_net_transport::rpc::{JSON, RpcRequest};

use super::{FAST_RETRY_TIMEOUT, Link, LinkError};

#[compile_once]
impl Link {
    #[doc(hidden)]
    pub async fn backlog(&self, pool: &BacklogQuery) -> Result<BacklogView, LinkError> {
        let body = serde_json::to_vec(pool).expect("a query has string keys");
        let bytes =
            self.call(&RpcRequest::post(CLUSTER_BACKLOG, JSON, body.into()), FAST_RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed backlog"))
    }
}
