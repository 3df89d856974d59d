//! The request and response of `POST /v1/logs/search`.

use std::collections::BTreeMap;

use dml_net_protocol::view::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::telemetry::logs::Level;

/// A search of the logs of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogQuery {
    /// A regular expression of at most 1,024 bytes, matched against each line's JSON text. If empty, every line matches.
    pub pattern: String,
    /// The minimum severity. Defaults to all levels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The maximum age, such as `15m`, or the earliest time (RFC 3339). It is ignored for nodes that `cursor` covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The nodes to search, each given by its address, its name or the start of its name. Defaults to all nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// A trace ID, or at least its first eight digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// If true, matching lines are only counted.
    pub count: bool,
    /// The maximum number of lines, from 1 to 10,000. Defaults to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub limit: Option<usize>,
    /// The `cursor` of an earlier response, to get the lines after it, or an empty string to start at the oldest line.
    /// Without a cursor, the newest lines are returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

impl LogQuery {
    /// Creates a query for the lines that match a regular expression.
    pub fn new(pattern: impl Into<String>) -> Self {
        Self { pattern: pattern.into(), ..Self::default() }
    }

    /// Returns the maximum number of lines in the response.
    pub(crate) fn max_lines(&self) -> usize {
        if self.count { 0 } else { self.limit.unwrap_or(1000) }
    }
}

/// The merged result of a log search.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogResults {
    /// The matching lines, oldest first.
    pub items: Vec<LogMatch>,
    /// The number of matching lines on all nodes, including those beyond the limit. With a cursor, only the lines
    /// up to the new cursor are counted.
    pub matches: u64,
    /// The outcome on each node, including the nodes that did not respond.
    pub nodes: Vec<NodeLogReport>,
    /// True if a query with a cursor stopped before the end of the logs.
    pub more: bool,
    /// The value of `cursor` with which the same query returns the lines that follow.
    pub cursor: String,
}

/// A line of a node's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogMatch {
    /// The node whose log has the line.
    #[serde(default)]
    pub node: String,
    /// The time by that node's clock, in UTC (RFC 3339).
    pub time: String,
    /// The severity.
    pub level: Level,
    /// The trace ID of the request or work unit, if the line belongs to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// The module that logged the line.
    pub target: String,
    /// The message.
    pub message: String,
    /// The fields of the event and of its request or work unit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, String>,
}

/// The outcome of a log search on one node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeLogReport {
    /// The node's name.
    pub node: String,
    /// The node's role.
    pub role: Role,
    /// The node's address, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The other nodes in the same process. They share one log, which is reported here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_with: Vec<String>,
    /// True if the node responded to the search.
    pub responded: bool,
    /// The number of matching lines.
    pub matches: u64,
    /// The number of bytes searched.
    pub searched_bytes: u64,
    /// The reason that some or all of the node's lines may be missing. Absent if the result is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
