//! The routes and messages with which snapshots read and restore a cluster's state as it is stored.

use axum::body::Bytes;
use dml_core::{
    Body, Digest, Job, Record,
    ledger::{Actor, Key, SavedItem, Stamp},
    record::Names,
};
use serde::{Deserialize, Serialize};

/// The start of a worker's routes.
pub const BACKUP: &str = "/v1/backup/";

/// Returns a page of [`ListedResource`]s.
pub const LIST: &str = "/v1/backup/lists/{kind}";

/// Takes a [`SavedResource`] and then its blobs, each as a [`frame`], and returns a [`RestoredRecord`].
pub const RECORDS: &str = "/v1/backup/records";

/// Returns the IDs of the segments of the streams that the user may save.
pub const SEGMENTS: &str = "/v1/backup/segments";

/// Returns a [`SavedResource`].
pub const RECORD: &str = "/v1/backup/records/{record}";

/// Returns a blob that a record refers to.
pub const BLOB: &str = "/v1/backup/records/{record}/content/{digest}";

/// Returns a [`LedgerExport`], or takes a part of a [`SavedItem`].
pub const LEDGER: &str = "/v1/backup/ledger";

/// The version of the stored types in exports and snapshots. A program of a lower one would drop parts of them.
pub const LEVEL: u32 = 6;

/// A db node's route that takes an [`ExportRequest`] and returns a [`LedgerExport`].
pub const EXPORT: &str = "/v1/ledger/export";

/// A db node's route that takes a [`Key`] and a content record's ID, and returns whether the one refers to the other.
pub const REFERS: &str = "/v1/ledger/refers";

/// The maximum size of a part of a [`SavedItem`] as JSON, which fits the largest run.
pub const MAX_ITEM_BYTES: usize = 32 << 20;

/// Returns the pieces of a frame: the length as a little-endian 64-bit integer, and the bytes.
pub fn frame(bytes: Bytes) -> [Bytes; 2] {
    [Bytes::copy_from_slice(&(bytes.len() as u64).to_le_bytes()), bytes]
}

#[derive(Serialize, Deserialize)]
pub struct ListedResource {
    pub id: Digest,
    pub names: Names,
}

/// The records of a resource, without anything that belongs to one cluster's bucket.
#[derive(Serialize, Deserialize)]
pub struct SavedResource {
    pub root: Record,
    pub jobs: Vec<Record>,
}

impl SavedResource {
    /// Returns the finished jobs whose results are a training's final models.
    pub fn models(&self) -> impl Iterator<Item = &Job> {
        let ids = self.root.training().map(|training| {
            let id = training.spec.id().owned_by(self.root.owner());
            Vec::from_iter((0..training.spec.models.len()).map(|model| training.spec.model_id(id, model)))
        });
        let ids = ids.unwrap_or_default();
        self.jobs
            .iter()
            .filter_map(Record::job)
            .filter(move |job| job.is_finished() && ids.contains(&job.spec.id()))
    }

    /// Returns the blobs that hold the rows of a table or the bytes of a file, which a cluster may keep in a bucket.
    pub fn chunks(&self) -> Vec<Digest> {
        match self.root.job() {
            Some(prediction) => prediction.progress.units.values().copied().collect(),
            None => self.root.body.iter().flat_map(Body::blobs).collect(),
        }
    }
}

/// The query of the routes for records and blobs.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordQuery {
    /// For content: the ledger's item that refers to it.
    pub key: Option<Key>,
    /// Set if the blob is one of [`SavedResource::chunks`].
    #[serde(default)]
    pub chunk: bool,
}

/// The query of the route for segments.
#[derive(Deserialize)]
#[non_exhaustive]
pub struct SegmentQuery {
    /// Leaves out the segments whose rows are all younger than this.
    pub min_age_ms: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub struct RestoredRecord {
    /// The record's ID. Only content gets a new one.
    pub id: Digest,
    /// For content: its new stamp.
    pub stamp: Option<Stamp>,
}

#[derive(Serialize, Deserialize)]
pub struct ExportRequest {
    pub actor: Actor,
    pub is_stale: bool,
}

/// The ledger's state at one point in its log.
#[derive(Serialize, Deserialize)]
pub struct LedgerExport {
    /// The [`LEVEL`] of the cluster.
    pub level: u32,
    /// The user whose items these are.
    pub actor: Actor,
    pub items: Vec<SavedItem>,
}
