//! Categories that differ only in case, spacing or Unicode form.
//!
//! They may be distinct on purpose, as in `mm` and `Mm`, so they are reported, and merged only on request.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{ArrayRef, StringArray, builder::StringBuilder};
use unicode_normalization::UnicodeNormalization;

use crate::{
    error::{TableError, Truncated},
    names::loose_key,
    notes::{Note, counted},
    values::statistics::Statistics,
};

/// Memory budget for the categories of one column whose spellings are merged.
const MAX_CATEGORY_BYTES: usize = 32 << 20;

/// Memory charged for each category in addition to its strings.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Returns a warning for each categorical column that has several spellings of one value.
pub(super) fn warnings(statistics: &Statistics) -> Vec<Note> {
    let warning = |(name, counts): (&str, &BTreeMap<String, u64>)| {
        // In identifiers and free text, a few collisions are expected and harmless.
        if counts.len() > 50 && counts.len() as u64 * 2 > counts.values().sum() {
            return None;
        }
        let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        counts.keys().for_each(|value| groups.entry(loose_key(value)).or_default().push(value));
        groups.retain(|_, spellings| spellings.len() > 1);
        let examples = groups
            .values()
            .take(3)
            .map(|group| format!("'{}' and '{}'", Truncated(group[0]), Truncated(group[1])));
        let message = format!(
            "{} spelled in ways that differ only in case, spacing or Unicode form ({})",
            if groups.len() == 1 { "1 value is".into() } else { format!("{} values are", groups.len()) },
            examples.collect::<Vec<_>>().join("; "),
        );
        let note = Note::warning("spellings", message).in_column(name);
        (!groups.is_empty()).then(|| note.suggest("; to merge them, use", "type", Some("COLUMN=category")))
    };
    statistics.string_counts().filter_map(warning).collect()
}

/// Replaces each value of a column with the first spelling of it, trimmed and in Unicode form NFC.
#[derive(Debug, Default)]
pub(super) struct SpellingMerger {
    by_key: BTreeMap<String, String>,
    bytes: usize,
    changed_rows: u64,
    /// The first value that was changed, and its replacement.
    example: Option<(String, String)>,
}

impl SpellingMerger {
    pub(super) fn merge(&mut self, name: &str, values: &StringArray) -> Result<ArrayRef, TableError> {
        let mut merged = StringBuilder::new();
        for value in values {
            let Some(value) = value else {
                merged.append_null();
                continue;
            };
            let spelling = self.by_key.entry(loose_key(value)).or_insert_with(|| {
                self.bytes += 2 * value.len() + ENTRY_OVERHEAD_BYTES;
                value.split_whitespace().collect::<Vec<_>>().join(" ").nfc().collect()
            });
            if spelling != value {
                self.changed_rows += 1;
                self.example.get_or_insert_with(|| (value.into(), spelling.clone()));
            }
            merged.append_option(Some(&spelling).filter(|spelling| !spelling.is_empty()));
        }
        if self.bytes > MAX_CATEGORY_BYTES {
            let why = format!(
                "column '{}' has too many distinct values for the type category: use text",
                Truncated(name)
            );
            return Err(TableError::BadOption { why });
        }
        Ok(Arc::new(merged.finish()))
    }

    pub(super) fn note(&self) -> Option<Note> {
        let (from, to) = self.example.as_ref()?;
        let rows = counted(self.changed_rows, "row");
        let message =
            format!("merged spellings in {rows}, such as '{}' into '{}'", Truncated(from), Truncated(to));
        Some(Note::info("merged-spellings", message))
    }
}
