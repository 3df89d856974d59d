//! The export and import of a cluster's state as it is stored.

mod entries;
mod export;
mod import;

use crate::services::Services;

/// Exports and restores records and the ledger.
pub(crate) struct Backup<'a>(&'a Services);

impl Services {
    /// Returns the service for backups.
    pub(crate) fn backup(&self) -> Backup<'_> {
        Backup(self)
    }
}
