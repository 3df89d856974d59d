//! A worker's table of known db nodes, including unresponsive ones. It tracks their health and decides the
//! order in which to try them. It performs no I/O.

use std::{cmp::Reverse, collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use dml_core::Digest;
use dml_net_protocol::{mismatch::ProtocolMismatch, view::NodeView};
use dml_net_transport::peer::Peer;
use tokio::{sync::Notify, time::Instant};

/// Maximum number of nodes in the table. The node that has been unresponsive for longest is evicted first.
const MAX_NODES: usize = 256;

/// Maximum number of unresponsive nodes that are tried after all others.
const MAX_FAILED_CANDIDATES: usize = 8;

/// Gossip that a node is inactive is ignored for this long after the node responded to this worker.
const GOSSIP_GRACE: Duration = Duration::from_secs(10);

/// Time after a node's last response at which it is probed.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Probe delay after a failure. It doubles with each failure, up to the maximum.
const MIN_PROBE_BACKOFF: Duration = Duration::from_secs(1);
const MAX_PROBE_BACKOFF: Duration = Duration::from_secs(60);

/// Time for which a node is not the home node after it has failed a request that another could serve.
const AVOIDANCE: Duration = Duration::from_secs(30);

/// Time for which a db node's count of the active nodes is trusted. A busy worker gets the next one sooner.
const CONFIRMATION_TTL: Duration = Duration::from_secs(6);

/// A snapshot of a db node's entry, used to send it a request.
#[derive(Clone)]
pub(super) struct DbEndpoint {
    pub(super) key: u64,
    pub(super) address: Option<SocketAddr>,
    pub(super) peer: Peer,
    /// Notified when the node fails while another is active, so that long polls can fail over.
    pub(super) abandoned: Arc<Notify>,
    /// True if the node responded to the last request.
    pub(super) active: bool,
}

struct NodeEntry {
    node: DbEndpoint,
    id: Option<String>,
    /// True if the last handshake showed that the node belongs to another cluster.
    foreign: bool,
    /// True if the node was last found to have been removed from the cluster. This matters only while it is inactive.
    retired: bool,
    /// True if the node's rejection of this worker has been logged.
    refused: bool,
    /// True once a request or gossip has shown whether the node is active.
    health_known: bool,
    /// Time of the last response.
    last_response: Option<Instant>,
    /// Time at which the node was added.
    added_at: Instant,
    /// Sequence number of the last request that the node served, or 0 if none.
    last_served: u64,
    /// Tie-breaker for nodes that have not served a request. The eligible node with the lowest is the home node.
    rank: u64,
    /// True if the preferred node lists this one as active. Otherwise it may not see the jobs submitted through that node.
    connected: bool,
    avoided_until: Instant,
    /// The other protocol that the node has been found to speak since its last response.
    other_protocol: Option<u32>,
    /// Number of failures since the last response.
    failures: u32,
    probe_at: Instant,
}

/// The known db nodes and their health.
#[derive(Default)]
pub(super) struct NodeTable {
    rows: Vec<NodeEntry>,
    last_key: u64,
    served_count: u64,
    /// The number of active nodes according to the home node, and the time of that report.
    confirmed: Option<(usize, Instant)>,
    /// The address of the node on the worker's own machine.
    pub(super) local_address: Option<SocketAddr>,
}

impl NodeTable {
    /// Adds a node and returns its key.
    pub(super) fn insert(&mut self, address: Option<SocketAddr>, peer: Peer, rank: u64, now: Instant) -> u64 {
        self.last_key += 1;
        let abandoned = Arc::default();
        let node = DbEndpoint { key: self.last_key, address, peer, abandoned, active: false };
        self.rows.push(NodeEntry {
            node,
            id: None,
            foreign: false,
            retired: false,
            refused: false,
            health_known: false,
            last_response: None,
            added_at: now,
            last_served: 0,
            rank,
            connected: false,
            avoided_until: now,
            other_protocol: None,
            failures: 0,
            probe_at: now,
        });
        if self.rows.len() > MAX_NODES {
            self.evict();
        }
        self.last_key
    }

    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.rows.iter().any(|row| row.node.address == Some(address))
    }

    /// Returns the nodes in the order in which to try them: active nodes, starting with the one that last
    /// served a request, then nodes of unknown health, then some of the failed nodes.
    pub(super) fn by_preference(&self) -> Vec<DbEndpoint> {
        let preference = |row: &&NodeEntry| {
            let class = if row.node.active {
                0
            } else if row.health_known {
                2
            } else {
                1
            };
            (class, Reverse(row.last_served), row.rank)
        };
        let mut rows: Vec<&NodeEntry> = self.rows.iter().filter(|row| !row.foreign).collect();
        rows.sort_by_key(preference);
        let has_failed = |row: &NodeEntry| row.health_known && !row.node.active;
        let first_failed = rows.iter().position(|row| has_failed(row)).unwrap_or(rows.len());
        rows.truncate(first_failed + MAX_FAILED_CANDIDATES);
        rows.into_iter().map(|row| row.node.clone()).collect()
    }

    /// Returns the node on the worker's own machine, if it is active.
    pub(super) fn local(&self) -> Option<DbEndpoint> {
        let local =
            self.rows.iter().find(|row| row.node.address.is_some() && row.node.address == self.local_address);
        local.filter(|row| row.node.active && !row.foreign).map(|row| row.node.clone())
    }

    /// Like [`Self::by_preference`], but starts with the home node. Ranks are random and fixed, so a failure moves only
    /// that node's workers, and they return with it.
    pub(super) fn home_first(&self, now: Instant) -> Vec<DbEndpoint> {
        let is_eligible = |row: &&NodeEntry| row.node.active && row.connected && row.avoided_until <= now;
        let home = self.rows.iter().filter(is_eligible).min_by_key(|row| row.rank).map(|row| row.node.key);
        let mut nodes = self.by_preference();
        nodes.sort_by_key(|node| Some(node.key) != home);
        nodes
    }

    /// Keeps a node from being the home node for a while.
    pub(super) fn avoid(&mut self, key: u64, now: Instant) {
        if let Some(row) = self.row(key) {
            row.avoided_until = now + AVOIDANCE;
        }
    }

    /// Records the nodes that the preferred node lists. Aborts the long polls on those that it has lost, which would miss
    /// new jobs.
    pub(super) fn mark_connected(&mut self, listed: &[NodeView]) {
        for row in &mut self.rows {
            let is_connected = listed.iter().any(|view| view.active && row.id.as_ref() == Some(&view.id));
            if row.connected && !is_connected {
                row.node.abandoned.notify_waiters();
            }
            row.connected = is_connected;
        }
    }

    /// Records the home node's count of the active nodes.
    pub(super) fn confirm(&mut self, active_nodes: usize, now: Instant) {
        self.confirmed = Some((active_nodes, now));
    }

    /// Returns true if the home node has just counted as many active nodes as this table has.
    pub(super) fn is_confirmed(&self, now: Instant) -> bool {
        let usable = self.rows.iter().filter(|row| row.node.active && row.connected);
        let ids: BTreeSet<_> = usable.map(|row| &row.id).collect();
        self.confirmed.is_some_and(|(count, at)| count == ids.len() && now < at + CONFIRMATION_TTL)
    }

    pub(super) fn has_preferred(&self) -> bool {
        self.served_count > 0
    }

    /// Returns the nodes of this cluster that are not known to have failed.
    pub(super) fn possibly_active(&self) -> Vec<DbEndpoint> {
        let rows = self.rows.iter().filter(|row| !row.foreign && (row.node.active || !row.health_known));
        rows.map(|row| row.node.clone()).collect()
    }

    /// Selects the node for `name` by rendezvous hashing, so that all workers that know the same nodes select
    /// the same one (Thaler and Ravishankar 1998, "Using Name-Based Mappings to Increase Hit Rates").
    pub(super) fn rendezvous_node(&self, name: Digest) -> Option<DbEndpoint> {
        let rows = self.rows.iter().filter(|row| !row.foreign && (row.node.active || !row.health_known));
        // Prefer the ID: other workers may know the node by another address, and an in-process node has none.
        let hash_key = |row: &NodeEntry| {
            let address = || row.node.address.map_or_else(|| row.rank.to_string(), |at| at.to_string());
            row.id.clone().unwrap_or_else(address)
        };
        let weight = |row: &&NodeEntry| name.child(&hash_key(row));
        rows.max_by_key(weight).map(|row| row.node.clone())
    }

    pub(super) fn any_active(&self) -> bool {
        self.rows.iter().any(|row| row.node.active)
    }

    /// Records a response from a node. Returns true if the node was inactive.
    pub(super) fn answered(&mut self, key: u64, now: Instant) -> bool {
        let Some(row) = self.row(key) else { return false };
        let was_inactive = !row.node.active;
        row.node.active = true;
        row.health_known = true;
        row.last_response = Some(now);
        row.other_protocol = None;
        row.failures = 0;
        row.probe_at = now + IDLE_PROBE_INTERVAL;
        was_inactive
    }

    /// Records that a node served a request, so that it is tried first next time.
    pub(super) fn mark_preferred(&mut self, key: u64) {
        self.served_count += 1;
        let served_count = self.served_count;
        if let Some(row) = self.row(key) {
            row.last_served = served_count;
        }
    }

    /// Records that a node did not respond. If another node is active, aborts the long polls on this one.
    pub(super) fn failed(&mut self, key: u64, now: Instant) {
        let others = self.rows.iter().any(|row| row.node.key != key && row.node.active);
        let Some(row) = self.row(key) else { return };
        row.node.active = false;
        row.health_known = true;
        row.probe_at =
            now + (MIN_PROBE_BACKOFF * 2u32.saturating_pow(row.failures.min(10))).min(MAX_PROBE_BACKOFF);
        row.failures = row.failures.saturating_add(1);
        if others {
            row.node.abandoned.notify_waiters();
        }
    }

    /// Records the ID from a node's handshake.
    pub(super) fn set_id(&mut self, key: u64, id: String) {
        if let Some(row) = self.row(key) {
            row.id = Some(id);
            row.foreign = false;
        }
    }

    /// Marks a node as belonging to another cluster, which excludes it from requests. Returns true if it was
    /// not already marked.
    pub(super) fn mark_foreign(&mut self, key: u64) -> bool {
        self.row(key).is_some_and(|row| !std::mem::replace(&mut row.foreign, true))
    }

    /// Records that a node speaks another protocol. Returns true if that is news.
    pub(super) fn mark_mismatched(&mut self, key: u64, mismatch: &ProtocolMismatch) -> bool {
        self.set_id(key, mismatch.node.clone());
        self.row(key)
            .is_some_and(|row| row.other_protocol.replace(mismatch.protocol) != Some(mismatch.protocol))
    }

    /// Records that a node rejects this worker. Returns true the first time.
    pub(super) fn refused(&mut self, key: u64) -> bool {
        self.row(key).is_some_and(|row| !std::mem::replace(&mut row.refused, true))
    }

    /// Records one db node's report on whether another is active.
    ///
    /// Returns true if the address should be added to the table. It should not if the node is already active
    /// under another address, which may be the only one that is reachable from here.
    pub(super) fn record_gossip(
        &mut self,
        id: &str,
        address: SocketAddr,
        active: bool,
        now: Instant,
    ) -> bool {
        let Some(row) = self.rows.iter_mut().find(|row| row.node.address == Some(address)) else {
            return !self.rows.iter().any(|row| row.node.active && row.id.as_deref() == Some(id));
        };
        let fresh = row.last_response.is_some_and(|at| now < at + GOSSIP_GRACE);
        if active && !row.node.active {
            // The node may be reachable for others but not for this worker, so probe it first.
            row.probe_at = row.probe_at.min(now + MIN_PROBE_BACKOFF);
        } else if !active && !fresh {
            row.node.active = false;
            row.health_known = true;
        }
        false
    }

    /// Marks the nodes that a db node no longer lists as removed. Their addresses are still probed, because new nodes may
    /// take them.
    pub(super) fn retire_unlisted(&mut self, listed: &[NodeView]) {
        for row in &mut self.rows {
            let address = row.node.address.map(|address| address.to_string());
            row.retired = !listed.iter().any(|view| {
                let listed_address =
                    view.address.as_deref().map(|address| address.trim_start_matches("http://"));
                row.id.as_ref() == Some(&view.id) || address.is_some() && address.as_deref() == listed_address
            });
        }
    }

    /// Returns up to `limit` nodes that are due for a probe, and postpones their next probe.
    pub(super) fn due(&mut self, now: Instant, limit: usize) -> Vec<DbEndpoint> {
        let due =
            self.rows.iter_mut().filter(|row| row.probe_at <= now || row.id.is_none() && row.node.active);
        let mut probed = Vec::new();
        for row in due.take(limit) {
            row.probe_at = now + MIN_PROBE_BACKOFF;
            probed.push(row.node.clone());
        }
        probed
    }

    /// Returns all nodes as `(ID, address, active, time since the last response)`. A node with several
    /// addresses is listed once, and a removed one is left out.
    pub(super) fn all(&self, now: Instant) -> Vec<(Option<String>, Option<String>, bool, Duration)> {
        let better = |row: &NodeEntry, than: &NodeEntry| {
            (row.node.active, row.last_response, Reverse(row.node.key))
                > (than.node.active, than.last_response, Reverse(than.node.key))
        };
        let is_best_entry = |row: &&NodeEntry| {
            let same = |other: &&NodeEntry| row.id.is_some() && row.id == other.id;
            !self.rows.iter().filter(same).any(|other| better(other, row))
        };
        let summarize = |row: &NodeEntry| {
            let age = now.saturating_duration_since(row.last_response.unwrap_or(row.added_at));
            (row.id.clone(), row.node.peer.address().map(Into::into), row.node.active, age)
        };
        self.rows
            .iter()
            .filter(|row| row.node.active || !row.retired)
            .filter(is_best_entry)
            .map(summarize)
            .collect()
    }

    fn row(&mut self, key: u64) -> Option<&mut NodeEntry> {
        self.rows.iter_mut().find(|row| row.node.key == key)
    }

    fn evict(&mut self) {
        let last = self.rows.len() - 1;
        let oldest =
            self.rows[..last].iter().enumerate().min_by_key(|(_, row)| (row.node.active, row.last_response));
        if let Some((at, _)) = oldest {
            self.rows.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;

    fn at(n: u16) -> SocketAddr {
        ([10, 0, 0, 1], n).into()
    }

    fn table(nodes: u16, now: Instant) -> (NodeTable, Vec<u64>) {
        let mut table = NodeTable::default();
        let put = |n| table.insert(Some(at(n)), Peer::router(Router::new()), n.into(), now);
        let keys = (0..nodes).map(put).collect();
        (table, keys)
    }

    fn order(table: &NodeTable) -> Vec<u16> {
        table
            .by_preference()
            .iter()
            .map(|node| node.address.expect("test nodes have addresses").port())
            .collect()
    }

    #[test]
    fn the_last_serving_node_is_first_and_failed_nodes_are_last() {
        let now = Instant::now();
        let (mut table, keys) = table(4, now);
        assert_eq!(order(&table), [0, 1, 2, 3]);
        table.answered(keys[2], now);
        table.mark_preferred(keys[2]);
        table.answered(keys[3], now);
        assert_eq!(order(&table), [2, 3, 0, 1]);
        table.failed(keys[2], now);
        table.failed(keys[0], now);
        assert_eq!(order(&table), [3, 1, 2, 0]);
        assert!(table.answered(keys[2], now), "the node has recovered");
        assert!(!table.answered(keys[2], now));
        assert_eq!(order(&table), [2, 3, 1, 0]);
    }

    #[test]
    fn the_home_node_is_left_while_it_is_unusable_and_never_moves_other_requests() {
        let now = Instant::now();
        let (mut table, keys) = table(3, now);
        for key in &keys {
            table.answered(*key, now);
        }
        table.mark_preferred(keys[2]);
        let home = |table: &NodeTable, at| table.home_first(at)[0].key;
        assert_eq!(home(&table, now), keys[2], "the others may be cut off from the preferred node");
        table.rows.iter_mut().for_each(|row| row.connected = true);
        assert_eq!(home(&table, now), keys[0]);
        table.failed(keys[0], now);
        assert_eq!(home(&table, now), keys[1]);
        table.answered(keys[0], now);
        table.avoid(keys[0], now);
        assert_eq!((home(&table, now), home(&table, now + AVOIDANCE)), (keys[1], keys[0]));
        assert_eq!(order(&table), [2, 0, 1]);
    }

    #[test]
    fn nodes_of_another_cluster_are_excluded() {
        let now = Instant::now();
        let (mut table, keys) = table(2, now);
        assert!(table.mark_foreign(keys[0]));
        assert!(!table.mark_foreign(keys[0]), "only the first call returns true");
        assert_eq!(order(&table), [1]);
        table.set_id(keys[0], "db-a".into());
        assert_eq!(order(&table), [0, 1], "another node has its address now");
    }

    #[test]
    fn only_some_unresponsive_nodes_are_tried() {
        let now = Instant::now();
        let (mut table, keys) = table(30, now);
        keys.iter().for_each(|key| table.failed(*key, now));
        assert_eq!(table.by_preference().len(), MAX_FAILED_CANDIDATES);
        assert_eq!(table.all(now).len(), 30, "but all are remembered");
    }

    #[test]
    fn a_recent_response_overrides_gossip() {
        let now = Instant::now();
        let (mut table, keys) = table(2, now);
        table.answered(keys[0], now);
        table.set_id(keys[0], "db-a".into());
        assert!(!table.record_gossip("db-a", at(0), false, now));
        assert!(table.all(now)[0].2, "the node has just responded");
        assert!(!table.record_gossip("db-a", at(0), false, now + GOSSIP_GRACE));
        assert!(!table.all(now)[0].2);
        assert!(table.record_gossip("db-c", at(7), true, now), "the node is unknown");
        assert!(table.record_gossip("db-a", at(8), true, now), "the node has moved or has a second address");
        table.answered(keys[0], now);
        assert!(!table.record_gossip("db-a", at(8), true, now), "the node is already reachable");
    }

    #[test]
    fn probes_of_unresponsive_nodes_back_off() {
        let now = Instant::now();
        let (mut table, keys) = table(1, now);
        let probed = |table: &mut NodeTable, after: u64| table.due(now + Duration::from_secs(after), 9).len();
        assert_eq!(probed(&mut table, 0), 1);
        assert_eq!(probed(&mut table, 0), 0);
        (0..20).for_each(|_| table.failed(keys[0], now));
        assert_eq!((probed(&mut table, 59), probed(&mut table, 60)), (0, 1));
        table.failed(keys[0], now + Duration::from_secs(60));
        table.record_gossip("db-a", at(0), true, now + Duration::from_secs(61));
        assert_eq!(probed(&mut table, 62), 1, "gossip reports the node as active");
        table.answered(keys[0], now + Duration::from_secs(62));
        assert_eq!(probed(&mut table, 62), 1, "the node's ID is unknown");
        table.set_id(keys[0], "db-a".into());
        table.answered(keys[0], now + Duration::from_secs(62));
        assert_eq!((probed(&mut table, 91), probed(&mut table, 92)), (0, 1));
    }

    #[test]
    fn a_node_with_two_addresses_is_listed_once_and_the_table_is_bounded() {
        let now = Instant::now();
        let (mut table, keys) = table(2, now);
        keys.iter().for_each(|key| table.set_id(*key, "db-a".into()));
        assert_eq!(table.all(now).len(), 1);
        table.answered(keys[1], now);
        assert!(table.all(now)[0].2);
        for n in 0..2 * MAX_NODES as u16 {
            table.insert(Some(at(100 + n)), Peer::router(Router::new()), 0, now);
        }
        assert_eq!(table.rows.len(), MAX_NODES);
        assert!(
            table.contains(at(1)) && !table.contains(at(0)) && table.contains(at(99 + 2 * MAX_NODES as u16))
        );
    }
}
