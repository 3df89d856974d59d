//! A pushed training's `index.json`, which lists its models and their paths.

use dml_core::{Digest, Params, Task, training::State};
use dml_net::{
    transport::s3::S3Url,
    view::{NewValidation, TrainedView, TrainingView},
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::cli::{console::name_or_id, error::CliError};

/// File name of the index in a training's directory.
pub(super) const INDEX_FILE: &str = "index.json";

/// File name of the native model in a model's directory.
pub(super) const MODEL_FILE: &str = "model.dml";

/// File name of the model card in a model's directory.
pub(super) const CARD_FILE: &str = "card.json";

/// The format version that is written, and the newest that can be read.
const VERSION: u32 = 1;

/// Returns `true` if an untrusted name has no control characters and is safe to print.
pub(super) fn is_printable(name: &str) -> bool {
    !name.chars().any(char::is_control)
}

/// The index of a pushed training.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TrainingIndex {
    version: u32,
    /// The training's name, or its short ID.
    pub(super) name: String,
    training: Digest,
    dataset: Digest,
    task: Task,
    target: String,
    features: Vec<String>,
    validation: NewValidation,
    seed: u64,
    /// All finished models, best first, including any that were not pushed.
    pub(super) models: Vec<IndexEntry>,
}

/// A finished model of a training.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    pub(super) id: Digest,
    /// The model's name within its training.
    pub(super) name: String,
    kind: String,
    params: Params,
    metrics: Option<Json>,
    /// Digest of the native model file.
    pub(super) digest: Digest,
    /// Path of the native model file, relative to the training's directory.
    pub(super) path: String,
}

impl TrainingIndex {
    /// Builds the index from a training's current state.
    pub(super) fn of(training: &TrainingView) -> Self {
        Self {
            version: VERSION,
            name: name_or_id(training.name.as_ref(), &training.id),
            training: training.id,
            dataset: training.dataset,
            task: training.task,
            target: training.target.clone(),
            features: training.features.clone(),
            validation: training.validation,
            seed: training.seed,
            models: training.models.iter().filter_map(IndexEntry::of).collect(),
        }
    }

    /// Parses and validates an index downloaded from `url`.
    pub(super) fn read(bytes: &[u8], url: &S3Url) -> Result<Self, CliError> {
        let json: Result<Json, _> = serde_json::from_slice(bytes);
        if let Some(version) = json.ok().and_then(|json| json["version"].as_u64())
            && version > u64::from(VERSION)
        {
            let message = format!("{url} has version {version}, and this program reads version {VERSION}");
            return Err(CliError::input(message).hint("it was pushed by a newer dml; upgrade to pull it"));
        }
        let invalid = |reason: String| {
            CliError::input(format!("{url} is not a valid training index: {reason}"))
                .hint("push the training again to rewrite the index")
        };
        let index: Self = serde_json::from_slice(bytes).map_err(|error| invalid(error.to_string()))?;
        if !is_printable(&index.name) || index.models.iter().any(|entry| !is_printable(&entry.name)) {
            return Err(invalid("a name has control characters".into()));
        }
        Ok(index)
    }

    /// Finds a model by name, by directory name or by an ID prefix of at least 12 digits.
    pub(super) fn find(&self, text: &str) -> Option<&IndexEntry> {
        let directory = |entry: &&IndexEntry| entry.path.split('/').next() == Some(text);
        let models = || self.models.iter();
        let named = models().find(|entry| entry.name == text).or_else(|| models().find(directory));
        named.or_else(|| models().find(|entry| text.len() >= 12 && entry.id.to_string().starts_with(text)))
    }
}

impl IndexEntry {
    /// Returns a model's entry, or `None` if the model has not succeeded.
    pub(super) fn of(model: &TrainedView) -> Option<Self> {
        let digest = model.digest.filter(|_| model.state == State::Succeeded)?;
        Some(Self {
            id: model.id,
            name: model.name.clone(),
            kind: model.kind.clone(),
            params: model.params.clone(),
            metrics: model.metrics.clone(),
            digest,
            path: format!("{}-{}/{MODEL_FILE}", model.name, model.id.short()),
        })
    }
}
