//! The messages and errors of a cluster that keeps its tables in a bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{Digest, ErrorCode, NodeId};
use serde::{Deserialize, Serialize};

use crate::problem::Problem;

/// A db node's route that returns its [`StorageStatus`], or `null` if it has no bucket.
pub const STATUS: &str = "/v1/storage";

/// A db node's route that returns its [`PrefixReferences`].
pub const REFERENCES: &str = "/v1/storage/references";

/// A db node's storage setting, and the directory in which workers may write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StorageStatus {
    pub url: String,
    /// The directory for new prefixes, or the reason why the node could not create it.
    pub directory: Result<String, Problem>,
    /// The digest of the directory's owner object, which changes with every start of the node.
    pub owner: Digest,
    /// The other db nodes that it knows.
    pub members: Vec<NodeId>,
    /// The random ID of its data directory.
    pub disk: u64,
    /// The `disk` that it expects of each other node, by node ID.
    pub disks: BTreeMap<String, u64>,
    /// The directories of all db nodes that this one has met.
    pub directories: BTreeSet<String>,
    /// The longest pause after which an upload may continue.
    pub max_pause: Duration,
}

/// The prefixes that a db node's records list.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrefixReferences {
    pub prefixes: BTreeSet<String>,
    /// The other db nodes that it knows, whether they are active or not.
    pub members: Vec<NodeId>,
}

/// Returns the error for a wrong or missing setting. Its status lets clients try another worker.
pub fn misconfigured(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::StorageMisconfigured, detail)
}

/// Returns the error for an outage of the object store.
pub fn unavailable(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::StorageUnavailable, detail)
}

/// Returns `true` for an error from [`unavailable`].
pub fn is_unavailable(problem: &Problem) -> bool {
    problem.is(ErrorCode::StorageUnavailable)
}

/// Returns the error for an object that is missing or corrupt.
pub fn damaged(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::ObjectDamaged, detail)
}

/// Returns `true` for an error from [`damaged`], which every worker would get too.
pub fn is_damaged(problem: &Problem) -> bool {
    problem.is(ErrorCode::ObjectDamaged)
}
