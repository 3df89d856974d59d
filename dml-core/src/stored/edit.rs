//! What a db node knows about an edit of a description and tags: its place in the order, and the fields that it sets.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use serde::{Deserialize, de::IgnoredAny};

use crate::sort::SharedSort;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    sequence: u64,
    change: ChangedFields,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangedFields {
    description: Option<IgnoredAny>,
    tags: BTreeMap<String, IgnoredAny>,
}

/// Returns the edits all of whose fields are set again by later ones. An edit of an unknown form is never among them.
pub(super) fn overridden<'a>(edits: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut edits: Vec<(Edit, &str)> =
        edits.filter_map(|json| Some((serde_json::from_str::<Edit>(json).ok()?, json))).collect();
    edits.shared_sort_by_key(|(edit, json)| (edit.sequence, *json));
    // `None` stands for the description.
    let mut fields: BTreeSet<Option<String>> = BTreeSet::new();
    let mut overridden = Vec::new();
    for (Edit { change, .. }, json) in edits.into_iter().rev() {
        let set_later = fields.len();
        fields.extend(change.tags.into_keys().map(Some).chain(change.description.map(|_| None)));
        if fields.len() == set_later {
            overridden.push(json);
        }
    }
    overridden
}
