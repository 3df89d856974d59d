//! The files that hold a resource. Each is named after its digest, so equal content is stored once.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::{Body, Bytes};
use dml_core::{
    Digest, Record,
    ledger::{Key, Stamp},
    stream::Segment,
};
use dml_net_client::{Client, client::UploadChunk};
use dml_net_protocol::backup::{RestoredRecord, SavedResource, frame};
use futures_util::stream;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use super::{report::SnapshotError, store::Store};

/// The number of times that an upload is repeated after the failure of a node.
const MAX_RETRIES: u32 = 2;

/// The directories whose files are named after their digests.
pub(super) const DIRECTORIES: [&str; 5] = ["records", "tables", "models", "streams", "blobs"];

/// A blob of a resource.
pub(super) struct BlobFile {
    pub(super) path: String,
    pub(super) digest: Digest,
    /// A record that refers to it.
    pub(super) record: Digest,
    pub(super) is_chunk: bool,
}

pub(super) fn records_path(digest: Digest) -> String {
    format!("records/{digest}.json")
}

/// A [`SavedResource`] whose records may have any version.
#[derive(Deserialize)]
struct RecordsFile<'a> {
    #[serde(borrow)]
    root: &'a RawValue,
    #[serde(borrow)]
    jobs: Vec<&'a RawValue>,
}

pub(super) async fn read_records(store: &Store, digest: Digest) -> Result<SavedResource, SnapshotError> {
    let path = records_path(digest);
    let bytes = store.read_checked(&path, digest).await?;
    let invalid =
        |error: String| SnapshotError::damaged(store.locate(&path), format_args!("is invalid: {error}"));
    let RecordsFile { root, jobs } =
        serde_json::from_slice(&bytes).map_err(|error| invalid(error.to_string()))?;
    let decode = |json: &RawValue| {
        Record::from_bytes(json.get().as_bytes()).map_err(|error| invalid(error.to_string()))
    };
    Ok(SavedResource { root: decode(root)?, jobs: jobs.into_iter().map(decode).collect::<Result<_, _>>()? })
}

/// Returns the distinct blobs of a resource. Rows and whole models get names under which other programs can use them.
pub(super) fn blob_files(resource: &SavedResource) -> Vec<BlobFile> {
    let chunks = BTreeSet::from_iter(resource.chunks());
    let is_content = resource.root.dataset().and_then(Stamp::of).is_some();
    let is_segment = resource.root.dataset().and_then(Segment::of).is_some();
    let whole_models = resource.models().filter(|job| job.result_parts().next().is_none());
    let models: BTreeSet<Digest> = whole_models.filter_map(|job| job.result()).collect();
    let mut records = BTreeMap::new();
    for body in resource.jobs.iter().chain([&resource.root]).filter_map(|record| record.body.as_ref()) {
        let id = body.id_for(resource.root.owner());
        records.extend(body.blobs().into_iter().map(|blob| (blob, id)));
    }
    let file = |(digest, record): (Digest, Digest)| {
        let is_chunk = chunks.contains(&digest);
        let path = if is_segment {
            format!("streams/{digest}.parquet")
        } else if is_chunk && !is_content {
            format!("tables/{digest}.arrows")
        } else if models.contains(&digest) {
            format!("models/{digest}.dml")
        } else {
            format!("blobs/{digest}")
        };
        BlobFile { path, digest, record, is_chunk }
    };
    records.into_iter().map(file).collect()
}

/// Restores a resource, or content for the ledger's item `key`, from its files. `rewritten` is a blob that has none.
pub(super) async fn upload(
    store: &Store,
    client: &Client,
    resource: &SavedResource,
    key: Option<&Key>,
    rewritten: Option<&Bytes>,
) -> Result<RestoredRecord, SnapshotError> {
    let mut retries = 0;
    loop {
        let (sender, mut receiver) = mpsc::channel(1);
        let body = Body::from_stream(stream::poll_fn(move |context| receiver.poll_recv(context)));
        let result = tokio::select! {
            biased;
            Err(error) = send_frames(store, resource, rewritten, sender) => return Err(error),
            result = client.import_records(key, body) => result,
        };
        match result.map_err(SnapshotError::from) {
            // A record is not found if it was deleted before it was acknowledged, as by the compaction of a stream.
            Err(error) if (error.is_outage() || error.is_not_found()) && retries < MAX_RETRIES => {
                retries += 1
            }
            result => return result,
        }
    }
}

async fn send_frames(
    store: &Store,
    resource: &SavedResource,
    rewritten: Option<&Bytes>,
    body: mpsc::Sender<UploadChunk>,
) -> Result<(), SnapshotError> {
    let mut files = blob_files(resource).into_iter();
    let mut bytes: Bytes = serde_json::to_vec(resource).expect("records have string keys").into();
    loop {
        for piece in frame(bytes) {
            // The response says why the body was not read to its end.
            let Ok(()) = body.send(Ok(piece)).await else { return Ok(()) };
        }
        let Some(file) = files.next() else { return Ok(()) };
        bytes = match rewritten.filter(|blob| Digest::of(blob) == file.digest) {
            Some(blob) => blob.clone(),
            None => store.read_checked(&file.path, file.digest).await?,
        };
    }
}
