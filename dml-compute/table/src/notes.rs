//! Notes that tell the user what was inferred, skipped or changed, or is doubtful.

use std::collections::BTreeSet;

use dml_core::sort::SharedSort;

pub use dml_core::Note;

/// Maximum number of notes per table.
const MAX_NOTES: usize = 40;

/// Maximum number of columns that one note lists.
const MAX_LISTED_COLUMNS: usize = 8;

/// Merges notes that differ only in their columns, and limits their number. Warnings come first.
#[doc(hidden)]
pub fn condense(notes: impl IntoIterator<Item = Note>) -> Vec<Note> {
    let mut notes: Vec<Note> = notes.into_iter().collect();
    notes.shared_sort_by_key(|note| !note.warning);
    let mut merged: Vec<Note> = Vec::new();
    let mut omitted = Vec::new();
    for note in notes {
        let same = merged.iter().position(|other| other.code == note.code && other.message == note.message);
        match same {
            Some(at) => add_columns(&mut merged[at], note),
            None if merged.len() < MAX_NOTES => merged.push(note),
            None => omitted.push(note),
        }
    }
    if !omitted.is_empty() {
        merged.push(omission_note(&omitted));
    }
    merged
}

/// Returns the note that replaces others for lack of space. It is a warning if one of them is, and lists their codes.
#[doc(hidden)]
pub fn omission_note(notes: &[Note]) -> Note {
    let warnings = notes.iter().filter(|note| note.warning);
    let codes: BTreeSet<&str> = warnings.map(|note| note.code.as_str()).collect();
    let message = format!("{} omitted", counted(notes.len() as u64, "further note"));
    if codes.is_empty() {
        return Note::info("more-notes", message);
    }
    Note::warning("more-notes", format!("{message}, including {}", Vec::from_iter(codes).join(", ")))
}

fn add_columns(note: &mut Note, other: Note) {
    note.more_columns += other.more_columns;
    for column in other.columns {
        if note.columns.contains(&column) {
            continue;
        }
        if note.columns.len() < MAX_LISTED_COLUMNS {
            note.columns.push(column);
        } else {
            note.more_columns += 1;
        }
    }
}

/// Formats a count with a noun that has a regular plural: `1 row`, `2 rows`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_merged_by_message_and_limited() {
        let comma = (0..10).map(|n| Note::info("number-format", "decimal comma").in_column(&format!("c{n}")));
        let notes = condense(comma.chain([Note::warning("no-header", "no header")]));
        assert_eq!(notes[0].to_string(), "no header");
        assert_eq!(
            notes[1].to_string(),
            "columns 'c0', 'c1', 'c2', 'c3', 'c4', 'c5', 'c6', 'c7' and 2 more: decimal comma"
        );
        let notes = condense((0..100).map(|n| Note::info("x", n.to_string())));
        assert_eq!(notes.len(), MAX_NOTES + 1);
        assert_eq!(notes[MAX_NOTES].message, "60 further notes omitted");
    }
}
