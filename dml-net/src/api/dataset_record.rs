//! A dataset's record: its view and its notes.

use dml_compute::table::Note;
use dml_core::{
    Body, Dataset, Digest,
    node::{RecordEntry, Request, Response},
    record::Metadata,
};
use dml_net_client::link::LinkError;
use dml_net_protocol::{
    problem::Problem,
    view::{DatasetView, WithNotes},
};

use super::{
    lookup::{db_request, unexpected_response},
    state::ApiState,
};

/// Maximum size of a dataset's notes as JSON. Db nodes keep them in memory.
pub(super) const MAX_NOTES_BYTES: usize = 32 << 10;

pub(super) async fn fetch(api: &ApiState, id: Digest) -> Result<WithNotes<DatasetView>, Problem> {
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(api, watch).await? else {
        return Err(unexpected_response());
    };
    let entry = entries.into_iter().next().ok_or_else(unexpected_response)?;
    let notes = entry.record.names.metadata().notes();
    Ok(WithNotes::new(view(entry).ok_or_else(unexpected_response)?, notes))
}

pub(super) fn view(entry: RecordEntry) -> Option<DatasetView> {
    let name = entry.record.names.latest().map(Into::into);
    let created_ms = entry.record.names.created_ms();
    let dataset = entry.record.body?.into_dataset()?;
    let bytes = dataset.bytes();
    let Dataset { rows, columns, .. } = dataset;
    Some(DatasetView { id: entry.id, name, rows, bytes, columns, created_ms, replicas: None })
}

pub(super) fn notes_json(notes: &[Note]) -> String {
    serde_json::to_string(notes).expect("notes are plain data")
}

pub(super) async fn record_notes(api: &ApiState, dataset: Dataset, notes: &[Note]) -> Result<(), Problem> {
    let annotation = Metadata::notes_name(notes);
    after_write(api, api.worker.link.annotate(Body::Dataset(dataset), annotation).await).map(drop)
}

/// Invalidates the cached responses after a write, and converts a refusal into a [`Problem`].
pub(super) fn after_write(
    api: &ApiState,
    response: Result<Response, LinkError>,
) -> Result<Response, Problem> {
    // Invalidate even on failure, because the write may still have taken effect.
    api.cache.invalidate();
    let response = response?;
    if let Response::Refused(refusal) = response { Err(refusal.into()) } else { Ok(response) }
}
