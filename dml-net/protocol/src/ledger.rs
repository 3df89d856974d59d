//! The requests with which a worker reaches the ledger through any db node, and their errors.

use std::time::Duration;

use dml_core::{
    ErrorCode,
    ledger::{Actor, Listing, Query, Rejection},
};
use serde::{Deserialize, Serialize};

use crate::problem::Problem;

/// Takes a [`Command`](dml_core::ledger::Command) and returns its [`Outcome`](dml_core::ledger::Outcome).
pub const WRITE: &str = "/v1/ledger/write";

/// Takes a [`ReadRequest`] and returns a [`ReadResponse`].
pub const READ: &str = "/v1/ledger/read";

/// Returns a [`LedgerView`](crate::view::LedgerView).
pub const STATUS: &str = "/v1/ledger/status";

/// Takes a [`NewRecovery`](crate::view::NewRecovery) and returns a [`LedgerView`](crate::view::LedgerView).
pub const RECOVER: &str = "/v1/ledger/recover";

/// Takes a [`LedgerStage`], and returns a later one once the ledger reaches it, or the same after [`STAGE_WAIT`].
pub const STAGE: &str = "/v1/ledger/stage";

pub const STAGE_WAIT: Duration = Duration::from_secs(20);

/// Takes the messages between the ledger's replicas.
pub const PEER: &str = "/v1/ledger/peer";

/// The time for which a db node tries a read or a write before it responds with 503. It outlasts an election.
pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(2500);

/// The time that a db node may take for a recovery.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The time for which a worker may predict with what a name or an alias meant before another worker changed it.
pub const NAME_TTL: Duration = Duration::from_secs(1);

/// The extent to which a cluster uses its ledger. Workers do not poll for features that are not in use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LedgerStage {
    #[default]
    Absent,
    Created,
    /// It has workflows, or expired runs to clean up.
    HasWorkflows,
}

/// The freshness that a read needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The read reflects every write that was acknowledged before it, or fails.
    Linearizable,
    /// The read is linearizable if a majority responds promptly, and stale otherwise.
    Available,
    /// The read reflects whatever the db node that receives it has applied.
    Stale,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadRequest {
    pub actor: Actor,
    pub query: Query,
    pub consistency: Consistency,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ReadResponse {
    pub listing: Result<Listing, Rejection>,
    /// The number of db nodes that must store content before it may be named. Content is replicated without a quorum,
    /// so it can end up with fewer on the minority side of a partition.
    pub min_replicas: u32,
}

pub fn slow_nodes(nodes: impl IntoIterator<Item = impl ToString>) -> Problem {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    let detail = format!(
        "{} did not store the write in time, and it may still take effect: try again, and see `dml cluster` for a slow disk",
        nodes.join(", ")
    );
    Problem::of(ErrorCode::SlowNode, detail)
}

pub fn no_quorum(why: impl std::fmt::Display) -> Problem {
    let detail = format!(
        "files, the model registry, workflows and changes to deployments need a majority of the db nodes, but {why}: \
         see `dml cluster`, and restart or reconnect the missing nodes (a machine that has moved returns with `dml up`, \
         or with `dml join` and a new invitation); only if they are lost for good, run `dml cluster recover`"
    );
    Problem::of(ErrorCode::NoQuorum, detail)
}
