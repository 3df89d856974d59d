//! Asks a db node for quotas and for the space in use.

use dml_core::Digest;
use dml_net_protocol::{
    compile_once,
    space::{CLUSTER_SPACE, MEASURE_TIMEOUT, STORAGE_QUOTA},
    view::{SpaceQuery, SpaceView},
};
use dml_net_transport::rpc::{JSON, RpcRequest};

use super::{Link, LinkError, RETRY_TIMEOUT};

#[compile_once]
impl Link {
    /// Returns an owner's storage quota, unless the ledger has already applied `command`.
    #[doc(hidden)]
    pub async fn storage_quota(
        &self,
        owner: &str,
        command: Option<Digest>,
    ) -> Result<Option<u64>, LinkError> {
        let body = serde_json::to_vec(&(owner, command)).expect("a tuple has no keys");
        let bytes = self.call(&RpcRequest::post(STORAGE_QUOTA, JSON, body.into()), RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed quota"))
    }

    #[doc(hidden)]
    pub async fn space(&self, query: &SpaceQuery) -> Result<SpaceView, LinkError> {
        let body = serde_json::to_vec(query).expect("a query has string keys");
        let request =
            RpcRequest { wait: MEASURE_TIMEOUT, ..RpcRequest::post(CLUSTER_SPACE, JSON, body.into()) };
        let bytes = self.call(&request, RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed report"))
    }
}
