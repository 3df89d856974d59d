//! Fetches the audit events that db nodes hold.

use std::time::Duration;

use dml_net_protocol::{
    audit::{NodeEvent, OUTBOX},
    compile_once,
};
use dml_net_transport::rpc::call;
use futures_util::future::join_all;

use super::{Link, ledger::post};

const OUTBOX_TIMEOUT: Duration = Duration::from_secs(2);

#[compile_once]
impl Link {
    /// Lets the db nodes forget the `collected` events, and returns the others. A node that is silent keeps its own.
    #[doc(hidden)]
    pub async fn node_events(&self, collected: Vec<i64>) -> Vec<NodeEvent> {
        let rpc = post(OUTBOX, &collected);
        let nodes = self.lock().possibly_active();
        let requests: Vec<_> = nodes.iter().map(|node| call(&node.peer, &rpc, OUTBOX_TIMEOUT)).collect();
        let responses = join_all(requests).await.into_iter().flatten();
        responses
            .filter_map(|(_, bytes)| serde_json::from_slice::<Vec<NodeEvent>>(&bytes).ok())
            .flatten()
            .collect()
    }
}
