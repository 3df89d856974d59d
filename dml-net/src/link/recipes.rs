//! Finds the nodes that cannot run the current recipe, during a rolling upgrade.

use std::time::Duration;

use dml_core::{node::Request, recipe};
use futures_util::future::join_all;
use hyper::StatusCode;

use super::Link;
use crate::{
    protocol::{routes::RECIPE, view::NodeDetails},
    transport::rpc::{RpcRequest, call},
};

/// Timeout for a db node to state its recipe version.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Link {
    /// Returns a description of a node that is known not to support [`recipe::VERSION`].
    ///
    /// Silence proves nothing. Otherwise a failure would change the recipe, and thus the ID, of a repeated request.
    pub(crate) async fn outdated_node(&self) -> Option<String> {
        let (db_node, worker) = tokio::join!(self.outdated_db_node(), self.outdated_worker());
        db_node.or(worker)
    }

    async fn outdated_db_node(&self) -> Option<String> {
        let nodes = self.lock().possibly_active();
        let probes = nodes.iter().map(async |node| {
            let (status, bytes) = call(&node.peer, &RpcRequest::get(RECIPE), PROBE_TIMEOUT).await.ok()?;
            // Release 0.1.0 does not have the route.
            let version: u32 =
                if status == StatusCode::NOT_FOUND { 1 } else { serde_json::from_slice(&bytes).ok()? };
            (version < recipe::VERSION).then(|| match node.peer.address() {
                Some(address) => format!("the db node at {address}"),
                None => "a db node".into(),
            })
        });
        join_all(probes).await.into_iter().flatten().next()
    }

    async fn outdated_worker(&self) -> Option<String> {
        let response = self.ask_extended(&Request::Workers.into()).await.ok()?;
        let is_outdated = |worker: &NodeDetails| match &worker.resources {
            Some(resources) => resources.recipe < recipe::VERSION,
            // Release 0.1.0 claims work without stating resources. A worker that is known only by its leases, because
            // it claimed through a db node that has failed since, has no slots.
            None => worker.active && worker.slots > 0,
        };
        let worker = NodeDetails::workers(response)?.into_iter().find(is_outdated)?;
        Some(format!("the worker {}", worker.id))
    }
}
