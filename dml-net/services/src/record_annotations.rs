//! The description and tags of datasets, trainings, studies, models and predictions.
//!
//! A record holds them as a set of [edits](dml_core::record::Metadata::edits). Each has a Lamport timestamp, so an edit
//! overrides those that its author had seen, whatever the clocks say. Concurrent edits of different tags both take effect.
//! Db nodes drop the edits that later ones override.

use std::collections::BTreeMap;

use dml_core::{
    Digest, ErrorCode,
    node::RecordEntry,
    record::{Annotation, Names},
};
use dml_net_protocol::{
    problem::Problem,
    view::{Annotated, AnnotationChange, Annotations},
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Edit {
    sequence: u64,
    change: AnnotationChange,
}

/// Returns a record's edits in the order in which they apply. Concurrent ones stay in the order of their text, which
/// is the same on every node.
fn edits(names: &Names) -> Vec<Edit> {
    let mut edits: Vec<Edit> =
        names.metadata().edits().filter_map(|json| serde_json::from_str(json).ok()).collect();
    edits.sort_by_key(|edit| edit.sequence);
    edits
}

/// Returns the description and tags of a record.
pub fn current(names: &Names) -> Annotations {
    let mut annotations = Annotations::default();
    for Edit { change, .. } in edits(names) {
        annotations.apply(change.description.as_deref(), &change.tags);
    }
    annotations
}

/// Returns the edit that records `change` after the edits in `names`, or `None` if it would change nothing.
pub(super) fn next_edit(names: &Names, mut change: AnnotationChange) -> Result<Option<Annotation>, Problem> {
    let mut annotations = current(names);
    // Store only what differs, so that a repeated request adds nothing.
    change.description.take_if(|description| *description == annotations.description);
    change.tags.retain(|key, value| annotations.tags.get(key) != value.as_ref());
    if change.description.is_none() && change.tags.is_empty() {
        return Ok(None);
    }
    annotations.apply(change.description.as_deref(), &change.tags);
    annotations.check().map_err(|error| Problem::of(ErrorCode::BadField, error.to_string()))?;

    let sequence = edits(names).last().map_or(0, |last| last.sequence.saturating_add(1));
    let edit = serde_json::to_string(&Edit { sequence, change }).expect("tags have string keys");
    Ok(Some(Annotation::Edit(edit)))
}

/// The annotations of the records on a page.
pub(crate) struct PageAnnotations(BTreeMap<Digest, Annotations>);

impl PageAnnotations {
    pub(crate) fn of(entries: &[RecordEntry]) -> Self {
        Self(entries.iter().map(|entry| (entry.id, current(&entry.record.names))).collect())
    }

    /// Adds the annotations of the record `id` to its view.
    pub(crate) fn attach<T>(&self, id: Digest, view: T) -> Annotated<T> {
        Annotated { view, annotations: self.0.get(&id).cloned().unwrap_or_default() }
    }
}
