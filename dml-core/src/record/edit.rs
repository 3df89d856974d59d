//! An edit of a description and tags, as a db node sees it: its place in the order, and the fields that it sets.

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

/// Drops the edits all of whose fields are set again by later ones. An edit of an unknown form is never among them.
pub(super) fn drop_overridden(edits: &mut BTreeSet<String>) {
    let parse = |json: &String| Some((serde_json::from_str::<Edit>(json).ok()?, json.clone()));
    let mut ordered: Vec<(Edit, String)> = edits.iter().filter_map(parse).collect();
    // The sort is stable, so concurrent edits stay in the order of their text.
    ordered.shared_sort_by_key(|(edit, _)| edit.sequence);
    // `None` stands for the description.
    let mut fields: BTreeSet<Option<String>> = BTreeSet::new();
    for (Edit { change, .. }, json) in ordered.into_iter().rev() {
        let set_later = fields.len();
        fields.extend(change.tags.into_keys().map(Some).chain(change.description.map(|_| None)));
        if fields.len() == set_later {
            edits.remove(&json);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_edits_without_effect_are_dropped() {
        let edits = [
            r#"{"sequence":8,"change":{"tags":{"a":"1"}}}"#,
            r#"{"sequence":9,"change":{"tags":{"a":null,"b":"2"}}}"#,
            r#"{"sequence":10,"change":{"description":"d","tags":{"b":"3"}}}"#,
            r#"{"sequence":11,"change":{"description":"","tags":{}}}"#,
            r#"{"sequence":12,"change":{"description":"","tags":{}}}"#,
            r#"{"sequence":0,"change":{"color":"red","tags":{}}}"#,
        ];
        let mut kept = edits.map(String::from).into();
        drop_overridden(&mut kept);
        assert_eq!(edits.map(|edit| kept.contains(edit)), [false, true, true, false, true, true]);
    }
}
