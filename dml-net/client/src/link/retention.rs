//! A worker's requests for the plans of cleanups and prunes.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::{Digest, ledger::ContentRef, retention::Plan};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    retention::{DUE, DUE_WAIT, PLAN, PlanRequest, TASK_INPUTS},
};
use dml_net_transport::rpc::{JSON, RpcRequest};

use super::{Link, LinkError, ledger::post};

/// The time that a db node may take to survey all resources.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);

#[compile_once]
impl Link {
    /// Waits for a while, and returns `true` if this worker is to perform a cleanup.
    #[doc(hidden)]
    pub async fn is_cleanup_due(&self) -> Result<bool, LinkError> {
        // The wait starts once the body has been read, and an in-process db node would never read one.
        let rpc = RpcRequest { wait: DUE_WAIT, ..RpcRequest::post(DUE, JSON, Bytes::new()) };
        let bytes = self.ask_rendezvous_node(Digest::of(DUE.as_bytes()), &rpc).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed message"))
    }

    #[doc(hidden)]
    pub async fn task_inputs(&self) -> Result<Vec<ContentRef>, Problem> {
        self.ask_ledger(&post(TASK_INPUTS, &())).await
    }

    #[doc(hidden)]
    pub async fn plan_removals(&self, request: &PlanRequest) -> Result<Plan, Problem> {
        self.ask_ledger(&RpcRequest { wait: PLAN_TIMEOUT, ..post(PLAN, request) }).await
    }
}
