//! The data about a resource that is not part of its ID, and the annotations that change it.

use alloc::{boxed::Box, collections::BTreeSet, string::String, vec::Vec};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{MaxMap, Names, Presence, edit, is_default};
use crate::{
    merge::{self, Merge},
    resources::JobRequirements,
};

/// A change to the [`Metadata`] of a resource. Values whose types a higher layer defines are JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Annotation {
    /// Replace the [notes](Metadata::notes).
    Notes(String),
    /// Replace the [formats](Metadata::formats).
    Formats(String),
    /// Replace the [time spellings](Metadata::time_spellings).
    TimeSpellings(String),
    /// Replace the [inputs](Metadata::inputs).
    Inputs(String),
    /// Replace the [requirements](Metadata::requirements).
    Requirements(Box<JobRequirements>),
    /// Set the [owner](Metadata::owner) of a token.
    Owner(String),
    /// Limit a token to these [deployments](Metadata::deployments).
    Deployments(Vec<String>),
    /// Add an [edit](Metadata::edits).
    Edit(String),
    /// Add or remove a [reader](Metadata::readers).
    Share {
        /// An owner, or `*` for everyone.
        reader: String,
        /// Set to add the reader.
        is_granted: bool,
    },
}

impl Annotation {
    /// Returns an [`Annotation::Notes`]. Panics if they have no JSON form.
    pub fn notes(notes: &[impl Serialize]) -> Self {
        Self::Notes(to_json(&notes))
    }

    /// Returns an [`Annotation::Formats`]. Panics if they have no JSON form.
    pub fn formats(formats: &impl Serialize) -> Self {
        Self::Formats(to_json(formats))
    }

    /// Returns an [`Annotation::TimeSpellings`]. Panics if they have no JSON form.
    pub fn time_spellings(spellings: &impl Serialize) -> Self {
        Self::TimeSpellings(to_json(spellings))
    }

    /// Returns an [`Annotation::Inputs`]. Panics if they have no JSON form.
    pub fn inputs(inputs: &impl Serialize) -> Self {
        Self::Inputs(to_json(inputs))
    }

    /// Returns an [`Annotation::Requirements`].
    pub fn requirements(requirements: &JobRequirements) -> Self {
        Self::Requirements(Box::new(requirements.clone()))
    }

    /// Returns an [`Annotation::Share`].
    pub fn share(reader: &str, is_granted: bool) -> Self {
        Self::Share { reader: reader.into(), is_granted }
    }

    /// Returns `true` if it only changes an existing record, and never creates or restarts a resource.
    pub(crate) fn is_amendment(&self) -> bool {
        matches!(self, Self::Edit(_) | Self::Share { .. })
    }

    /// Returns the size of the value that a record would store.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Notes(json) | Self::Formats(json) | Self::TimeSpellings(json) => json.len(),
            Self::Inputs(json) | Self::Edit(json) => json.len(),
            Self::Owner(owner) | Self::Share { reader: owner, .. } => owner.len(),
            Self::Requirements(requirements) => to_json(requirements).len(),
            Self::Deployments(deployments) => to_json(deployments).len(),
        }
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("metadata is plain data")
}

/// A last-writer-wins register with the time of its write. The greater text wins ties.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Register(Option<Box<(u64, String)>>);

impl Register {
    pub(crate) fn new(text: &str, at: u64) -> Self {
        Self(Some(Box::new((at, text.into()))))
    }

    /// Writes `text`, which replaces the current value even if the clock is behind.
    fn set(&mut self, text: &str, time_ms: u64) {
        let replaced = self.0.as_deref().filter(|(_, current)| current != text);
        let at = replaced.map_or(time_ms, |(at, _)| time_ms.max(at.saturating_add(1)));
        self.merge(Self::new(text, at));
    }

    fn text(&self) -> Option<&str> {
        self.0.as_deref().map(|(_, text)| text.as_str())
    }

    fn decode<T: DeserializeOwned + Default>(&self) -> T {
        self.text().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

impl Merge for Register {
    fn merge(&mut self, other: Self) -> bool {
        merge::greatest(&mut self.0, other.0)
    }
}

/// The data about a resource that is not part of its ID, as returned by [`Names::metadata`].
///
/// A value that is absent or unreadable reads as its default. Some values are generic because higher layers define their
/// types.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Metadata {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) notes: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) formats: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) time_spellings: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) inputs: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) requirements: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) owner: Register,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deployments: Register,
    /// The current and former readers.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) readers: MaxMap<String, Presence>,
    /// The edits that no later ones override.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) edits: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) prefixes: BTreeSet<String>,
}

impl Metadata {
    /// The maximum number of [readers](Self::readers).
    pub const MAX_READERS: usize = 64;

    /// The maximum number of current and former readers.
    pub const MAX_KNOWN_READERS: usize = 1024;

    /// Returns the notes about a dataset's latest upload.
    pub fn notes<T: DeserializeOwned + Default>(&self) -> T {
        self.notes.decode()
    }

    /// Returns the number formats, date formats and missing markers of a dataset's latest upload.
    pub fn formats<T: DeserializeOwned + Default>(&self) -> T {
        self.formats.decode()
    }

    /// Returns the way in which a dataset's latest upload wrote months and times of day.
    pub fn time_spellings<T: DeserializeOwned + Default>(&self) -> T {
        self.time_spellings.decode()
    }

