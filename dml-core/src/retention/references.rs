//! The IDs and names that the ledger mentions.
//!
//! The arguments and outputs of steps are untyped, so any string counts as a reference, as in a conservative garbage
//! collector (Boehm, Weiser 1988, "Garbage collection in an uncooperative environment").

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
};
use core::ops::Bound;

use serde_json::Value;

use super::Protection;
use crate::id::Digest;

/// The length of the shortest prefix that resolves to an ID.
const MIN_ID_PREFIX: usize = 8;

/// The length above which a text names nothing.
const MAX_TEXT_BYTES: usize = 1200;

#[derive(Debug, Default)]
pub(crate) struct References {
    ids: BTreeMap<Digest, Protection>,
    /// The other texts, each with the owners among whose names it would be resolved.
    texts: BTreeMap<String, BTreeMap<String, Protection>>,
}

impl References {
    pub(crate) fn add_id(&mut self, id: Digest, reason: Protection) {
        self.ids.entry(id).or_insert(reason);
    }

    /// Adds a text that the owner `own` wrote.
    pub(crate) fn add_text(&mut self, text: &str, own: &str, reason: Protection) {
        let text = text.trim().trim_start_matches("file:").trim_end_matches("@latest");
        let (owner, name) = text.split_once(':').unwrap_or((own, text));
        // A model's name starts with that of its training.
        let training = name.rsplit_once('/').map(|(training, _)| training);
        for name in training.into_iter().chain([name]).filter(|name| name.len() <= MAX_TEXT_BYTES) {
            if let Ok(id) = name.parse() {
                self.add_id(id, reason);
            } else {
                self.texts.entry(name.into()).or_default().entry(owner.into()).or_insert(reason);
            }
        }
    }

    /// Adds the strings in a value, and the words and quotations in those, such as the tables of a query.
    pub(crate) fn add_value(&mut self, value: &Value, own: &str, reason: Protection) {
        match value {
            Value::String(text) => {
                self.add_text(text, own, reason);
                let words = text.split(|c: char| c.is_whitespace() || "\"',;=()".contains(c));
                words.chain(text.split(['"', '\''])).for_each(|part| self.add_text(part, own, reason));
            }
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item, own, reason)),
            Value::Object(fields) => fields.values().for_each(|field| self.add_value(field, own, reason)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Returns each owner and name.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&String, &String)> {
        self.texts.iter().flat_map(|(name, owners)| owners.keys().map(move |owner| (owner, name)))
    }

    /// Looks up an ID and its prefixes.
    pub(super) fn find_id(&self, id: &Digest) -> Option<Protection> {
        let text = id.to_string();
        let range = (Bound::Included(&text[..MIN_ID_PREFIX]), Bound::Included(text.as_str()));
        let prefix = self.texts.range::<str, _>(range).find(|(prefix, _)| text.starts_with(prefix.as_str()));
        self.ids.get(id).or(prefix.and_then(|(_, owners)| owners.values().next())).copied()
    }

    /// Looks up a name that belongs to `owner`, or else is common.
    pub(super) fn find_name(&self, name: &str, owner: Option<&str>) -> Option<Protection> {
        let owners = self.texts.get(name)?;
        owner.map_or(owners.values().next(), |owner| owners.get(owner)).copied()
    }
}
