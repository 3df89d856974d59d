//! Recognizes the db nodes that refuse this worker because they speak another protocol.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::{ErrorCode, Member};
use dml_net_protocol::{VERSION, mismatch::ProtocolMismatch, problem::Problem};
use dml_net_transport::{
    handshake::fetch_hello,
    rpc::{RpcError, RpcRequest, call},
};
use hyper::StatusCode;

use super::{Link, table::DbEndpoint};

impl Link {
    /// Sends a request to one node. A node of another protocol counts as silent, so it is tried last until it is upgraded.
    pub(super) async fn send(
        &self,
        node: &DbEndpoint,
        rpc: &RpcRequest,
        idle_timeout: Duration,
    ) -> Result<(StatusCode, Bytes), RpcError> {
        let (status, bytes) = call(&node.peer, rpc, idle_timeout).await?;
        let is_refused = status == StatusCode::FORBIDDEN
            && serde_json::from_slice::<Problem>(&bytes)
                .is_ok_and(|problem| problem.is(ErrorCode::OtherCluster));
        // The refusal is the same for another cluster and for another protocol.
        if is_refused
            && let Ok(Some(hello)) = Box::pin(fetch_hello(&node.peer, None)).await
            && hello.v != VERSION
            && self.shared.cluster.is_none_or(|cluster| cluster == hello.cluster)
        {
            return Err(RpcError::OtherProtocol(self.record_mismatch(node, hello.member, hello.v)));
        }
        Ok((status, bytes))
    }

    /// Describes a node of another protocol, and logs that the first time.
    pub(super) fn record_mismatch(
        &self,
        node: &DbEndpoint,
        member: Member,
        protocol: u32,
    ) -> ProtocolMismatch {
        let id = member.id.to_string();
        let host = self.host_of(&id).unwrap_or_else(|| member.address.ip().to_string());
        let mismatch = ProtocolMismatch { node: id, host: Some(host), protocol };
        if self.lock().mark_mismatched(node.key, &mismatch) {
            tracing::warn!("{mismatch}");
        }
        mismatch
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use axum::{Json, Router, http::HeaderMap, response::IntoResponse, routing::get};
    use dml_core::NodeId;
    use dml_net_transport::{
        discovery::{Discovery, StaticAddresses},
        handshake::{CLUSTER, ClusterId, Hello, PATH},
        peer::{InProcess, Peer},
    };

    use super::*;

    const MEMBER: Member = Member {
        id: NodeId::new(1),
        address: std::net::SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)), 7301),
        generation: 1,
    };

    /// Returns a db node that checks its callers as release 0.5.0 does, and sets `has_served` if one passes.
    fn earlier_node(has_served: Arc<AtomicBool>) -> Router {
        let hello = Hello { v: 4, ..Hello::new(ClusterId::default(), MEMBER) };
        let serve = async move |headers: HeaderMap| {
            if headers.get(CLUSTER).is_some_and(|theirs| *theirs != ClusterId::default().to_string()) {
                return Problem::of(ErrorCode::OtherCluster, "name the cluster").into_response();
            }
            has_served.store(true, Ordering::Relaxed);
            ().into_response()
        };
        Router::new().route(PATH, get(async move || Json(hello))).fallback(serve)
    }

    #[tokio::test(start_paused = true)]
    async fn a_db_node_of_an_earlier_protocol_serves_nothing_until_it_is_upgraded() {
        let has_served = Arc::<AtomicBool>::default();
        let network = InProcess::default();
        network.insert(MEMBER.address, earlier_node(has_served.clone()));
        let discovery = Discovery::new(vec![Box::new(StaticAddresses(vec![MEMBER.address]))]);
        let links = [Link::discover(discovery, network.dial()), Link::new([network.peer(MEMBER.address)])];
        for link in &links {
            let error = link.put_blob("rows").await.unwrap_err().to_string();
            let expected =
                "db-000000000001 on 10.0.0.1 runs an earlier release of DML (protocol 4, not 5): upgrade it";
            assert!(error.contains(expected), "{error}");
            assert!(link.nodes().iter().all(|(_, _, is_active, _)| !is_active));
        }
        let upgraded = || Router::new().fallback(async || ());
        let mixed = Link::new([network.peer(MEMBER.address), Peer::router(upgraded())]);
        assert!(mixed.put_blob("rows").await.is_ok());
        assert!(!has_served.load(Ordering::Relaxed));

        network.insert(MEMBER.address, upgraded());
        for link in &links {
            assert!(link.put_blob("rows").await.is_ok());
        }
    }
}
