//! The metadata of a resource, which is stored among its names as annotations of the form `!@KEY=VALUE`.

use alloc::{format, string::String, vec::Vec};
use core::ops::Bound;

use serde::{Serialize, de::DeserializeOwned};

use crate::{record::Names, resources::JobRequirements};

const MARKER: &str = "!@";

// The latest value of these keys is current.
const NOTES: &str = "notes";
const FORMATS: &str = "formats";
const TIME_SPELLINGS: &str = "spellings";
const REQUIREMENTS: &str = "requires";
const INPUTS: &str = "inputs";
const DEPLOYMENTS: &str = "deployments";
const OWNER: &str = "owner";

/// The keys whose replaced values compaction drops.
const REGISTERS: [&str; 4] = [NOTES, FORMATS, REQUIREMENTS, INPUTS];

// All values of these keys apply.
const EDIT: &str = "edit";
const PREFIX: &str = "prefix";

/// The data about a resource that is not part of its ID, as returned by [`Names::metadata`].
///
/// To store a value, assign the resource the hidden name that one of the `*_name` functions returns. A value that is
/// absent or unreadable reads as its default. Some values are generic because higher layers define their types.
#[derive(Debug, Clone, Copy)]
pub struct Metadata<'a>(pub(super) &'a Names);

impl<'a> Metadata<'a> {
    /// Returns the notes about a dataset's latest upload.
    pub fn notes<T: DeserializeOwned + Default>(self) -> T {
        self.decode(NOTES)
    }

    /// Returns the name that stores [notes](Self::notes). Panics if they have no JSON form.
    pub fn notes_name(notes: &[impl Serialize]) -> String {
        Self::encode(NOTES, &notes)
    }

    /// Returns the number formats, date formats and missing markers of a dataset's latest upload.
    pub fn formats<T: DeserializeOwned + Default>(self) -> T {
        self.decode(FORMATS)
    }

    /// Returns the name that stores [formats](Self::formats). Panics if they have no JSON form.
    pub fn formats_name(formats: &impl Serialize) -> String {
        Self::encode(FORMATS, formats)
    }

    /// Returns the way in which a dataset's latest upload wrote months and times of day.
    pub fn time_spellings<T: DeserializeOwned + Default>(self) -> T {
        self.decode(TIME_SPELLINGS)
    }

    /// Returns the name that stores [time spellings](Self::time_spellings). Panics if they have no JSON form.
    pub fn time_spellings_name(spellings: &impl Serialize) -> String {
        Self::encode(TIME_SPELLINGS, spellings)
    }

    /// Returns the requirements of the resource's jobs.
    pub fn requirements(self) -> JobRequirements {
        self.decode(REQUIREMENTS)
    }

    /// Returns the name that stores [requirements](Self::requirements).
    pub fn requirements_name(requirements: &JobRequirements) -> String {
        Self::encode(REQUIREMENTS, requirements)
    }

    /// Returns the names of a batch prediction's inputs. Its job knows only their digests.
    pub fn inputs<T: DeserializeOwned + Default>(self) -> T {
        self.decode(INPUTS)
    }

    /// Returns the name that stores [inputs](Self::inputs). Panics if they have no JSON form.
    pub fn inputs_name(inputs: &impl Serialize) -> String {
        Self::encode(INPUTS, inputs)
    }

    /// Returns the deployments that a deployment token may query.
    pub fn deployments(self) -> Vec<String> {
        self.decode(DEPLOYMENTS)
    }

    /// Returns the name that stores [deployments](Self::deployments).
    pub fn deployments_name(deployments: &[String]) -> String {
        Self::encode(DEPLOYMENTS, &deployments)
    }

    /// Returns the owner of a token or of a private resource.
    pub fn owner(self) -> Option<&'a str> {
        // Lists ask this of every record, so it must not scan all names.
        self.with_prefix("!@owner=").max_by_key(|(_, at)| *at).map(|(owner, _)| owner)
    }

    /// Returns the name that stores the [owner](Self::owner).
    pub fn owner_name(owner: &str) -> String {
        Self::name(OWNER, owner)
    }

    /// Returns all edits of the description and tags, in the order of their text.
    pub fn edits(self) -> impl Iterator<Item = &'a str> {
        self.0.0.keys().filter_map(|name| value_of(name, EDIT))
    }

    /// Returns the name that adds an [edit](Self::edits). Unlike other names, it never creates or restarts a resource.
    pub fn edit_name(change: &str) -> String {
        Self::name(EDIT, change)
    }

    /// Returns the prefixes in the object store that hold the resource's data. There are several only if both sides of
    /// a partition created the resource.
    pub fn prefixes(self) -> impl Iterator<Item = &'a str> {
        self.0.0.keys().filter_map(|name| value_of(name, PREFIX))
    }

    pub(crate) fn prefix_name(prefix: &str) -> String {
        Self::name(PREFIX, prefix)
    }

    pub(crate) fn is_annotation(name: &str) -> bool {
        name.starts_with(MARKER)
    }

    /// Returns `true` for a name that only changes an existing record.
    pub(crate) fn is_amendment(name: &str) -> bool {
        Self::is_edit(name) || Self::parse_share(name).is_some()
    }

    /// Returns the rest of each name that starts with `prefix`, with its time.
    pub(crate) fn with_prefix(self, prefix: &'static str) -> impl Iterator<Item = (&'a str, u64)> {
        let names = self.0.0.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        names.map_while(move |(name, at)| Some((name.strip_prefix(prefix)?, *at)))
    }

    pub(crate) fn is_edit(name: &str) -> bool {
        value_of(name, EDIT).is_some()
    }

    /// Returns the total size of all annotations, including replaced values.
    pub(crate) fn bytes(self) -> usize {
        self.0.0.keys().filter(|name| Self::is_annotation(name)).map(String::len).sum()
    }

    /// Returns the names that store replaced values and overridden edits.
    pub(crate) fn superseded(self) -> Vec<String> {
        let overridden = super::edit::overridden(self.edits());
        let mut superseded: Vec<String> = overridden.into_iter().map(Self::edit_name).collect();
        for key in REGISTERS {
            let Some(latest) = self.latest(key) else { continue };
            let is_replaced = |name: &&String| value_of(name, key).is_some_and(|value| value != latest);
            superseded.extend(self.0.0.keys().filter(is_replaced).cloned());
        }
        superseded
    }

    pub(crate) fn latest(self, key: &str) -> Option<&'a str> {
        let values = self.0.0.iter().filter_map(|(name, at)| Some((at, value_of(name, key)?)));
        values.max().map(|(_, value)| value)
    }

    pub(crate) fn name(key: &str, value: &str) -> String {
        format!("{MARKER}{key}={value}")
    }

    fn decode<T: DeserializeOwned + Default>(self, key: &str) -> T {
        self.latest(key).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    fn encode(key: &str, value: &impl Serialize) -> String {
        Self::name(key, &serde_json::to_string(value).expect("metadata is plain data"))
    }
}

fn value_of<'a>(name: &'a str, key: &str) -> Option<&'a str> {
    name.strip_prefix(MARKER)?.strip_prefix(key)?.strip_prefix('=')
}

impl Names {
    /// Returns the metadata that is stored among these names.
    pub fn metadata(&self) -> Metadata<'_> {
        Metadata(self)
    }

    /// Removes the [prefixes](Metadata::prefixes), which belong to one generation of a resource in one cluster.
    pub fn clear_prefixes(&mut self) {
        self.0.retain(|name, _| value_of(name, PREFIX).is_none());
    }
}
