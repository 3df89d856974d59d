//! The messages and errors of a cluster that keeps its tables in a bucket.

use std::{collections::BTreeSet, time::Duration};

use axum::http::StatusCode;
use dml_core::NodeId;
use serde::{Deserialize, Serialize};

use super::problem::Problem;

/// A db node's route that returns its [`StorageStatus`], or `null` if it has no bucket.
pub(crate) const STATUS: &str = "/v1/storage";

/// A db node's route that returns its [`PrefixReferences`].
pub(crate) const REFERENCES: &str = "/v1/storage/references";

/// A db node's storage setting, and the terms on which workers may write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StorageStatus {
    pub(crate) url: String,
    /// The directory for new prefixes, or the reason why the node could not create it.
    pub(crate) directory: Result<String, Problem>,
    /// The directories of all db nodes that this one has met.
    pub(crate) directories: BTreeSet<String>,
    /// The longest pause after which an upload may continue.
    pub(crate) max_pause: Duration,
}

/// The prefixes that a db node's records list.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PrefixReferences {
    pub(crate) prefixes: BTreeSet<String>,
    /// The other db nodes that it knows, whether they are active or not.
    pub(crate) members: Vec<NodeId>,
}

/// Returns the error for a wrong or missing setting. Its status lets clients try another worker.
pub(crate) fn misconfigured(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "storage-misconfigured", detail)
}

/// Returns the error for an outage of the object store.
pub(crate) fn unavailable(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "storage-unavailable", detail)
}

/// Returns the error for an object that is missing or corrupt.
pub(crate) fn damaged(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "object-damaged", detail)
}

/// Returns `true` for an error from [`damaged`], which every worker would get too.
pub(crate) fn is_damaged(problem: &Problem) -> bool {
    problem.code == "object-damaged"
}
