//! Workflows and their runs.

mod backfill;
mod conditions;
mod definitions;
pub(crate) mod query;
mod runs;
mod start;
mod triggers;

use crate::Services;

/// Defines workflows, and starts and shows their runs.
pub struct Workflows<'a>(&'a Services);

impl Services {
    /// Returns the service for workflows.
    pub fn workflows(&self) -> Workflows<'_> {
        Workflows(self)
    }
}
