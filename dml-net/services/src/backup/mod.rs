//! The export and import of a cluster's state as it is stored.

mod earlier_clients;
mod entries;
mod export;
mod import;

pub use self::earlier_clients::complete_saved_state;
use crate::Services;

/// Exports and restores records and the ledger.
pub struct Backup<'a>(&'a Services);

impl Services {
    /// Returns the service for backups.
    pub fn backup(&self) -> Backup<'_> {
        Backup(self)
    }
}
