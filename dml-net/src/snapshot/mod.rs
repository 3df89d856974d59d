//! Snapshots: backups of a whole cluster in a directory or a bucket.
//!
//! A snapshot holds the cluster's state as it is stored, so a restore computes nothing and keeps every name, time and result.
//!
//! ```no_run
//! use dml_net::snapshot::{RestoreOptions, SaveOptions, Snapshot};
//! # async fn copy(old: &dml_net::Client, new: &dml_net::Client) -> Result<(), dml_net::snapshot::SnapshotError> {
//! let snapshot = Snapshot::in_directory("backup");
//! snapshot.save(old, SaveOptions::default()).await?;
//! let report = snapshot.restore(new, RestoreOptions::default()).await?;
//! println!("restored {} datasets", report.counts.datasets);
//! # Ok(()) }
//! ```

mod files;
mod format_1;
mod index;
mod report;
mod restore;
mod restore_ledger;
mod retain;
mod save;
mod store;
mod streams;
mod verify;

use std::{path::PathBuf, sync::Arc};

use futures_util::future::BoxFuture;

pub use self::report::{Counts, Omission, Report, SnapshotError};
use dml_net_client::Client;
use dml_net_transport::storage::Storage;

use self::{index::Index, store::Store};

/// The options of [`Snapshot::save`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct SaveOptions {
    /// Drop the data of earlier snapshots that the cluster no longer has. It is kept by default, because it may have been
    /// lost rather than deleted.
    pub prune: bool,
}

/// The options of [`Snapshot::restore`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// Pause the restored workflows and cancel their unfinished runs, so that no step starts.
    pub paused: bool,
    /// Restore the intact part of a damaged snapshot. The restore still fails, and lists the rest.
    pub skip_damaged: bool,
}

/// The place of a snapshot, which need not exist yet.
#[derive(Clone)]
pub struct Snapshot {
    store: Store,
}

impl Snapshot {
    /// Returns the snapshot in a directory.
    pub fn in_directory(directory: impl Into<PathBuf>) -> Self {
        Self { store: Store::directory(directory.into()) }
    }

    /// Returns the snapshot under a prefix of a bucket.
    pub fn in_bucket(bucket: Storage) -> Self {
        Self { store: Store::bucket(bucket) }
    }

    /// Sets a function that receives the current activity, and its numbers of finished and of all items.
    pub fn with_progress(mut self, on_progress: impl Fn(&str, usize, usize) + Send + Sync + 'static) -> Self {
        self.store.on_progress = Arc::new(on_progress);
        self
    }

    /// Saves what the client's user may back up, which for an administrator is everything. It transfers only new and
    /// damaged files, and an earlier snapshot in the same place stays valid until this one is complete.
    pub fn save<'a>(
        &'a self,
        client: &'a Client,
        options: SaveOptions,
    ) -> BoxFuture<'a, Result<Report, SnapshotError>> {
        Box::pin(async move { save::run(&self.store, client, options.prune).await?.into_result() })
    }

    /// Reads every file that a restore needs, and checks its digest.
    pub fn verify(&self) -> BoxFuture<'_, Result<Report, SnapshotError>> {
        Box::pin(async move {
            let Some(index) = Index::read(&self.store).await? else {
                return format_1::verify(&self.store).await;
            };
            let counts = verify::run(&self.store, &index).await?;
            Report { counts, omissions: index.omissions, ..Report::default() }.into_result()
        })
    }

    /// Verifies the snapshot, and adds what a cluster lacks. It needs an administrator, and can be repeated after a failure.
    pub fn restore<'a>(
        &'a self,
        client: &'a Client,
        options: RestoreOptions,
    ) -> BoxFuture<'a, Result<Report, SnapshotError>> {
        Box::pin(async move {
            let report = match Index::read(&self.store).await? {
                Some(index) => {
                    if !options.skip_damaged {
                        verify::run(&self.store, &index).await?;
                    }
                    restore::run(&self.store, client, index, options.paused).await?
                }
                None => {
                    if !options.skip_damaged {
                        format_1::verify(&self.store).await?;
                    }
                    format_1::restore(&self.store, client, options.paused).await?
                }
            };
            report.into_result()
        })
    }
}
