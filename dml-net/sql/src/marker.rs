//! The marker column, which ties a dataset and the models trained on it to one version of a feature set.
//!
//! Applying a feature set adds a constant column whose name identifies the version. As content, the marker is part of
//! the IDs of the dataset and its trainings. A model ignores a constant column but lists it, so the marker also stays
//! with the model through the registry, downloads and snapshots. Rows that have it are never transformed again.

use std::fmt;

use dml_compute::Model;
use dml_core::{
    Digest,
    ledger::{Key, Namespace, Reference, Selector},
};

use crate::feature_set::FEATURE_SET_PREFIX;

const MARKER_PREFIX: &str = dml_compute::model::FEATURE_SET_MARKER;

/// The number of hexadecimal digits of the definition's digest in a marker. They cannot be guessed, so knowing them
/// shows that someone with access to the feature set has applied it.
const DIGEST_DIGITS: usize = 32;

/// One version of a feature set. It is displayed as `NAME@VERSION`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureSetVersion {
    #[doc(hidden)]
    pub file: Key,
    #[doc(hidden)]
    pub number: u64,
    digest_prefix: String,
}

impl FeatureSetVersion {
    #[doc(hidden)]
    pub fn new(file: Key, number: u64, digest: Digest) -> Self {
        Self { file, number, digest_prefix: digest.to_string().chars().take(DIGEST_DIGITS).collect() }
    }

    /// Returns the version that a marker among these column names identifies.
    pub fn find<'a>(columns: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        columns.into_iter().find_map(Self::parse)
    }

    /// Returns the version that `model` was trained with.
    pub fn of_model(model: &Model) -> Option<Self> {
        Self::find(model.features.iter().map(|(name, _)| name.as_str()))
    }

    fn parse(column: &str) -> Option<Self> {
        let (reference, digest_prefix) = column.strip_prefix(MARKER_PREFIX)?.rsplit_once('#')?;
        let Reference { name, selector: Some(Selector::Number(number)), .. } =
            Reference::parse(reference).ok()?
        else {
            return None;
        };
        let (owner, name) = name.split_once(':')?;
        let file = Key::parse(Namespace::File, &format!("{owner}:{FEATURE_SET_PREFIX}{name}"), owner).ok()?;
        let version = Self { file, number, digest_prefix: digest_prefix.into() };
        (digest_prefix.len() == DIGEST_DIGITS && version.marker() == column).then_some(version)
    }

    /// Returns the name of the marker column.
    pub fn marker(&self) -> String {
        format!("{MARKER_PREFIX}{}:{self}#{}", self.file.owner(), self.digest_prefix)
    }

    /// Returns the feature set's name, without its owner.
    pub fn name(&self) -> &str {
        self.file.name().strip_prefix(FEATURE_SET_PREFIX).unwrap_or(self.file.name())
    }

    /// Returns the version number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns `true` if a file with this digest is the version's definition.
    #[doc(hidden)]
    pub fn has_digest(&self, digest: Digest) -> bool {
        digest.to_string().starts_with(&self.digest_prefix)
    }
}

impl fmt::Display for FeatureSetVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name(), self.number)
    }
}
