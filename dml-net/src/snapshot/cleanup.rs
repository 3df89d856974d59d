//! Removes old snapshots, and the files that only they need.
//!
//! A running save relies on files that no index lists yet. Saves and cleanups therefore each write a marker and then look
//! for the other's: a cleanup gives way, and a save waits for the deletions that have already begun.

use std::{collections::BTreeSet, num::NonZeroUsize, time::Duration};

use axum::body::Bytes;
use dml_core::Digest;
use dml_net_protocol::{
    format::{counted, size},
    random::random,
};

use super::{
    files::{DIRECTORIES, blob_files, read_records, records_path},
    history::{self, EARLIER, Saved},
    report::SnapshotError,
    store::{Entry, Store},
};

const RUNNING: &str = "running";
const SAVE: &str = "save-";
const CLEANUP: &str = "cleanup-";

/// The age at which a marker counts as that of a killed process.
const MARKER_LIFETIME: Duration = Duration::from_secs(20 * 3600);

/// The number of files that a cleanup deletes before it looks for saves again, and the time that it is given for them.
const BATCH_FILES: usize = 100;
const BATCH_SECONDS: u32 = 120;

/// A file that shows that a save or a cleanup is running.
pub(super) struct Marker<'a> {
    store: &'a Store,
    name: String,
}

impl<'a> Marker<'a> {
    /// Marks a save, and returns when no cleanup deletes files.
    pub(super) async fn of_save(store: &'a Store) -> Result<Self, SnapshotError> {
        let marker = Self::write(store, SAVE).await?;
        for waited in 0..BATCH_SECONDS {
            if !marker.sees_other(CLEANUP).await? {
                break;
            }
            store.progress("waiting for a cleanup", waited as usize, BATCH_SECONDS as usize);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(marker)
    }

    async fn write(store: &'a Store, kind: &str) -> Result<Self, SnapshotError> {
        let name = format!("{kind}{:016x}", random());
        store.write(&format!("{RUNNING}/{name}"), Bytes::new()).await?;
        Ok(Self { store, name })
    }

    async fn sees_other(&self, kind: &str) -> Result<bool, SnapshotError> {
        let (own, others): (Vec<_>, Vec<_>) =
            self.store.list(RUNNING).await?.into_iter().partition(|entry| entry.name == self.name);
        let is_live =
            |other: &Entry| own.first().is_none_or(|own| own.modified < other.modified + MARKER_LIFETIME);
        Ok(others.iter().any(|other| other.name.starts_with(kind) && is_live(other)))
    }

    /// A marker that remains expires, so credentials that may not delete are enough for saving.
    pub(super) async fn remove(self) {
        if let Err(error) = self.store.delete(RUNNING, vec![self.name]).await {
            tracing::debug!(%error, "cannot remove the marker of a snapshot");
        }
    }
}

/// Removes every snapshot before the last `count` good ones. Returns a note on the outcome.
pub(super) async fn keep_last(
    store: &Store,
    count: NonZeroUsize,
    save: &Marker<'_>,
) -> Result<Option<String>, SnapshotError> {
    let marker = Marker::write(store, CLEANUP).await?;
    let result = clean(store, count, save).await;
    marker.remove().await;
    match result {
        Err(error @ SnapshotError::Damaged(_)) => {
            Ok(Some(format!("no space was freed, because an earlier snapshot cannot be read: {error}")))
        }
        Err(error) => Err(SnapshotError::Storage(format!(
            "the snapshot is saved, but old ones were not removed: {error}"
        ))),
        note => note,
    }
}

async fn clean(
    store: &Store,
    count: NonZeroUsize,
    save: &Marker<'_>,
) -> Result<Option<String>, SnapshotError> {
    let postponed = || {
        let running = store.locate(RUNNING);
        Ok(Some(format!(
            "another snapshot has just ended or is marked as running in {running}, so freeing space is left to the next one"
        )))
    };
    // The files are listed first, so that those of a save that starts later are not among them.
    let mut files = Vec::new();
    for directory in DIRECTORIES {
        files.push((directory, store.list(directory).await?));
    }
    if save.sees_other(SAVE).await? {
        return postponed();
    }
    let known = BTreeSet::from_iter(store.list(EARLIER).await?.into_iter().map(|entry| entry.name));
    let mut kept = history::list(store).await?;
    let oldest = kept.iter().enumerate().filter(|(_, saved)| saved.is_good()).nth(count.get() - 1);
    let end = oldest.map_or(kept.len(), |(at, _)| at + 1);
    let removed =
        Vec::from_iter(kept.extract_if(end.., |saved| saved.name.is_some()).filter_map(|saved| saved.name));
    let snapshots = counted(removed.len() as u64, "earlier snapshot");
    if !removed.is_empty() {
        store.delete(EARLIER, removed).await?;
    }
    let needed = needed_files(store, &kept).await?;
    let mut freed = 0;
    for (directory, mut unused) in files {
        unused.retain(|file| {
            let is_ours = file.name.split('.').next().is_some_and(|stem| stem.parse::<Digest>().is_ok());
            is_ours && !needed.contains(&format!("{directory}/{}", file.name))
        });
        for (done, batch) in unused.chunks(BATCH_FILES).enumerate() {
            store.progress("freeing space", done * BATCH_FILES, unused.len());
            // A save that has come and gone meanwhile has left an index, which `needed` does not cover.
            if save.sees_other(SAVE).await?
                || store.list(EARLIER).await?.iter().any(|entry| !known.contains(&entry.name))
            {
                return postponed();
            }
            store.delete(directory, batch.iter().map(|file| file.name.clone()).collect()).await?;
            freed += batch.iter().map(|file| file.bytes).sum::<u64>();
        }
    }
    Ok((freed > 0).then(|| format!("removed {snapshots}, and freed {}", size(freed))))
}

async fn needed_files(store: &Store, snapshots: &[Saved]) -> Result<BTreeSet<String>, SnapshotError> {
    let mut records = BTreeSet::new();
    for saved in snapshots {
        records.extend(saved.index(store).await?.records());
    }
    let mut needed = BTreeSet::new();
    for (done, digest) in records.iter().enumerate() {
        store.progress("finding unused files", done + 1, records.len());
        needed.insert(records_path(*digest));
        needed.extend(blob_files(&read_records(store, *digest).await?).into_iter().map(|file| file.path));
    }
    Ok(needed)
}
