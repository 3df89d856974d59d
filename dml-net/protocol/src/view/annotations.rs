//! The descriptions and tags that users give resources.

use std::{fmt, ops::Deref};

pub use dml_core::ledger::Annotations;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::AnnotationChange;

/// A type of resource that can have a description and tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Collection {
    /// Datasets.
    Datasets,
    /// Trainings.
    Trainings,
    /// Hyperparameter searches.
    Studies,
    /// The models of trainings.
    Models,
    /// Batch predictions.
    Predictions,
    /// Versioned files. All versions of a name share its annotations.
    Files,
    /// Registered models.
    Registry,
    /// Deployments.
    Deployments,
    /// The batch tasks of deployments.
    Tasks,
    /// Workflows.
    Workflows,
}

/// Formats the collection as its path segment in the REST API.
impl fmt::Display for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An item of a list, with its description and tags.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Annotated{T}")]
pub struct Annotated<T> {
    /// The resource.
    #[serde(flatten)]
    pub view: T,
    /// The description and tags. Absent if there are none.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
}

impl<T> Deref for Annotated<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.view
    }
}

/// Returns the change that sets this description and these tags.
impl From<Annotations> for AnnotationChange {
    fn from(annotations: Annotations) -> Self {
        let tags = annotations.tags.into_iter().map(|(key, value)| (key, Some(value)));
        Self { description: Some(annotations.description), tags: tags.collect() }
    }
}
