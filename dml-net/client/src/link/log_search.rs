//! Forwards a log search to a db node.

use dml_net_protocol::{compile_once, routes::CLUSTER_LOG_SEARCH};
use dml_net_transport::{
    rpc::{JSON, RpcRequest},
    telemetry::log_search::{
        LogResults,
        wire::{ClusterSearch, LISTING_TIMEOUT, NODE_TIMEOUT},
    },
};
use hyper::header::HeaderValue;

use super::{FAST_RETRY_TIMEOUT, Link, LinkError};

#[compile_once]
impl Link {
    /// Has a db node search the logs of all nodes, on behalf of the user with this credential.
    #[doc(hidden)]
    pub async fn search_logs(
        &self,
        search: &ClusterSearch,
        credential: Option<HeaderValue>,
    ) -> Result<LogResults, LinkError> {
        let body = serde_json::to_vec(search).expect("a search has string keys");
        let wait = LISTING_TIMEOUT + NODE_TIMEOUT;
        let rpc = RpcRequest { wait, credential, ..RpcRequest::post(CLUSTER_LOG_SEARCH, JSON, body.into()) };
        let bytes = self.call(&rpc, FAST_RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed search result"))
    }
}
