//! The messages between the ledger's replicas.

use dml_core::{
    NodeId,
    ledger::{Command, LedgerId},
    serving::Heartbeat,
    workflow::Claim,
};
use dml_net_protocol::{ledger::ReadRequest, serving::StatusQuery, workflows::WorkflowRequest};
use serde::{Deserialize, Serialize};

use super::format::{
    Ballot, LedgerSnapshot, Lineage, LogEntry, LogPosition, Members, Pledge, ReplicaId, ReplicaIdentity,
};

/// A request to another db node. Each variant names the type of its response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerRequest {
    /// Report a [`NodeStatus`].
    Status,
    /// Make the node's replica ID durable, so that a proposed ledger can name it. Responds with that ID.
    Enlist,
    /// Pledge to this ledger unless already pledged. Responds with the pledge that holds, or with `None` if the node
    /// has a ledger.
    Pledge(Pledge),
    /// Join this ledger, if that discards nothing that it lacks or if `force` is set. Responds with `()`.
    Adopt { snapshot: Box<LedgerSnapshot>, force: bool },
    /// Make every active node adopt the receiver's ledger, after recovering it if `recover` is set. Responds with `()`.
    Impose { ledger: LedgerId, recover: bool },
    /// A request that only this replica of this ledger may handle.
    Replica { ledger: LedgerId, replica: ReplicaId, request: ReplicaRequest },
}

impl PeerRequest {
    /// Returns `true` if encoding the request may take too long for an async task.
    pub(super) fn is_large(&self) -> bool {
        matches!(self, Self::Adopt { .. } | Self::Replica { request: ReplicaRequest::Snapshot { .. }, .. })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ReplicaRequest {
    /// Raft's AppendEntries. Responds with an [`AppendResult`].
    Append {
        vote: Ballot,
        previous: Option<LogPosition>,
        entries: Vec<LogEntry>,
        committed: Option<LogPosition>,
    },
    /// Raft's RequestVote. Responds with a [`VoteResult`].
    Vote { vote: Ballot, last: Option<LogPosition> },
    /// Raft's InstallSnapshot. Responds with the receiver's [`Ballot`].
    Snapshot { vote: Ballot, snapshot: Box<LedgerSnapshot> },
    /// Commands for the leader. Responds with their outcomes.
    Write(Vec<Command>),
    /// A read for the leader, or a stale read for any replica. Responds with a
    /// [`ReadResponse`](dml_net_protocol::ledger::ReadResponse).
    Read(Box<ReadRequest>),
    /// A worker's heartbeat for the leader. Responds with a [`Directive`](dml_core::serving::Directive).
    Heartbeat(Box<Heartbeat>),
    /// A read of deployments or tasks for the leader. Responds with a
    /// [`StatusResponse`](dml_net_protocol::serving::StatusResponse).
    Status(StatusQuery),
    /// A worker's claim for the leader. Responds with an [`Assignment`](dml_core::workflow::Assignment).
    Claim(Box<Claim>),
    /// A read of workflows or runs for the leader. Responds with a
    /// [`WorkflowResponse`](dml_net_protocol::workflows::WorkflowResponse).
    Workflows(Box<WorkflowRequest>),
    /// Raft's ReadIndex, for the leader. Responds with an index at which the state has all acknowledged writes.
    ReadIndex,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AppendResult {
    Appended,
    /// Only the entries up to this position were appended.
    Partial(Option<LogPosition>),
    /// The follower's log does not contain the previous position.
    Conflict,
    HigherVote(Ballot),
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteResult {
    pub(super) vote: Ballot,
    pub(super) is_granted: bool,
    pub(super) last: Option<LogPosition>,
}

/// A db node's report on itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NodeStatus {
    pub(super) node: NodeId,
    pub(super) identity: ReplicaIdentity,
    /// Unset while its disk is full, hung or slow.
    pub(super) is_writable: bool,
    /// Set if the node is about to leave the cluster, and wants to be removed from the members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_leaving: bool,
    /// Its replica, if it has joined a ledger.
    pub(super) replica: Option<ReplicaStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ReplicaStatus {
    pub(super) lineage: Lineage,
    /// The version of the applied state.
    pub(super) level: u32,
    pub(super) term: u64,
    pub(super) leader: Option<ReplicaId>,
    pub(super) members: Members,
    /// The end of the log.
    pub(super) last: LogPosition,
    pub(super) applied: u64,
    pub(super) names: u64,
    pub(super) bytes: u64,
    pub(super) quota: u64,
}
