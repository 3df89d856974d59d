//! The audit events of db nodes, which workers collect because only they write streams.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Takes the IDs of the events that are in the trail, and returns the node's other [`NodeEvent`]s.
pub const OUTBOX: &str = "/v1/audit/outbox";

/// Returns `true` for the icons that browsers request on their own. No node serves them, so a refusal is no event.
pub fn is_icon(path: &str) -> bool {
    matches!(path, "/favicon.ico" | "/apple-touch-icon.png" | "/apple-touch-icon-precomposed.png")
}

/// A refusal, or a request for a certificate. Db nodes store it in this form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeEvent {
    /// A random number that is not negative.
    pub id: i64,
    pub time_ms: i64,
    pub action: String,
    /// The name in the certificate.
    pub node: Option<String>,
    pub credential: Option<String>,
    pub address: Option<IpAddr>,
    pub status: u16,
    pub code: Option<String>,
    /// The number of requests that the event stands for.
    pub count: u64,
}
