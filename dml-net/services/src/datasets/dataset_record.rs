//! A dataset's record: its view, its notes and its formats.

use dml_compute::table::{InputFormats, Note, TimeSpellings};
use dml_core::{
    Digest,
    node::{RecordEntry, Response},
    record::Annotation,
};
use dml_net_client::link::LinkError;
use dml_net_protocol::{problem::Problem, view::DatasetView};

use crate::{
    Context,
    lookup::{annotate, fetch_family, unexpected_response},
};

/// Maximum size of a dataset's notes as JSON. Db nodes keep them in memory.
pub(super) const MAX_NOTES_BYTES: usize = 32 << 10;

pub(crate) async fn fetch(cx: &Context, id: Digest) -> Result<DatasetView, Problem> {
    let entries = fetch_family(cx, id).await?;
    let entry = entries.into_iter().next().ok_or_else(unexpected_response)?;
    let notes = entry.record.names.metadata().notes();
    let formats = entry.record.names.metadata().formats();
    let time_spellings = entry.record.names.metadata().time_spellings();
    let mut details = view(entry, cx.own()).ok_or_else(unexpected_response)?;
    details.notes = notes;
    details.formats = formats;
    details.time_spellings = time_spellings;
    Ok(details)
}

/// Describes a dataset as a list shows it, without its notes and formats.
pub(crate) fn view(entry: RecordEntry, own: &str) -> Option<DatasetView> {
    let mut view = DatasetView::new(entry.id, entry.record.body?.into_dataset()?);
    view.name = entry.record.names.latest_for(own);
    view.created_ms = entry.record.names.created_ms();
    Some(view)
}

pub(super) fn notes_json(notes: &[Note]) -> String {
    serde_json::to_string(notes).expect("notes are plain data")
}

pub(crate) async fn record_notes(cx: &Context, id: Digest, notes: &[Note]) -> Result<(), Problem> {
    annotate(cx, id, Annotation::notes(notes)).await
}

pub(crate) async fn record_formats(cx: &Context, id: Digest, formats: &InputFormats) -> Result<(), Problem> {
    annotate(cx, id, Annotation::formats(formats)).await
}

pub(super) async fn record_time_spellings(
    cx: &Context,
    id: Digest,
    spellings: &TimeSpellings,
) -> Result<(), Problem> {
    annotate(cx, id, Annotation::time_spellings(spellings)).await
}

/// Invalidates the cached responses after a write, and converts a refusal into a [`Problem`].
pub(crate) fn after_write(cx: &Context, response: Result<Response, LinkError>) -> Result<Response, Problem> {
    // Invalidate even on failure, because the write may still have taken effect.
    cx.cache.invalidate();
    let response = response?;
    if let Response::Refused(refusal) = response { Err(refusal.into()) } else { Ok(response) }
}
