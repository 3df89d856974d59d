//! The long poll with which a busy worker renews its leases and waits for a reason to claim or to stop work.

use std::time::Duration;

use dml_core::{lease::Lease, node::Claim};
use serde::{Deserialize, Serialize};

/// Takes a [`StandbyRequest`] and returns a [`StandbyResponse`].
pub const STANDBY: &str = "/v1/standby";

/// Takes the digest of a db node's [`Bulletin`](dml_core::node::Bulletin), or `null`, and returns the bulletin once it differs.
pub const BULLETIN: &str = "/v1/standby/bulletin";

/// The longest time for which a db node holds either request.
pub const MAX_WAIT: Duration = Duration::from_secs(5);

/// A busy worker's state. It ends the worker's previous request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StandbyRequest {
    /// The claim that the worker would make, and the time to wait. It has no slots if the worker can take no work.
    pub claim: Claim,
    pub leases: Vec<Lease>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StandbyResponse {
    /// The leases that could not be renewed.
    pub lost: Vec<Lease>,
    /// Set if the whole wait has passed without a reason to claim or to renew.
    pub is_quiet: bool,
    /// The number of active db nodes.
    pub db_nodes: usize,
}
