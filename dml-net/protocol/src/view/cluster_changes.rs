//! Types for checking replication, removing db nodes and rebalancing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Page;

/// The state of replication in the whole cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplicationView {
    /// True if nothing is under-replicated, including the ledger, so that the next db node may be stopped.
    pub is_replicated: bool,
    /// The reason if `is_replicated` is false.
    pub waiting_for: Option<String>,
    /// The number of active db nodes.
    pub active_nodes: usize,
    /// The number of resources that lack replicas.
    pub under_replicated: u64,
    /// The number of replicas that a removal or a rebalance has yet to move or trim.
    pub replicas_left: u64,
}

/// A request to remove a machine or a db node. Repeat it until the state is `done`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewRemoval {
    /// A machine's host name or any of its IDs; or a db node's ID, or its address if no other known node has that.
    pub node: String,
    /// Forget a dead node even if that may lose data or leaves too few nodes. An active machine is expelled
    /// without a drain if the other members have all its data.
    #[serde(default)]
    pub force: bool,
    /// Stop draining the node instead, so that it stays a member.
    #[serde(default)]
    pub cancel: bool,
}

impl NewRemoval {
    /// Creates a request to remove the node with this ID or address.
    pub fn new(node: impl Into<String>) -> Self {
        Self { node: node.into(), force: false, cancel: false }
    }
}

/// A request to rebalance the cluster. Repeat it until the state is `done`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewRebalance {
    /// Abandon the moves that have been planned instead.
    #[serde(default)]
    pub cancel: bool,
}

/// The progress of a removal or a rebalance.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChangeView {
    /// The overall state.
    pub state: ChangeState,
    /// The ID of the node that is being removed. Null for a rebalance.
    pub node: Option<String>,
    /// The reason if the state is `waiting`.
    pub waiting_for: Option<String>,
    /// The number of replicas that have yet to be moved or trimmed.
    pub replicas_left: u64,
    /// The approximate size of those replicas.
    pub bytes_left: u64,
    /// The name of the machine that is being removed. Absent for other changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// The access that outlasts a removed machine, for the administrator to review. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ChangeView {
    #[doc(hidden)]
    pub fn new(state: ChangeState) -> Self {
        Self {
            state,
            node: None,
            waiting_for: None,
            replicas_left: 0,
            bytes_left: 0,
            machine: None,
            warnings: Vec::new(),
        }
    }

    #[doc(hidden)]
    pub fn waiting(reason: impl Into<String>) -> Self {
        Self { waiting_for: Some(reason.into()), ..Self::new(ChangeState::Waiting) }
    }

    #[doc(hidden)]
    pub fn moving(replicas_left: u64, bytes_left: u64) -> Self {
        Self { replicas_left, bytes_left, ..Self::new(ChangeState::Moving) }
    }
}

/// The state of a removal or a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ChangeState {
    /// Replicas are being moved or trimmed.
    Moving,
    /// The next step is not safe or not possible yet.
    Waiting,
    /// The node has been removed, or the cluster is balanced.
    Done,
    /// The change was cancelled. Replicas that have moved stay where they are.
    Cancelled,
}

/// A db node's list of nodes, for workers.
#[derive(Serialize, Deserialize)]
#[doc(hidden)]
pub struct NodeList<T> {
    #[serde(flatten)]
    pub page: Page<T>,
    /// Set if db nodes have been removed, so that an unresponsive one that is not listed is presumably gone for good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_removals: bool,
}
