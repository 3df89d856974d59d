//! Requests that depend on owners, and whether those are isolated.

use std::sync::atomic::Ordering;

use dml_core::{
    Revocation,
    node::{Extended, Request, Response},
};
use dml_net_protocol::{
    compile_once,
    ledger::level_too_low,
    routes::{ISOLATION, OWNED},
    view::IsolationView,
};
use dml_net_transport::rpc::RpcRequest;

use super::{Link, LinkError, RETRY_TIMEOUT, is_unknown_route};

#[compile_once]
impl Link {
    /// Returns `true` if new resources are private. Fails if no db node can tell.
    #[doc(hidden)]
    pub async fn is_isolated(&self) -> Result<bool, LinkError> {
        Ok(self.shared.is_isolated.load(Ordering::Relaxed) || self.isolation().await?.is_isolated)
    }

    #[doc(hidden)]
    pub async fn isolation(&self) -> Result<IsolationView, LinkError> {
        let bytes = match self.call(&RpcRequest::get(ISOLATION), RETRY_TIMEOUT).await {
            Err(error) if is_unknown_route(&error) => {
                return self.allow_earlier_nodes().await.map(|()| IsolationView::default());
            }
            bytes => bytes?,
        };
        let view: IsolationView =
            serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed report"))?;
        self.shared.is_isolated.fetch_or(view.is_isolated, Ordering::Relaxed);
        Ok(view)
    }

    /// Sends a request to a db node that knows of owners. Returns `None` if there is none, and an earlier one may serve it.
    pub(super) async fn ask_owned(
        &self,
        request: &Extended<Request>,
    ) -> Result<Option<Extended<Response>>, LinkError> {
        match self.post(OWNED, &request.value, request, None).await {
            Err(error) if is_unknown_route(&error) => self.allow_earlier_nodes().await.map(|()| None),
            response => response.map(Some),
        }
    }

    /// Fails if the cluster is isolated. Earlier db nodes replicate that record without understanding it.
    async fn allow_earlier_nodes(&self) -> Result<(), LinkError> {
        let read = Request::Watch { id: Revocation::isolation().id(), seen: 0, wait_ms: 0 };
        let response: Response = self.post("/v1/ask", &read, &read, None).await?;
        if self.shared.is_isolated.load(Ordering::Relaxed) || matches!(response, Response::Family { .. }) {
            let detail =
                "this cluster isolates its owners, and the reachable db nodes predate that: upgrade them";
            return Err(level_too_low(detail).into());
        }
        Ok(())
    }
}
