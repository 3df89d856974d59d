//! Asks a db node for the cluster's health and its clocks, and tells it of snapshots.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::ledger::Actor;
use dml_net_protocol::{
    clock::{CLOCKS, ClockReport},
    compile_once,
    health::{HealthReport, REPORT, SNAPSHOT_COMPLETED},
    problem::Problem,
};
use dml_net_transport::rpc::{JSON, RpcRequest};
use tokio::time::timeout;

use super::{FAST_RETRY_TIMEOUT, Link, LinkError};

/// The time limit of a report. It leaves a scrape well within Prometheus's default of 10 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

#[compile_once]
impl Link {
    #[doc(hidden)]
    pub async fn health(&self, user: &Actor) -> Result<HealthReport, Problem> {
        let body = serde_json::to_vec(user).expect("an actor is plain data");
        let rpc = RpcRequest::post(REPORT, JSON, body.into());
        let response = timeout(REPORT_TIMEOUT, self.call(&rpc, FAST_RETRY_TIMEOUT)).await;
        let response = response.map_err(|_| Problem::unavailable("no db node responded in time"))?;
        let bytes = response?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed health report").into())
    }

    #[doc(hidden)]
    pub async fn clocks(&self) -> Result<ClockReport, Problem> {
        let bytes = self.call(&RpcRequest::get(CLOCKS), FAST_RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed clock report").into())
    }

    #[doc(hidden)]
    pub async fn record_snapshot(&self) -> Result<(), Problem> {
        let rpc = RpcRequest::post(SNAPSHOT_COMPLETED, JSON, Bytes::new());
        self.call(&rpc, FAST_RETRY_TIMEOUT).await?;
        Ok(())
    }
}
