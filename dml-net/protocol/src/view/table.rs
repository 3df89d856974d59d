//! Types for uploading and downloading tables.

use std::ops::Deref;

use crate::Literal;

pub use dml_compute::table::{Note, ReadOptions};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::routes::query;

/// A dataset, with notes on how it was read.
pub type DatasetDetails = WithNotes<super::DatasetView>;

/// A response with notes on how its input was interpreted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WithNotes<T> {
    /// The response.
    #[serde(flatten)]
    pub view: T,
    /// Notes on how the file was read, with warnings first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl<T> WithNotes<T> {
    /// Adds notes to a response.
    pub fn new(view: T, notes: Vec<Note>) -> Self {
        Self { view, notes }
    }
}

impl<T> Deref for WithNotes<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.view
    }
}

/// A list of notes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NoteList {
    /// The notes, with warnings first.
    pub notes: Vec<Note>,
}

/// The parameters of an upload.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UploadOptions {
    /// The dataset's name, if any.
    pub name: Option<String>,
    /// The model that will predict the rows. Its features are then read as they were in training.
    pub model: Option<String>,
    /// Overrides for what is inferred about the table.
    pub read: ReadOptions,
    /// A versioned file, as `NAME` or `NAME@VERSION`, to read instead of the body.
    pub file: Option<String>,
}

impl UploadOptions {
    #[doc(hidden)]
    pub fn query(&self) -> String {
        let names = [("name", &self.name), ("model", &self.model), ("file", &self.file)];
        query(
            names
                .into_iter()
                .filter_map(|(key, value)| Some((key, value.as_deref()?)))
                .chain(self.read.pairs()),
        )
    }
}

/// The parameters of a download of rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Literal)]
#[non_exhaustive]
pub struct DownloadOptions {
    /// The input columns to copy in front of predictions, such as an ID.
    pub keep: Vec<String>,
    /// True to put an apostrophe before strings that a spreadsheet would evaluate as formulas.
    pub escape_formulas: bool,
}

impl DownloadOptions {
    #[doc(hidden)]
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.keep
            .iter()
            .map(|name| ("keep", name.as_str()))
            .chain(self.escape_formulas.then_some(("escape", "formulas")))
    }
}
