//! The segments of streams, such as the audit trail. A row that is restored twice is still read once.

use std::{collections::BTreeMap, time::Instant};

use dml_core::{
    Body, Digest,
    ledger::{Actor, Key, LogSettings},
    stream::Segment,
};
use dml_net_client::Client;
use dml_net_protocol::backup::SavedResource;
use dml_net_worker::serving::LogPart;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::{
    files::{read_records, upload},
    references::References,
    report::{Report, SnapshotError},
    save::save_records,
    store::{CONCURRENCY, Store},
};

/// The type of item, for messages.
pub(super) const KIND: &str = "stream segment";

/// The number of times that the segments are listed, if some keep being merged before they are saved.
const MAX_LISTINGS: u32 = 10;

/// The digests of the records of segments, by their IDs.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct SavedSegments {
    current: BTreeMap<Digest, Digest>,
    /// Those of other clusters that were saved to the same place.
    foreign: BTreeMap<Digest, Digest>,
    /// Set if `current` has the segments of only this owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    only_owner: Option<String>,
}

impl SavedSegments {
    pub(super) fn iter(&self) -> impl Iterator<Item = (Digest, Digest)> {
        let foreign = self.foreign.iter().filter(|(id, _)| !self.current.contains_key(id));
        self.current.iter().chain(foreign).map(|(id, records)| (*id, *records))
    }

    pub(super) fn is_of_all_owners(&self) -> bool {
        self.only_owner.is_none()
    }

    /// Adds the segments that `actor` may read, and their rows' references.
    pub(super) async fn save(
        &mut self,
        store: &Store,
        client: &Client,
        actor: &Actor,
        references: &mut References,
        report: &mut Report,
    ) -> Result<(), SnapshotError> {
        self.only_owner = (!actor.is_admin).then(|| actor.owner.clone());
        let mut referring = Vec::new();
        let mut first_listed_at: Option<Instant> = None;
        for listing in 1..=MAX_LISTINGS {
            // Later listings follow only the rows of the first. A busy stream merges its newest ones too soon to save them.
            let listed = match first_listed_at {
                None => client.export_segments().await,
                Some(at) => client.export_older_segments(at.elapsed()).await,
            };
            first_listed_at.get_or_insert_with(Instant::now);
            let mut ids = listed?;
            ids.retain(|id| !self.current.contains_key(id));
            let mut failures = Vec::new();
            let mut is_outdated = false;
            let total = ids.len();
            let saves =
                stream::iter(ids).map(|id| async move { (save_records(store, client, id, None).await, id) });
            let mut saves = saves.buffer_unordered(CONCURRENCY).enumerate();
            while let Some((done, (result, id))) = saves.next().await {
                store.progress("saving streams", done + 1, total);
                match result {
                    Ok(Some((saved, records))) => {
                        self.current.insert(id, records);
                        referring.extend(References::referring_segment(&saved).map(|_| (id, saved)));
                    }
                    Ok(None) if listing < MAX_LISTINGS => is_outdated = true,
                    Ok(None) => report.omit(KIND, id.short(), "it was merged while it was being saved"),
                    Err(error) => failures.push((id.short(), error)),
                }
            }
            if is_outdated {
                continue;
            }
            for (name, error) in failures {
                if error.is_outage() {
                    report.omit(KIND, name, error);
                } else {
                    report.tolerate::<()>(KIND, name, Err(error))?;
                }
            }
            break;
        }
        // Decoding comes last, because every delay lets more segments vanish.
        for (id, saved) in referring {
            let result = references.add_segment(store, &saved).await;
            report.tolerate(KIND, id.short(), result)?;
        }
        Ok(())
    }

    /// Returns `true` if this snapshot has looked at every stream that the earlier one has.
    pub(super) fn covers(&self, earlier: &Self) -> bool {
        self.only_owner.is_none() || self.only_owner == earlier.only_owner
    }

    /// Takes over the segments of the previous snapshot that may have rows which this one lacks. If this one `has_all`
    /// segments of the same cluster, the others have been merged or have expired.
    pub(super) fn inherit(&mut self, earlier: &Self, is_same_cluster: bool, has_all: bool) {
        self.foreign.extend(&earlier.foreign);
        if !is_same_cluster {
            self.foreign.extend(&earlier.current);
        } else if !(earlier.current.is_empty() || has_all && self.covers(earlier)) {
            self.current.extend(&earlier.current);
            self.only_owner.take_if(|owner| earlier.only_owner.as_ref() != Some(owner));
        }
    }

    /// Returns the segments of the streams whose names start with one of `prefixes`.
    pub(super) async fn select(&self, store: &Store, prefixes: &[String]) -> Result<Self, SnapshotError> {
        let mut selected = Self { only_owner: self.only_owner.clone(), ..Self::default() };
        for (id, records) in self.iter().filter(|_| !prefixes.is_empty()) {
            let is_selected =
                match read_records(store, records).await {
                    // It may belong to any stream.
                    Err(SnapshotError::Damaged(_)) => true,
                    saved => saved?.root.dataset().and_then(Segment::of).is_some_and(|segment| {
                        prefixes.iter().any(|prefix| segment.stream.starts_with(prefix))
                    }),
                };
            if is_selected {
                selected.current.insert(id, records);
            }
        }
        Ok(selected)
    }

    pub(super) async fn restore(
        &self,
        store: &Store,
        client: &Client,
        moves: &LogMoves,
        report: &mut Report,
    ) -> Result<(), SnapshotError> {
        let all = Vec::from_iter(self.iter());
        for (done, (id, records)) in all.iter().enumerate() {
            store.progress("restoring streams", done + 1, all.len());
            let result = match read_records(store, *records).await.map(|segment| moves.apply(segment)) {
                Ok(Some(segment)) => upload(store, client, &segment, None, None).await.map(drop),
                other => other.map(drop),
            };
            report.tolerate(KIND, id.short(), result)?;
        }
        Ok(())
    }
}

/// Returns the start of the full names of the streams of a prediction log.
pub(super) fn log_prefix(deployment: &Key, settings: &LogSettings) -> String {
    format!("{}:{}", deployment.owner(), LogPart::directory(deployment, settings))
}

/// The saved logs that the cluster reads under another [prefix](log_prefix), or not at all, because their deployment has
/// been created anew.
#[derive(Default)]
pub(super) struct LogMoves(pub(super) BTreeMap<String, Option<String>>);

impl LogMoves {
    /// Returns the segment to restore in place of a saved one, if any.
    fn apply(&self, mut resource: SavedResource) -> Option<SavedResource> {
        let Some(mut segment) = resource.root.dataset().and_then(Segment::of) else { return Some(resource) };
        let moved = self.0.iter().find_map(|(from, to)| Some((segment.stream.strip_prefix(from)?, to)));
        let Some((part, to)) = moved else { return Some(resource) };
        // The cluster has a later quality report.
        let to = to.as_ref().filter(|_| part != LogPart::Quality.name())?;
        segment.stream = format!("{to}{part}");
        resource.root.body = Some(Body::Dataset(segment.record()));
        Some(resource)
    }
}
