//! Sends a worker's activity to a db node, and queries that of the cluster.

use dml_net_protocol::compile_once;
use dml_net_transport::{
    rpc::{JSON, RpcRequest},
    telemetry::activity::{
        ActivityQuery, ActivityReport, ActivityResult, QUERY_PATH, QUERY_TIMEOUT, REPORT_PATH,
    },
};

use super::{FAST_RETRY_TIMEOUT, Link, LinkError};

#[compile_once]
impl Link {
    #[doc(hidden)]
    pub async fn report_activity(&self, report: &ActivityReport) -> Result<(), LinkError> {
        let body = serde_json::to_vec(report).expect("a report is plain data");
        self.call(&RpcRequest::post(REPORT_PATH, JSON, body.into()), FAST_RETRY_TIMEOUT).await.map(drop)
    }

    /// Queries the activity of the cluster.
    #[doc(hidden)]
    pub async fn activity(&self, query: &ActivityQuery) -> Result<ActivityResult, LinkError> {
        let body = serde_json::to_vec(query).expect("a query is plain data");
        let rpc = RpcRequest { wait: QUERY_TIMEOUT, ..RpcRequest::post(QUERY_PATH, JSON, body.into()) };
        let bytes = self.call(&rpc, FAST_RETRY_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|_| LinkError::Garbled("a malformed activity history"))
    }
}
