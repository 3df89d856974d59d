//! The size limit on the notes that the ledger stores with tasks and steps.

use alloc::{format, vec::Vec};

use crate::{note::Note, sort::SharedSort};

/// The estimated memory from which further notes of a command are omitted.
const MAX_BYTES: u64 = 12 << 10;

fn note_bytes(note: &Note) -> u64 {
    let columns: usize = note.columns.iter().map(|name| 24 + name.len()).sum();
    (80 + note.code.len() + note.message.len() + columns) as u64
}

/// Returns the estimated memory of notes.
pub(crate) fn notes_bytes(notes: &[Note]) -> u64 {
    notes.iter().map(note_bytes).sum()
}

/// Returns the notes that fit, with warnings first, and one that counts the others.
pub(super) fn within_limit(mut notes: Vec<Note>) -> Vec<Note> {
    notes.shared_sort_by_key(|note| !note.warning);
    let mut free = MAX_BYTES;
    let (mut kept, omitted): (Vec<Note>, Vec<Note>) = notes.into_iter().partition(|note| {
        let rest = free.checked_sub(note_bytes(note));
        free = rest.unwrap_or(free);
        rest.is_some()
    });
    if let Some(first) = omitted.first() {
        let count = Note::info("more-notes", format!("further notes omitted: {}", omitted.len()));
        kept.push(Note { warning: first.warning, ..count });
    }
    kept
}
