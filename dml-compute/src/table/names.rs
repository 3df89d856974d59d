//! Column names: making them unique, matching them loosely, and selecting columns by name.

use std::collections::{BTreeMap, BTreeSet};

use unicode_normalization::UnicodeNormalization;

use super::{
    Limits,
    error::{TableError, Truncated},
    notes::Note,
    value,
};

/// Returns a key that is equal for strings that differ only in case, spacing or Unicode form.
pub(crate) fn loose_key(text: &str) -> String {
    let folded = if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        text.nfkc().collect::<String>().to_lowercase()
    };
    folded.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Finds names by their exact spelling, or else by [`loose_key`] if that identifies a single one.
#[derive(Debug)]
pub(crate) struct NameIndex<'a> {
    exact: BTreeMap<&'a str, usize>,
    /// `None` for a key that several names share.
    loose: BTreeMap<String, Option<usize>>,
}

impl<'a> NameIndex<'a> {
    pub(crate) fn new(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut index = Self { exact: BTreeMap::new(), loose: BTreeMap::new() };
        for (at, name) in names.into_iter().enumerate() {
            index.exact.insert(name, at);
            index.loose.entry(loose_key(name)).and_modify(|found| *found = None).or_insert(Some(at));
        }
        index
    }

    /// Returns the position of the name.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.exact.get(name).copied().or_else(|| *self.loose.get(&loose_key(name))?)
    }
}

/// Returns the position in `available` of each wanted name. A name that is wanted exactly is not also a loose
/// match for another.
pub(crate) fn match_names(wanted: &[&str], available: &[&str]) -> Vec<Option<usize>> {
    let exact: BTreeMap<&str, usize> = available.iter().copied().zip(0..).collect();
    let mut found: Vec<_> = wanted.iter().map(|name| exact.get(name).copied()).collect();
    if found.contains(&None) {
        let index = NameIndex::new(available.iter().copied());
        let mut taken: BTreeSet<usize> = found.iter().flatten().copied().collect();
        for (name, found) in wanted.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
            *found = index.find(name).filter(|at| taken.insert(*at));
        }
    }
    found
}

/// The columns that the caller asked for by name.
#[derive(Debug, Clone, Default)]
pub(super) struct ColumnSelection {
    keys: BTreeSet<String>,
    /// True if all other columns are left out without being parsed.
    exclusive: bool,
    /// The columns that held integers when a model was trained.
    integers: BTreeSet<String>,
}

impl ColumnSelection {
    pub(super) fn new<'a>(names: impl IntoIterator<Item = &'a str>, exclusive: bool) -> Self {
        Self { keys: names.into_iter().map(loose_key).collect(), exclusive, integers: BTreeSet::new() }
    }

    pub(super) fn with_integers<'a>(self, names: impl IntoIterator<Item = &'a str>) -> Self {
        Self { integers: names.into_iter().map(loose_key).collect(), ..self }
    }

    /// Returns true if the column held integers when the model that will predict it was trained.
    pub(super) fn was_integer(&self, name: &str) -> bool {
        self.integers.contains(&loose_key(name))
    }

    /// Returns true if the caller asked for this column. It is then kept even if it is a row index.
    pub(super) fn contains(&self, name: &str) -> bool {
        !self.keys.is_empty() && self.keys.contains(&loose_key(name))
    }

    /// Returns true if the column is left out, without a note, because the caller has no use for it.
    pub(super) fn excludes(&self, name: &str) -> bool {
        self.exclusive && !self.contains(name)
    }
}

/// Trims the names and makes them unique. An unnamed third column becomes `column_3`, and a second `note`
/// becomes `note_2`. Each renamed duplicate gets a note.
pub(super) fn unique_names(
    raw: &[impl AsRef<str>],
    limits: &Limits,
    notes: &mut Vec<Note>,
) -> Result<Vec<String>, TableError> {
    if raw.len() > limits.max_columns {
        return Err(TableError::too_many_columns(raw.len(), limits));
    }
    let trimmed: Vec<&str> = raw.iter().map(|name| value::trim(name.as_ref())).collect();
    if let Some(at) = trimmed.iter().position(|name| name.len() > limits.max_name_bytes) {
        return Err(TableError::NameTooLong { position: at + 1, max: limits.max_name_bytes });
    }
    let mut taken: BTreeSet<String> = trimmed.iter().map(|name| (*name).to_owned()).collect();
    let mut occurrences: BTreeMap<&str, usize> = BTreeMap::new();
    let mut names = Vec::with_capacity(trimmed.len());
    for (position, name) in (1..).zip(trimmed) {
        let occurrence = occurrences.entry(name).and_modify(|count| *count += 1).or_insert(1);
        let mut unique = match (name, *occurrence) {
            ("", _) => format!("column_{position}"),
            (_, 1) => {
                names.push(name.to_owned());
                continue;
            }
            (_, occurrence) => format!("{name}_{occurrence}"),
        };
        while !taken.insert(unique.clone()) {
            unique.push('_');
        }
        if !name.is_empty() {
            let message = format!("renamed, because an earlier column is also named '{}'", Truncated(name));
            notes.push(Note::warning("renamed-column", message).in_column(&unique));
        }
        names.push(unique);
    }
    Ok(names)
}

/// Returns true for the name that pandas gives to an unnamed index in Arrow, such as `__index_level_0__`.
pub(super) fn is_index_level(name: &str) -> bool {
    let level = name.strip_prefix("__index_level_").and_then(|rest| rest.strip_suffix("__"));
    level.is_some_and(|level| level.parse::<u8>().is_ok())
}

/// Returns true for the names that pandas and R generate for a row index.
pub(super) fn is_generated_index_name(name: &str) -> bool {
    is_index_level(name)
        || matches!(name, "Unnamed: 0" | "...1" | "__null_dask_index__")
        || name.strip_prefix("Unnamed: 0.").is_some_and(|copy| copy.parse::<u8>().is_ok())
}

/// Returns the note for a row index that was left out.
pub(super) fn index_note(name: &str) -> Note {
    let message = "left out, because it is a row index; to keep it, give it a type with --type";
    Note::warning("index-column", message).in_column(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_unique() {
        let mut notes = Vec::new();
        let names = unique_names(&["", " a", "a", "a_2", "a", "column_1"], &Limits::default(), &mut notes);
        assert_eq!(names.unwrap(), ["column_1_", "a", "a_2_", "a_2", "a_3", "column_1"]);
        assert_eq!(notes.len(), 2);
    }

    #[test]
    fn a_loose_match_must_be_unique() {
        let index = NameIndex::new(["City  Name", "Ma\u{301}laga", "x", "X", "Ab", "aB"]);
        let found = ["city name", "MÁLAGA", "X", "ab", "y"].map(|name| index.find(name));
        assert_eq!(found, [Some(0), Some(1), Some(3), None, None]);
    }
}
