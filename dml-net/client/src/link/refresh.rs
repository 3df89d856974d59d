//! Background refresh of the node table: polls discovery for addresses, queries db nodes for their peers, and
//! probes unresponsive nodes.

use std::{net::SocketAddr, sync::Weak, time::Duration};

use dml_net_protocol::{
    problem::Problem,
    routes::REVOKED,
    view::{NodeList, NodeView, Role},
};
use dml_net_transport::{
    discovery::{Discovery, address_cache::is_valid_node_address},
    handshake::{ClusterId, HandshakeOutcome, greet},
    identity::RevocationList,
    peer::Dialer,
    rpc::{RpcRequest, call},
};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Link, LinkState, table::DbEndpoint};

/// Normal interval between refreshes.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval while no node is active, and for [`FAST_ROUNDS`] rounds after a new node is found. That node
/// knows other nodes, or soon will, and may fail before the next normal refresh.
const FAST_INTERVAL: Duration = Duration::from_secs(1);
const FAST_ROUNDS: u32 = 10;

/// Interval between peer lists while the responses to a busy worker's long polls confirm the table.
const CONFIRMED_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum interval between refreshes, however many nodes fail.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for a db node to list its peers. A node that exceeds it is considered failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are tried in each attempt to get a peer list.
const MAX_LIST_ATTEMPTS: usize = 3;

/// Maximum number of nodes probed concurrently.
const MAX_PROBES: usize = 16;

/// Refreshes the table until the link is dropped.
pub(super) async fn run(shared: Weak<LinkState>, discovery: Discovery, dial: Dialer) {
    let seed = std::hash::RandomState::new();
    // Each worker orders the nodes differently, so that workers do not all start with the same node.
    let rank = |address: SocketAddr| std::hash::BuildHasher::hash_one(&seed, address);
    let mut next_discovery = Instant::now();
    let mut listed_at = Instant::now();
    let mut was_disconnected = None;
    let mut fast_rounds_left = 0;
    loop {
        let Some(link) = shared.upgrade().map(|shared| Link { shared, is_balanced: false }) else { return };
        let add = |addresses: Vec<SocketAddr>| {
            addresses.into_iter().filter(|address| link.add(*address, &dial, rank(*address))).count()
        };
        let find = async {
            if Instant::now() < next_discovery {
                return 0;
            }
            let addresses = discovery.refresh().await;
            if let [only] = addresses[..]
                && only.ip().is_loopback()
            {
                link.set_local_db(only);
            }
            let found = add(addresses);
            next_discovery = Instant::now() + discovery.pause();
            if found > 0 {
                // Probe the new nodes all at once, so that requests prefer those that respond.
                link.probe(dial.cluster()).await;
            }
            found
        };
        let learn = async {
            if listed_at.elapsed() < CONFIRMED_INTERVAL && link.lock().is_confirmed(Instant::now()) {
                return 0;
            }
            listed_at = Instant::now();
            let (addresses, ()) = tokio::join!(link.neighbors(), link.check_home());
            add(addresses)
        };
        let (found, learned) = tokio::join!(find, learn);
        // Query newly discovered nodes immediately.
        let learned = if found > 0 { learned + add(link.neighbors().await) } else { learned };
        fast_rounds_left = if found + learned > 0 { FAST_ROUNDS } else { fast_rounds_left.saturating_sub(1) };
        link.probe(dial.cluster()).await;
        if let Some(revoked) = dial.revoked() {
            link.fetch_revocations(revoked).await;
        }
        let disconnected = !link.lock().any_active();
        if disconnected != was_disconnected.unwrap_or(!disconnected) {
            link.log_connectivity(disconnected);
        }
        was_disconnected = Some(disconnected);
        if disconnected {
            next_discovery = next_discovery.min(Instant::now() + FAST_INTERVAL);
        }
        let departure = link.shared.departure.clone();
        // Do not keep the link alive while sleeping.
        drop(link);
        tokio::time::sleep(MIN_INTERVAL).await;
        let _ = tokio::time::timeout(
            if disconnected || fast_rounds_left > 0 { FAST_INTERVAL } else { INTERVAL },
            departure.notified(),
        )
        .await;
    }
}

impl Link {
    /// Adds an address to the table. Returns true if it is new. Waiting requests are woken only once the node
    /// responds, so that they do not go to a stopped one.
    fn add(&self, address: SocketAddr, dial: &Dialer, rank: u64) -> bool {
        let mut table = self.lock();
        if table.contains(address) {
            return false;
        }
        tracing::debug!(%address, "discovered a db node address");
        table.insert(Some(address), dial.peer(address), rank, Instant::now());
        true
    }

