//! The reader of version 1 records, which releases up to 0.5.0 wrote.
//!
//! Their names are one map from text to number, whose keys also encode everything else in [`Names`]. Replicas convert
//! independently and must then agree, so converting commutes with merging: each entry is merged into its field.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

use serde::Deserialize;

use crate::{
    merge::Merge,
    record::{Body, Counter, Names, Presence, Record, Register, VERSION},
    retention::{Mark, Marks},
};

#[cfg(test)]
mod tests;

#[derive(Deserialize)]
struct StoredRecord {
    life: u64,
    names: BTreeMap<String, u64>,
    body: Option<Body>,
}

pub(crate) fn decode(bytes: &[u8]) -> serde_json::Result<Record> {
    let StoredRecord { life, names, body } = serde_json::from_slice(bytes)?;
    Ok(Record { v: VERSION, life, names: Names::from_version_1(names), body })
}

impl Names {
    /// Converts the names of a version 1 record. An entry of an unknown form stays as a hidden name.
    #[doc(hidden)]
    pub fn from_version_1(entries: BTreeMap<String, u64>) -> Self {
        let mut names = Self::default();
        let mut edits = BTreeSet::new();
        for (key, number) in entries {
            let field = key.strip_prefix("!@").and_then(|field| field.split_once('='));
            if key.is_empty() {
                names.set_created_ms(number);
            } else if let Some(name) = key.strip_prefix("!-") {
                // The number is the time of the assignment that was removed.
                names.assignments.raise(name.into(), Presence { at: number, is_removed: true });
            } else if let Some(("edit", json)) = field {
                edits.insert(json.into());
            } else if field.and_then(|(field, text)| convert_field(&mut names, field, text, number)).is_none()
            {
                names.assignments.raise(key, Presence { at: number, is_removed: false });
            }
        }
        names.metadata.add_edits(edits);
        names
    }
}

/// Merges the entry `!@FIELD=TEXT` into `names`. Returns `None` if it has an unknown form.
fn convert_field(names: &mut Names, field: &str, text: &str, number: u64) -> Option<()> {
    let Names { metadata, deletions, .. } = names;
    let value = || Register::new(text, number);
    match (field, text) {
        ("notes", _) => _ = metadata.notes.merge(value()),
        ("formats", _) => _ = metadata.formats.merge(value()),
        ("spellings", _) => _ = metadata.time_spellings.merge(value()),
        ("inputs", _) => _ = metadata.inputs.merge(value()),
        ("requires", _) => _ = metadata.requirements.merge(value()),
        ("owner", _) => _ = metadata.owner.merge(value()),
        ("deployments", _) => _ = metadata.deployments.merge(value()),
        ("prefix", _) => _ = metadata.prefixes.insert(text.into()),
        ("share", _) => {
            let reader = text.strip_prefix(['+', '-'])?;
            metadata.readers.raise(reader.into(), Presence { at: number, is_removed: text.starts_with('-') });
        }
        ("compacted", "") => names.horizon = number,
        ("created", _) => _ = names.creations.raise(counter(text)?, number),
        ("used", _) => _ = names.uses.raise(counter(text)?, number),
        ("deleted", "generation") => deletions.blind_life = number,
        ("deleted", "uses") => deletions.removed_life = number,
        ("deleted", "use.changed") => deletions.uses.changed_ms = number,
        ("deleted", _) => match text.strip_prefix("use.") {
            Some(used) => _ = deletions.uses.counters.raise(counter(used)?, number),
            None => _ = deletions.creations.raise(counter(text)?, number),
        },
        ("deleted-names", _) => names.deleted_names.extend(text.split(',').map(String::from)),
        ("revived", "") => names.revived_life = number,
        ("mark", _) => convert_mark(&mut names.marks, text, number)?,
        ("seen", _) => convert_mark(&mut names.removed_marks, text, number)?,
        _ => return None,
    }
    Some(())
}

/// Parses `NODE.FIRST_COUNT` with a hexadecimal count, or a creation time.
fn counter(text: &str) -> Option<Counter> {
    Some(match text.split_once('.') {
        Some((node, first)) => Counter::Node(node.parse().ok()?, u64::from_str_radix(first, 16).ok()?),
        None => Counter::Uncounted(text.parse().ok()?),
    })
}

/// Adds a mark. An unreadable one counts as an unknown creator, which keeps cleanups from removing the resource.
fn convert_mark(marks: &mut Marks, json: &str, at: u64) -> Option<()> {
    let mark = serde_json::from_str::<Mark>(json).ok();
    marks.0.raise(mark.clone().unwrap_or(Mark::Creator(None)), at);
    mark.map(drop)
}
