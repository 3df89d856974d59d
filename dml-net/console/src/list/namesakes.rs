//! Tells apart the rows of a list that have the same name, as the trainings of repeated attempts do.

use std::collections::BTreeMap;

use dml_core::Digest;

use super::row::Row;

/// For each name, the number of its rows and the settings that all of them have.
pub(super) struct Namesakes<'a>(BTreeMap<&'a str, (usize, Vec<&'a String>)>);

impl<'a> Namesakes<'a> {
    pub(super) fn new(rows: &'a [Row]) -> Self {
        let mut groups = BTreeMap::new();
        for row in rows {
            let (count, shared) =
                groups.entry(row.name.as_str()).or_insert_with(|| (0, Vec::from_iter(&row.settings)));
            *count += 1;
            shared.retain(|setting| row.settings.contains(setting));
        }
        Self(groups)
    }

    /// Returns a row's short ID and the settings in which it differs, or `None` if its name is unique.
    pub(super) fn distinction(&self, row: &Row) -> Option<String> {
        let (_, shared) = self.0.get(row.name.as_str()).filter(|(count, _)| *count > 1)?;
        let id = row.id.parse::<Digest>().ok()?;
        let own = row.settings.iter().filter(|setting| !shared.contains(setting)).cloned();
        Some(Vec::from_iter(own.chain([format!("ID {}", id.short())])).join(", "))
    }
}
