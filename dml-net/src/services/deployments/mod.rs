//! Deployments and their tasks.

mod drift;
mod lifecycle;
mod lineage;
pub(crate) mod metrics;
pub(crate) mod status;
mod submission;
mod tasks;

use crate::services::Services;

/// Deploys models, and runs batch tasks on them.
pub(crate) struct Deployments<'a>(&'a Services);

impl Services {
    /// Returns the service for deployments.
    pub(crate) fn deployments(&self) -> Deployments<'_> {
        Deployments(self)
    }
}
