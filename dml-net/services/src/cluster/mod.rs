//! The state and the administration of the cluster.

mod activity;
mod changes;
mod health;
pub(crate) mod isolation;
mod logs;
mod nodes;

use crate::Services;

/// Reports on the nodes and their work, and changes the set of db nodes.
pub struct Cluster<'a>(&'a Services);

impl Services {
    /// Returns the service for the cluster.
    pub fn cluster(&self) -> Cluster<'_> {
        Cluster(self)
    }
}
