//! The requests with which a worker reaches the coordinator of deployments through any db node.

use std::time::Duration;

use dml_core::{
    ledger::Key,
    serving::{DeploymentStatus, ModelFile, TableVersion, TaskStatus},
};
use serde::{Deserialize, Serialize};

/// Takes a [`Heartbeat`](dml_core::serving::Heartbeat) and returns a [`Directive`](dml_core::serving::Directive).
pub const HEARTBEAT: &str = "/v1/serving/heartbeat";

/// Takes a [`RoutesRequest`] and returns a newer [`RouteTable`](dml_core::serving::RouteTable), if there is one.
pub const ROUTES: &str = "/v1/serving/routes";

/// Takes a [`StatusRequest`] and returns a [`StatusResponse`].
pub const STATUS: &str = "/v1/serving/status";

/// A read of the deployments from the receiving node's replica, which needs no majority.
#[derive(Debug, Serialize, Deserialize)]
pub struct RoutesRequest {
    pub known: Option<TableVersion>,
    /// The time to wait for a newer table.
    pub wait: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StatusRequest {
    pub query: StatusQuery,
    /// Set to accept any replica's state, without statistics, if no majority responds promptly.
    pub allows_stale: bool,
}

/// A read of deployments or tasks. The worker that sends it has checked that its user may see them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatusQuery {
    Deployment { key: Key, files: bool },
    Deployments { owner: Option<String>, prefix: String, after: Option<Key>, limit: usize, files: bool },
    Task(Key),
    Tasks { owner: String, deployment: Option<String>, before: u64, limit: usize },
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StatusResponse {
    pub deployments: Vec<DeploymentStatus>,
    /// The files of each deployment's serving version and canary, if the query asked for them.
    pub files: Vec<(Key, ModelFile)>,
    pub tasks: Vec<TaskStatus>,
    /// Set if the limit cut the list short.
    pub has_more: bool,
}
