//! The saved input of an unfinished task, which refers to versions by the IDs of their content.

use std::collections::BTreeMap;

use axum::body::Bytes;
use dml_core::{
    Body, Digest,
    ledger::{ContentRef, Key, SavedItem, SavedState},
};
use dml_net_client::Client;
use dml_net_protocol::backup::SavedResource;
use dml_net_worker::serving::task_input::{ImageFile, TaskInput, TaskPart};

use super::{
    files::{blob_files, read_records, records_path},
    report::SnapshotError,
    store::Store,
};

/// Reads an input, given the digest of its records.
pub(super) async fn read(store: &Store, records: Digest) -> Result<TaskInput, SnapshotError> {
    let invalid =
        || SnapshotError::damaged(store.locate(&records_path(records)), "is not the input of a task");
    let saved = read_records(store, records).await?;
    let first = saved.chunks().first().copied();
    let file = blob_files(&saved).into_iter().find(|file| Some(file.digest) == first).ok_or_else(invalid)?;
    serde_json::from_slice(&store.read_checked(&file.path, file.digest).await?).map_err(|_| invalid())
}

pub(super) fn images(input: &TaskInput) -> impl Iterator<Item = &ImageFile> {
    input
        .parts
        .iter()
        .flat_map(|part| if let TaskPart::Images(files) = part { files.as_slice() } else { &[] })
}

/// Gives an input's images, canary and shadow the IDs that their content has in the cluster, because a restore stores
/// content anew. Returns the new first chunk, which `resource` and `content` then describe, unless there is no need.
pub(super) async fn relink(
    client: &Client,
    saved_items: &[SavedItem],
    mut input: TaskInput,
    resource: &mut SavedResource,
    content: &mut ContentRef,
) -> Result<Option<Bytes>, SnapshotError> {
    if input.trials.is_empty() && images(&input).next().is_none() {
        return Ok(None);
    }
    let current_items = client.export_ledger(false).await?.items;
    let current = content_ids(&current_items);
    let mut new_ids = BTreeMap::new();
    for (version, old) in content_ids(saved_items) {
        new_ids.extend(current.get(&version).map(|new| (old, *new)));
    }

    let mut ids = Vec::from_iter(input.trials.iter_mut().map(|trial| &mut trial.model));
    for part in &mut input.parts {
        if let TaskPart::Images(files) = part {
            ids.extend(files.iter_mut().map(|file| &mut file.content));
        }
    }
    for id in ids {
        *id = new_ids.get(&*id).copied().unwrap_or(*id);
    }

    let bytes = Bytes::from(input.encode());
    content.digest = Digest::of(&bytes);
    content.bytes = bytes.len() as u64;
    if let Some(Body::Dataset(record)) = &mut resource.root.body
        && let Some(first) = record.chunks.first_mut()
    {
        first.digest = content.digest;
        first.bytes = content.bytes;
    }
    Ok(Some(bytes))
}

/// Returns the ID of each version's content, by the version's name, number and digest.
fn content_ids(items: &[SavedItem]) -> BTreeMap<(Key, u64, Digest), Digest> {
    let mut ids = BTreeMap::new();
    for item in items {
        let SavedState::Versions(_, versions) = &item.state else { continue };
        for version in versions {
            if let Some(content) = version.content {
                ids.insert((item.key.clone(), version.number, content.digest), content.id);
            }
        }
    }
    ids
}
