//! The doubtful values that a part of a task has found. They are the second blob of its result, which earlier workers ignore.

use dml_compute::{
    model::CategoryReport,
    table::{Note, condense},
};
use serde::{Deserialize, Serialize};

use super::decoding_notes::add_decoding_notes;

/// The version of the format.
const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PartNotes {
    format: u32,
    /// The notes from decoding the rows of a dataset.
    decoding: Vec<Note>,
    pub(super) values: CategoryReport,
}

impl PartNotes {
    pub(super) fn new(decoding: Vec<Note>) -> Self {
        Self { format: FORMAT, decoding, values: CategoryReport::default() }
    }

    /// Adds the counts of a later part.
    pub(super) fn merge(&mut self, later: Self) {
        self.values.merge(later.values);
        add_decoding_notes(&mut self.decoding, &later.decoding);
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        condense(self.decoding.iter().cloned().chain(self.values.notes()))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("notes have string keys")
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let notes = serde_json::from_slice::<Self>(bytes).ok().filter(|notes| notes.format == FORMAT);
        notes.ok_or_else(|| "a part's notes have a format that this worker does not know".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change it. A new format gets a file of its own.
    const VERSION_1: &str = include_str!("../../tests/fixtures/part-notes-1.json");

    #[test]
    fn version_1_is_read_and_added_up() {
        let read = || PartNotes::decode(VERSION_1.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(read().encode()).unwrap(), VERSION_1.trim_end());
        let mut total = read();
        total.merge(read());
        let notes = total.notes();
        let codes: Vec<&str> = notes.iter().map(|note| note.code.as_str()).collect();
        assert_eq!(codes, ["ambiguous-number", "unseen-categories", "outside-training-range"]);
        assert!(notes[1].message.contains("'gold' (4)"), "{notes:?}");
    }
}
