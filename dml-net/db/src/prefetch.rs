//! Copies the chunks of an upload to the other db nodes while it continues, so that its record does not wait for all of them.
//!
//! This is only a shortcut: replication fetches whatever is missing, and a chunk that gets no record is collected on every node.
//! The holders of a record are unknown until it exists, so chunks are passed on only if every node will be one.

use std::{sync::Arc, time::Duration};

use axum::{Router, extract::State, http::StatusCode};
use dml_core::{Digest, NodeId};
use dml_net_protocol::{handlers::post, json::Json, problem::Problem};
use dml_net_transport::rpc::{JSON, RpcRequest, call};
use tokio::sync::Semaphore;

use crate::{
    Db,
    dispatch::{refuse_if_slow, store_problem},
    nodes,
};

const PATH: &str = "/v1/prefetch";

/// The size from which a chunk is worth requests of its own.
const MIN_BYTES: usize = 1 << 20;

/// The maximum number of chunks that are being passed on. Further ones are left to replication.
const MAX_CHUNKS: usize = 8;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Prefetcher {
    replication: usize,
    permits: Arc<Semaphore>,
}

impl Prefetcher {
    pub(super) fn new(replication: u32) -> Self {
        Self { replication: replication as usize, permits: Arc::new(Semaphore::new(MAX_CHUNKS)) }
    }
}

pub(super) fn router() -> Router<Db> {
    Router::new().route(PATH, post(prefetch))
}

/// Starts to pass on a chunk that this node has stored.
pub(super) fn spread(db: &Db, digest: Digest, bytes: usize) {
    let Some(sender) = db.state.message_sender.clone().filter(|_| bytes >= MIN_BYTES) else { return };
    let others = sender.active();
    if others.len() >= db.state.prefetcher.replication {
        return;
    }
    let Ok(permit) = db.state.prefetcher.permits.clone().try_acquire_owned() else { return };
    let mut source = db.state.me.id;
    tokio::spawn(async move {
        let _permit = permit;
        // In a chain, each node sends the chunk only once.
        for id in others {
            let Some(peer) = sender.peer(id) else { continue };
            let body = serde_json::to_vec(&(digest, source)).expect("IDs are plain data");
            let response = call(&peer, &RpcRequest::post(PATH, JSON, body.into()), TIMEOUT).await;
            if response.is_ok_and(|(status, _)| status.is_success()) {
                source = id;
            }
        }
    });
}

/// Fetches a chunk from `source`. A node that is slow or short of space waits until it must.
async fn prefetch(
    State(db): State<Db>,
    Json((digest, source)): Json<(Digest, NodeId)>,
) -> Result<StatusCode, Problem> {
    refuse_if_slow(&db)?;
    if nodes::disk(&db).await.is_some_and(|disk| disk.full) {
        return Ok(StatusCode::CONFLICT);
    }
    let missing = db.state.blobs.ensure(vec![digest], u64::MAX, Some(source)).await.map_err(store_problem)?;
    Ok(if missing.is_none() { StatusCode::NO_CONTENT } else { StatusCode::CONFLICT })
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use dml_net_transport::{
        discovery::StaticAddresses,
        peer::{InProcess, Peer},
        rpc::OCTET_STREAM,
    };
    use dml_store::MemoryStore;
    use hyper::Method;
    use tokio::time::sleep;

    use super::*;
    use crate::{Network, Options};

    /// Returns the number of nodes that have a blob, some time after the first has stored it.
    async fn holders(nodes: u8, query: &str) -> usize {
        let routers = InProcess::default();
        let address = |host: u8| SocketAddr::from(([127, 0, 0, host], 7301));
        let start = |host: u8| {
            let dialed = routers.clone();
            let seeds = Box::new(StaticAddresses(vec![address(1)]));
            let network =
                Network { thread: false, ..Network::new(move || dialed.dial(), address(host), vec![seeds]) };
            let options = Options { network: Some(network), ..Options::default() };
            let db = Db::start(Arc::new(MemoryStore::default()), options).unwrap();
            routers.insert(address(host), db.router());
            db
        };
        let dbs = Vec::from_iter((1..=nodes).map(start));
        sleep(Duration::from_secs(8)).await;

        let chunk = vec![7; MIN_BYTES];
        let digest = Digest::of(&chunk);
        let put = RpcRequest::post(format!("/v1/blobs/{digest}{query}"), OCTET_STREAM, chunk.into());
        let put = RpcRequest { method: Method::PUT, ..put };
        let (status, _) = call(&Peer::router(dbs[0].router()), &put, TIMEOUT).await.unwrap();
        assert_eq!(status, StatusCode::NO_CONTENT);
        sleep(Duration::from_secs(5)).await;
        dbs.iter().filter(|db| db.store().blob(digest).unwrap().is_some()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_chunk_precedes_its_record_only_if_every_node_will_hold_it() {
        assert_eq!(holders(3, "?spread=true").await, 3);
        assert_eq!(holders(3, "").await, 1);
        assert_eq!(holders(4, "?spread=true").await, 1);
    }
}
