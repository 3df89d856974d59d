//! The messages that nodes exchange during a log search.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use dml_net_protocol::view::Role;
use serde::{Deserialize, Serialize};

use super::view::{LogMatch, LogQuery};
use crate::telemetry::logs::journal::{LogId, Position};

/// Time that a node may spend on a search, including the wait for other searches.
pub(crate) const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(5);

/// Timeout for a node's response.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(7);

/// Timeout for the coordinating db node to list the workers.
pub const LISTING_TIMEOUT: Duration = Duration::from_secs(6);

/// Maximum total size of the lines that one node returns.
pub const MAX_NODE_BYTES: usize = 4 << 20;

/// A query that a worker forwards to a db node.
#[derive(Serialize, Deserialize)]
pub struct ClusterSearch {
    pub query: LogQuery,
    /// The forwarding worker, which no db node knows if it has never claimed work.
    pub origin: SearchTarget,
    /// The forwarding worker's own result, if it has no address at which to query it.
    pub origin_result: Option<NodeResult>,
}

/// A query for one node's log.
#[derive(Serialize, Deserialize)]
pub struct NodeSearch {
    pub query: LogQuery,
    /// Maximum total size of the returned lines. The first line is always returned.
    pub max_bytes: usize,
}

/// A node to search.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SearchTarget {
    pub name: String,
    pub role: Role,
    pub address: Option<SocketAddr>,
}

impl SearchTarget {
    /// Returns true if an element of [`LogQuery::nodes`] refers to this node.
    pub fn is_named_by(&self, selector: &str) -> bool {
        self.name.starts_with(selector) || self.address.is_some_and(|address| selector.parse() == Ok(address))
    }

    /// Returns true if the query covers this node.
    pub fn is_selected_by(&self, query: &LogQuery) -> bool {
        query.nodes.is_empty() || query.nodes.iter().any(|selector| self.is_named_by(selector))
    }
}

/// The result of searching one process's log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeResult {
    /// Names of the nodes that share the log, including the responding one.
    pub nodes: BTreeSet<String>,
    /// Matching lines in the order of the log, each with its position.
    pub lines: Vec<(LogMatch, Position)>,
    pub matches: u64,
    pub searched_bytes: u64,
    /// The log and the position up to which it was searched, or `None` if it was not.
    pub end: Option<(LogId, Position)>,
    /// True if a limit kept lines out of the result: later ones if the query has a cursor, and earlier ones otherwise.
    pub is_truncated: bool,
    pub warning: Option<String>,
}