    /// Returns the names of a batch prediction's inputs. Its job knows only their digests.
    pub fn inputs<T: DeserializeOwned + Default>(&self) -> T {
        self.inputs.decode()
    }

    /// Returns the requirements of the resource's jobs.
    pub fn requirements(&self) -> JobRequirements {
        self.requirements.decode()
    }

    /// Returns the owner of a token or of a private resource.
    pub fn owner(&self) -> Option<&str> {
        self.owner.text()
    }

    /// Returns the deployments that a deployment token may query.
    pub fn deployments(&self) -> Vec<String> {
        self.deployments.decode()
    }

    /// Returns the other owners that may read a private resource, in order. `*` stands for everyone.
    pub fn readers(&self) -> impl Iterator<Item = &str> {
        self.readers.iter().filter(|(_, grant)| !grant.is_removed).map(|(reader, _)| reader.as_str())
    }

    /// Returns the edits of the description and tags, in the order of their text.
    pub fn edits(&self) -> impl Iterator<Item = &str> {
        self.edits.iter().map(String::as_str)
    }

    /// Returns the prefixes in the object store that hold the resource's data. There are several only if both sides of
    /// a partition created the resource.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.prefixes.iter().map(String::as_str)
    }

    /// Adds edits, and drops the overridden ones. Every replica drops the same, however often a stale one brings them back.
    pub(crate) fn add_edits(&mut self, edits: BTreeSet<String>) -> bool {
        if edits.is_subset(&self.edits) {
            return false;
        }
        let before = self.edits.clone();
        self.edits.extend(edits);
        edit::drop_overridden(&mut self.edits);
        self.edits != before
    }

    /// Adds or removes a reader. That overrides the changes that this replica has seen, whatever the clocks say.
    fn share(&mut self, reader: &str, is_granted: bool, time_ms: u64) -> bool {
        let latest = self.readers.get(reader).map(|change| change.at);
        let others = self.readers().filter(|other| *other != reader).count();
        if is_granted && others >= Self::MAX_READERS
            || latest.is_none() && self.readers.len() >= Self::MAX_KNOWN_READERS
        {
            return false;
        }
        // The removal of an unknown reader is stored too, because its grant may still be on its way.
        let at = time_ms.max(latest.unwrap_or(0).saturating_add(1));
        self.readers.raise(reader.into(), Presence { at, is_removed: !is_granted });
        true
    }
}

impl Merge for Metadata {
    fn merge(&mut self, other: Self) -> bool {
        self.notes.merge(other.notes)
            | self.formats.merge(other.formats)
            | self.time_spellings.merge(other.time_spellings)
            | self.inputs.merge(other.inputs)
            | self.requirements.merge(other.requirements)
            | self.owner.merge(other.owner)
            | self.deployments.merge(other.deployments)
            | self.readers.merge(other.readers)
            | self.add_edits(other.edits)
            | self.prefixes.merge(other.prefixes)
    }
}

impl Names {
    /// Applies an annotation at `time_ms`. Returns `false` if that would exceed a limit on the readers, which removing a
    /// current one never does.
    pub fn annotate(&mut self, annotation: &Annotation, time_ms: u64) -> bool {
        let metadata = &mut self.metadata;
        match annotation {
            Annotation::Notes(json) => metadata.notes.set(json, time_ms),
            Annotation::Formats(json) => metadata.formats.set(json, time_ms),
            Annotation::TimeSpellings(json) => metadata.time_spellings.set(json, time_ms),
            Annotation::Inputs(json) => metadata.inputs.set(json, time_ms),
            Annotation::Requirements(value) => metadata.requirements.set(&to_json(value), time_ms),
            Annotation::Owner(owner) => metadata.owner.set(owner, time_ms),
            Annotation::Deployments(value) => metadata.deployments.set(&to_json(value), time_ms),
            Annotation::Edit(json) => _ = metadata.add_edits([json.clone()].into()),
            Annotation::Share { reader, is_granted } => return metadata.share(reader, *is_granted, time_ms),
        }
        true
    }

    /// Removes the [prefixes](Metadata::prefixes), which belong to one generation of a resource in one cluster.
    pub fn clear_prefixes(&mut self) {
        self.metadata.prefixes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn annotated(annotation: &Annotation, time_ms: u64) -> Names {
        let mut names = Names::default();
        names.annotate(annotation, time_ms);
        names
    }

    #[test]
    fn the_latest_value_wins_in_any_merge_order() {
        let earlier = annotated(&Annotation::notes(&[9]), 1);
        let later = annotated(&Annotation::notes(&[1]), 2);
        for (mut names, other) in [(earlier.clone(), later.clone()), (later, earlier)] {
            names.merge(other);
            assert_eq!(names.metadata().notes::<Vec<u8>>(), [1]);
        }
    }

    #[test]
    fn a_write_replaces_what_its_replica_has_seen_even_if_the_clock_is_behind() {
        let stale = annotated(&Annotation::notes(&[9]), 5);
        let mut names = stale.clone();
        names.annotate(&Annotation::notes(&[1]), 2);
        assert!(!names.merge(stale));
        assert_eq!(names.metadata().notes::<Vec<u8>>(), [1]);
    }

    #[test]
    fn the_removal_of_a_reader_wins_a_tie() {
        let mut names = annotated(&Annotation::share("ops", true), 5);
        assert_eq!(Vec::from_iter(names.metadata().readers()), ["ops"]);
        names.merge(annotated(&Annotation::share("ops", false), 5));
        assert_eq!(names.metadata().readers().next(), None);
    }
}
