//! Request and response types for the model registry.

use std::collections::BTreeMap;

use dml_core::{Digest, Params, Task, capabilities::ModelKind, ledger::AliasMove};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{DecisionRuleView, ModelView};
use crate::{Literal, tensor::TensorSpec};

impl ModelView {
    /// Returns `true` if this is a version in the registry. Only a training's models have a slash in their names.
    pub fn is_registered(&self) -> bool {
        !self.name.contains('/')
    }

    /// Returns the text that keeps referring to exactly this model: `NAME@NUMBER` for a registered version, which may
    /// outlive its training, and otherwise the ID.
    pub fn reference(&self) -> String {
        if self.is_registered() { self.name.clone() } else { self.id.to_string() }
    }
}

/// A request to register a model as the next version of a name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewModelVersion {
    /// A model, a finished training (its best model, or its whole ensemble), a registered version such as
    /// `staging@3`, or a versioned file as `file:NAME[@VERSION]`.
    pub model: String,
    /// The version's description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The version's tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Register only if this is the newest version. 0 requires a new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
    /// The declaration of an imported file: its `target`, `columns`, `labels`, `categories` and so on.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub spec: serde_json::Map<String, Json>,
    /// The dataset against which deployments report drift. By default, it is the training dataset, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// The class of an imported binary classifier that thresholds, precision and recall refer to. Defaults to the second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positive: Option<String>,
    /// The probability from which an imported binary classifier predicts its positive class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub threshold: Option<f64>,
}

impl NewModelVersion {
    /// Creates a request without a description, tags or a condition.
    pub fn new(model: impl Into<String>) -> Self {
        Self { model: model.into(), ..Self::default() }
    }
}

/// The origin of a registered model. It stays when the training and the dataset are deleted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Lineage {
    /// The algorithm, `ensemble`, or for an imported model `lightgbm`, `xgboost`, `catboost` or `onnx`.
    pub kind: String,
    /// Regression or classification.
    pub task: Task,
    /// The target column. Empty for an imported model that declares none.
    pub target: String,
    /// All hyperparameters, including defaults.
    pub params: Params,
    /// The model's ID in its training. Null for an ensemble and for a model from a file.
    pub model: Option<Digest>,
    /// The training's ID. Null for a model from a file.
    pub training: Option<Digest>,
    /// The training's name at the time of registration.
    pub training_name: Option<String>,
    /// The ID of the training dataset. Null for a model from a file.
    pub dataset: Option<Digest>,
    /// The dataset's name at the time of registration.
    pub dataset_name: Option<String>,
    /// The metrics on held-out rows. A very large report is reduced to its numbers.
    pub metrics: Option<Json>,
    /// The registered version or the versioned file from which this version was copied.
    pub source: Option<String>,
    /// The inputs of an imported model. Omitted if it has several hundred.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<TensorSpec>,
    /// The outputs of an imported model. Omitted if it has several hundred.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<TensorSpec>,
}

impl Lineage {
    /// The [`kind`](Self::kind) of an imported ONNX model.
    pub const ONNX: &str = dml_core::capabilities::ONNX;

    /// The [`kind`](Self::kind) of a model with Python code.
    pub const PYTHON: &str = dml_core::capabilities::PYTHON;

    #[doc(hidden)]
    pub fn model_kind(&self) -> ModelKind {
        ModelKind::of(&self.kind, &self.params)
    }

    /// Returns `true` if the version's file is an ONNX model instead of a native one.
    pub fn is_onnx(&self) -> bool {
        self.kind == Self::ONNX
    }

    /// Returns `true` if the version's file is an archive of Python code.
    pub fn is_python(&self) -> bool {
        self.kind == Self::PYTHON
    }
}

/// A version of a registered model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ModelVersionView {
    /// The name, preceded by `OWNER:` if it belongs to another owner.
    pub name: String,
    /// The version number, from 1.
    pub version: u64,
    /// The aliases that point to this version.
    pub aliases: Vec<String>,
    /// The description.
    pub description: String,
    /// The tags.
    pub tags: BTreeMap<String, String>,
    /// The label of the token, or the name of the certificate, that registered it.
    pub author: String,
    /// The time of registration, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The size of the model file in bytes.
    pub bytes: u64,
    /// The digest of the model file.
    pub digest: Digest,
    /// The model's origin.
    pub lineage: Lineage,
    /// The positive class, the threshold and the feature set. Absent if the version has none of them, or was registered
    /// without a rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<DecisionRuleView>,
}

/// A name in the model registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RegisteredModelView {
    /// The name, preceded by `OWNER:` if it belongs to another owner.
    pub name: String,
    /// The owner.
    pub owner: String,
    /// The description.
    pub description: String,
    /// The tags.
    pub tags: BTreeMap<String, String>,
    /// The version that each alias points to.
    pub aliases: BTreeMap<String, u64>,
    /// The other owners who may read and use the model. `*` stands for all. Shown only to the model's owner.
    pub readers: Vec<String>,
    /// The newest version.
    pub latest: ModelVersionView,
}

/// A request to point an alias to a version.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAlias {
    /// The version number.
    pub version: u64,
    /// Move the alias only if it points to this version. 0 requires a new alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
}

/// An alias and its history.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AliasView {
    /// The registered model's name.
    pub name: String,
    /// The alias.
    pub alias: String,
    /// The version that it points to. Null if it was removed.
    pub version: Option<u64>,
    /// The latest 100 moves, newest first.
    pub history: Vec<AliasMove>,
}

/// A change to a description and tags. Whatever it omits stays as it is.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AnnotationChange {
    /// The new description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The tags to set. Null removes a tag.
    pub tags: BTreeMap<String, Option<String>>,
}
