//! The export and import of a cluster's state as it is stored.

mod entries;
mod export;
mod import;

use crate::Services;

/// Exports and restores records and the ledger.
pub struct Backup<'a>(&'a Services);

impl Services {
    /// Returns the service for backups.
    pub fn backup(&self) -> Backup<'_> {
        Backup(self)
    }
}
