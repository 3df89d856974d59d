//! The segments of streams, such as the audit trail. A row that is restored twice is still read once.

use std::collections::BTreeMap;

use dml_core::{Digest, ErrorCode};
use dml_net_client::{Client, ClientError};
use serde::{Deserialize, Serialize};

use super::{
    files::{read_records, upload},
    report::{Report, SnapshotError},
    save::save_records,
    store::Store,
};

/// The type of item, for messages.
pub(super) const KIND: &str = "stream segment";

/// The number of times that the segments are listed, if some keep being merged before they are saved.
const MAX_LISTINGS: u32 = 10;

/// The digests of the records of segments, by their IDs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SavedSegments {
    current: BTreeMap<Digest, Digest>,
    /// Those of other clusters that were saved to the same place.
    foreign: BTreeMap<Digest, Digest>,
}

impl SavedSegments {
    pub(super) fn iter(&self) -> impl Iterator<Item = (Digest, Digest)> {
        self.current.iter().chain(&self.foreign).map(|(id, records)| (*id, *records))
    }

    /// Saves the cluster's segments. Returns `false` if it could not list them.
    pub(super) async fn save(
        &mut self,
        store: &Store,
        client: &Client,
        report: &mut Report,
    ) -> Result<bool, SnapshotError> {
        for listing in 1..=MAX_LISTINGS {
            let mut ids = match client.export_segments().await {
                Err(ClientError::Problem(problem)) if problem.is(ErrorCode::UpgradeIncomplete) => {
                    report.notes.push(format!("the audit trail was not saved: {problem}"));
                    return Ok(false);
                }
                ids => ids?,
            };
            ids.retain(|id| !self.current.contains_key(id));
            let mut failures = Vec::new();
            let mut is_outdated = false;
            for (done, id) in ids.iter().enumerate() {
                store.progress("saving streams", done + 1, ids.len());
                match save_records(store, client, *id, None).await {
                    Ok(Some((_, records))) => {
                        self.current.insert(*id, records);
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
        Ok(true)
    }

    /// Takes over the segments of the previous snapshot that may have rows which this one lacks. If this one `has_all`
    /// segments of the same cluster, the others have been merged or have expired.
    pub(super) fn inherit(&mut self, earlier: &Self, is_same_cluster: bool, has_all: bool) {
        self.foreign.extend(&earlier.foreign);
        if !is_same_cluster {
            self.foreign.extend(&earlier.current);
        } else if !has_all {
            self.current.extend(&earlier.current);
        }
    }

    pub(super) async fn restore(
        &self,
        store: &Store,
        client: &Client,
        report: &mut Report,
    ) -> Result<(), SnapshotError> {
        let all = Vec::from_iter(self.iter());
        for (done, (id, records)) in all.iter().enumerate() {
            store.progress("restoring streams", done + 1, all.len());
            let result = match read_records(store, *records).await {
                Ok(segment) => upload(store, client, &segment, None).await,
                Err(error) => Err(error),
            };
            report.tolerate(KIND, id.short(), result)?;
        }
        Ok(())
    }
}
