//! Notes that tell the user what was inferred, skipped or changed while a table was read.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::error::Truncated;

/// Maximum number of notes per table.
const MAX_NOTES: usize = 40;

/// Maximum number of columns that one note lists.
const MAX_LISTED_COLUMNS: usize = 8;

/// Something that was inferred, skipped or changed while a table was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Note {
    /// A stable identifier for the type of note, such as `index-column`.
    pub code: String,
    /// True if the input was ambiguous or data was left out, so that the result should be checked.
    pub warning: bool,
    /// The columns that the note applies to, at most eight. Empty if it applies to the whole table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// The number of further columns that the note applies to.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub more_columns: u32,
    /// The explanation, including the option that overrides the decision.
    pub message: String,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Note {
    /// Creates a note that needs no action.
    pub fn info(code: &str, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            warning: false,
            columns: Vec::new(),
            more_columns: 0,
            message: message.into(),
        }
    }

    /// Creates a note that the user should check.
    pub fn warning(code: &str, message: impl Into<String>) -> Self {
        Self { warning: true, ..Self::info(code, message) }
    }

    /// Applies the note to one column.
    #[must_use]
    pub fn in_column(self, name: &str) -> Self {
        Self { columns: vec![name.into()], ..self }
    }
}

/// Formats the columns and the message, without a `note:` or `warning:` prefix.
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, name) in self.columns.iter().enumerate() {
            let prefix = match (at, self.columns.len()) {
                (0, 1) => "column ",
                (0, _) => "columns ",
                _ => ", ",
            };
            write!(f, "{prefix}'{}'", Truncated(name))?;
        }
        if self.more_columns > 0 {
            write!(f, " and {} more", self.more_columns)?;
        }
        if !self.columns.is_empty() {
            f.write_str(": ")?;
        }
        f.write_str(&self.message)
    }
}

/// Merges notes that differ only in their columns, and limits their number. Warnings come first.
pub(crate) fn condense(notes: impl IntoIterator<Item = Note>) -> Vec<Note> {
    let mut notes: Vec<Note> = notes.into_iter().collect();
    notes.sort_by_key(|note| !note.warning);
    let mut merged: Vec<Note> = Vec::new();
    let mut omitted = 0;
    for note in notes {
        let same = merged.iter().position(|other| other.code == note.code && other.message == note.message);
        match same {
            Some(at) => add_columns(&mut merged[at], note),
            None if merged.len() < MAX_NOTES => merged.push(note),
            None => omitted += 1,
        }
    }
    if omitted > 0 {
        merged.push(Note::info("more-notes", format!("{} omitted", counted(omitted, "further note"))));
    }
    merged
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
pub(crate) fn counted(count: u64, noun: &str) -> String {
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
