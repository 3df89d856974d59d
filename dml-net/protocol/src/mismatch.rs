//! Nodes that speak another [protocol](VERSION), and the messages that say which to upgrade.

use std::fmt;

use dml_core::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::{VERSION, problem::Problem};

/// A node of the same cluster that speaks another protocol. It is displayed with its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtocolMismatch {
    /// The node's name, or a phrase with its address if it has not stated one.
    pub node: String,
    /// The host name of its machine, if that is listed.
    pub host: Option<String>,
    pub protocol: u32,
}

impl ProtocolMismatch {
    pub fn new(node: impl Into<String>, protocol: u32) -> Self {
        Self { node: node.into(), host: None, protocol }
    }

    /// Returns the response to the node's requests.
    ///
    /// A node of protocol 4 tries its next db node only after this code. It prints the detail, but adds the advice to join
    /// again if that mentions a machine, a certificate or a clock.
    pub fn refusal(&self) -> Problem {
        let Self { node, protocol, .. } = self;
        let detail = if *protocol < VERSION {
            format!(
                "this node, {node}, runs an earlier release of DML than its cluster (protocol {protocol}, not {VERSION}): \
                 upgrade it, and restart it with the same data directory"
            )
        } else {
            format!(
                "the node that {node} has contacted runs an earlier release of DML (protocol {VERSION}, not {protocol}): \
                 upgrade that node"
            )
        };
        Problem::of(ErrorCode::OtherCluster, detail)
    }
}

impl fmt::Display for ProtocolMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, host, protocol } = self;
        let place = host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
        let (age, remedy) = if *protocol < VERSION {
            ("an earlier", "upgrade it, and restart it with the same data directory")
        } else {
            ("a later", "upgrade this machine, and all others of its release")
        };
        write!(f, "{node}{place} runs {age} release of DML (protocol {protocol}, not {VERSION}): {remedy}")
    }
}
