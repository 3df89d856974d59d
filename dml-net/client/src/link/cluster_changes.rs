//! Forwards the requests that check or change the cluster to a db node.

use std::time::Duration;

use axum::http::HeaderValue;
use dml_net_protocol::{
    compile_once,
    routes::REPLICATION,
    view::{ChangeView, ReplicationView},
};
use dml_net_transport::rpc::{JSON, RpcRequest};
use serde::{Serialize, de::DeserializeOwned};

use super::{FAST_RETRY_TIMEOUT, Link, LinkError};

/// The time that a db node may take for the surveys of one request.
const SURVEY_TIME: Duration = Duration::from_secs(10);

#[compile_once]
impl Link {
    #[doc(hidden)]
    pub async fn replication(&self) -> Result<ReplicationView, LinkError> {
        self.call_coordinator(RpcRequest::get(REPLICATION)).await
    }

    /// Sends a request for a change to `path`, on behalf of the user with this credential.
    #[doc(hidden)]
    pub async fn change_cluster(
        &self,
        path: &str,
        request: &impl Serialize,
        credential: Option<HeaderValue>,
    ) -> Result<ChangeView, LinkError> {
        let body = serde_json::to_vec(request).expect("a request has string keys");
        self.call_coordinator(RpcRequest { credential, ..RpcRequest::post(path, JSON, body.into()) }).await
    }

    async fn call_coordinator<T: DeserializeOwned>(&self, rpc: RpcRequest) -> Result<T, LinkError> {
        let bytes = self.call(&RpcRequest { wait: SURVEY_TIME, ..rpc }, FAST_RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed report"))
    }
}
