//! The note that a new training or study has taken the name of an earlier one.

use std::time::Duration;

use dml_core::{
    Digest, RecordKind,
    node::{Request, Response},
};
use dml_net_protocol::{leaderboard::NAME_MOVED, view::Note};

use crate::{Context, lookup::db_request};

/// A lookup waits for every db node, and a note must not hold up a submission while one is unreachable.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the resource that has a name. Call this before the name is given away, because its earlier holders are not recorded.
pub(super) async fn holder(cx: &Context, kind: RecordKind, name: &str) -> Option<Digest> {
    let lookup = db_request(cx, Request::Find { kind, text: name.into() });
    let Ok(Ok(Response::Found(id))) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await else { return None };
    // A lookup also accepts the start of an ID.
    Some(id).filter(|id| !id.to_string().starts_with(name))
}

/// Returns the note for the resource `id`, unless it is the `earlier` holder of its name itself. `noun` is its type.
pub(super) fn note(noun: &str, name: &str, earlier: Option<Digest>, id: Digest) -> Option<Note> {
    let earlier = earlier.filter(|earlier| *earlier != id)?.short();
    let message = format!(
        "the name {name} has moved to this {noun}; the earlier one is still available by its ID {earlier}"
    );
    Some(Note::info(NAME_MOVED, message))
}