    fn log_connectivity(&self, disconnected: bool) {
        let known = self.nodes().len();
        if disconnected {
            tracing::warn!(known, "no db node is responding; searching for one");
        } else {
            tracing::info!(known, "connected to a db node");
        }
    }

    /// Requests the peer list from a db node, and returns the new addresses. This also detects a db node that
    /// hangs during a long poll.
    async fn neighbors(&self) -> Vec<SocketAddr> {
        let nodes = self.lock().by_preference();
        for node in nodes.iter().take(MAX_LIST_ATTEMPTS) {
            if let Some(NodeList { page, has_removals }) = self.list_nodes(node).await {
                let views = page.items;
                let now = Instant::now();
                let mut table = self.lock();
                table.mark_connected(&views);
                if has_removals {
                    table.retire_unlisted(&views);
                }
                let is_remote = node.address.is_some_and(|address| !address.ip().is_loopback());
                let learned = views.iter().filter(|view| view.role == Role::Db).filter_map(|view| {
                    let address: SocketAddr =
                        view.address.as_deref()?.trim_start_matches("http://").parse().ok()?;
                    // A loopback address on another machine means something else on this one.
                    let usable = is_valid_node_address(address) && !(is_remote && address.ip().is_loopback());
                    (usable && table.record_gossip(&view.id, address, view.active, now)).then_some(address)
                });
                return learned.collect();
            }
        }
        Vec::new()
    }

    /// Detects a home node that hangs during a long poll, unless [`Self::neighbors`] does.
    async fn check_home(&self) {
        let preferred = self.candidates().first().map(|node| node.key);
        let home = self.balanced().candidates().into_iter().next();
        if let Some(home) = home.filter(|home| Some(home.key) != preferred) {
            self.list_nodes(&home).await;
        }
    }

    /// Fetches the names of revoked certificates. It queries multiple nodes, because a node would not report
    /// the revocation of its own certificate.
    async fn fetch_revocations(&self, revoked: &RevocationList) {
        let nodes = self.lock().by_preference();
        let lists = nodes.iter().take(MAX_PROBES).map(async |node| {
            let response = call(&node.peer, &RpcRequest::get(REVOKED), REQUEST_TIMEOUT).await.ok();
            response.and_then(|(_, bytes)| serde_json::from_slice::<Vec<String>>(&bytes).ok())
        });
        revoked.extend(join_all(lists).await.into_iter().flatten().flatten());
    }

    async fn list_nodes(&self, node: &DbEndpoint) -> Option<NodeList<NodeView>> {
        let rpc = RpcRequest::get("/v1/nodes?dbs=true");
        match self.send(node, &rpc, REQUEST_TIMEOUT).await {
            Ok((status, bytes)) if status.is_client_error() => {
                let problem = serde_json::from_slice::<Problem>(&bytes).ok()?;
                if self.lock().refused(node.key) {
                    let node = node.peer.address();
                    tracing::warn!(node, why = problem.detail, "db node rejected this worker");
                }
                None
            }
            Ok((_, bytes)) => {
                let list = serde_json::from_slice(&bytes).ok()?;
                self.answered(node.key, node.address);
                Some(list)
            }
            Err(error) => {
                tracing::debug!(node = node.peer.address(), silence = %error, "db node is not responding");
                self.failed(node.key, node.address);
                None
            }
        }
    }

    /// Performs a handshake with the nodes that are due for a probe.
    async fn probe(&self, cluster: ClusterId) {
        let nodes = self.lock().due(Instant::now(), MAX_PROBES);
        let probe = async |node: DbEndpoint| match greet(&node.peer, cluster, None).await {
            Ok(HandshakeOutcome::Member(member) | HandshakeOutcome::Later(member)) => {
                self.lock().set_id(node.key, member.id.to_string());
                self.answered(node.key, node.address);
            }
            // No valid handshake. If the peer is a db node after all, serving a request will mark it as
            // active.
            Ok(HandshakeOutcome::Stranger) => {}
            Ok(HandshakeOutcome::OtherProtocol(member, protocol)) => {
                self.record_mismatch(&node, member, protocol);
                self.failed(node.key, node.address);
            }
            Ok(HandshakeOutcome::Foreign) => {
                if self.lock().mark_foreign(node.key) {
                    let node = node.peer.address();
                    tracing::warn!(node, "ignoring a db node of another cluster");
                }
                self.failed(node.key, node.address);
            }
            Err(_) => self.failed(node.key, node.address),
        };
        join_all(nodes.into_iter().map(probe)).await;
    }
}
