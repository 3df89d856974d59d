//! Asks a db node whether owners are isolated.

use std::sync::atomic::Ordering;

use dml_net_protocol::{compile_once, routes::ISOLATION, view::IsolationView};
use dml_net_transport::rpc::RpcRequest;

use super::{Link, LinkError, RETRY_TIMEOUT};

#[compile_once]
impl Link {
    /// Returns `true` if new resources are private. Fails if no db node can tell.
    #[doc(hidden)]
    pub async fn is_isolated(&self) -> Result<bool, LinkError> {
        Ok(self.shared.is_isolated.load(Ordering::Relaxed) || self.isolation().await?.is_isolated)
    }

    #[doc(hidden)]
    pub async fn isolation(&self) -> Result<IsolationView, LinkError> {
        let bytes = self.call(&RpcRequest::get(ISOLATION), RETRY_TIMEOUT).await?;
        let view: IsolationView =
            serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed report"))?;
        self.shared.is_isolated.fetch_or(view.is_isolated, Ordering::Relaxed);
        Ok(view)
    }
}
