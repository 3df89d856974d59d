//! The state and the administration of the cluster.

mod activity;
mod changes;
mod logs;
mod nodes;

use super::Services;

/// Reports on the nodes and their work, and changes the set of db nodes.
pub(crate) struct Cluster<'a>(&'a Services);

impl Services {
    /// Returns the service for the cluster.
    pub(crate) fn cluster(&self) -> Cluster<'_> {
        Cluster(self)
    }
}
