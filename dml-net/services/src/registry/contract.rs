//! A version's contract: what its clients rely on in requests and responses.

use std::{collections::BTreeMap, sync::Mutex};

use dml_compute::{
    Model,
    import::python::Manifest,
    table::{InputSignature, SignatureColumn, ValueFormat},
};
use dml_core::{ColumnType, Digest, Note, Task, ledger::Item};
use dml_net_protocol::{problem::Problem, tensor::TensorSpec};
use dml_net_sql::FeatureSetVersion;
use dml_net_transport::memory::MemoryUse;
use dml_net_worker::serving::{LoadedModel, onnx::OnnxModel};
use serde::{Deserialize, Serialize};

use super::{
    decision_rule::DecisionRule, meaning::Meaning, registration::load_imported, versions::version_view,
};
use crate::{
    Context,
    content::{ContentReader, bad_model},
    models::model_loader::load,
};

/// The code of the warning about a forecaster that no workflow would release.
pub(crate) const FAILED_CHECK: &str = "failed-check";

/// The most categories of a column that are compared. A column with more, such as an ID, changes with every training.
const MAX_CATEGORIES: usize = 16;

/// The number of entries at which [`DERIVED`] is emptied.
const MAX_DERIVED: usize = 64;

/// The contracts that were derived from model files, by the digests of those.
static DERIVED: Mutex<BTreeMap<Digest, Contract>> = Mutex::new(BTreeMap::new());

/// The field with the contract in a version's details. Its name has the format's version, so a reader that does not know
/// the format derives the contract from the model file.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredContract {
    #[serde(default, rename = "contract_1", skip_serializing_if = "Option::is_none")]
    pub(super) contract: Option<Contract>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contract {
    /// The columns of a query, in the order of a matrix. Empty if they have no names.
    pub(crate) columns: Vec<ContractColumn>,
    pub(crate) missing: Vec<String>,
    pub(crate) is_classifier: bool,
    /// Empty for an imported model that declares none.
    pub(crate) target: String,
    pub(crate) classes: Vec<String>,
    /// Set for a Python classifier that is not known to have probabilities.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_only_labels: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) graph: Option<GraphContract>,
    /// The warnings from importing the model, or the checks that a forecaster has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<Note>,
    /// `None` for a version from before release 0.4.0. It is stored beside the contract, which may be too large to store.
    #[serde(skip)]
    pub(crate) rule: Option<DecisionRule>,
    /// Set only if the contract was derived. See [`Meaning::of_version`].
    #[serde(skip)]
    pub(crate) meaning: Option<Meaning>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContractColumn {
    pub(crate) name: String,
    pub(crate) r#type: ColumnType,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unused: bool,
    #[serde(default, skip_serializing_if = "ValueFormat::is_empty")]
    pub(crate) format: ValueFormat,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) categories: Vec<String>,
}

/// The part of a contract that only an imported model has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GraphContract {
    pub(crate) inputs: Vec<TensorSpec>,
    pub(crate) outputs: Vec<TensorSpec>,
    pub(crate) takes_images: bool,
    pub(crate) is_positional: bool,
    pub(crate) has_raw_scores: bool,
    /// The declared `output` and `top_k`.
    pub(crate) selection: (Option<String>, Option<usize>),
}

impl Contract {
    /// Returns the stored contract of a version, or else derives it from the model file.
    pub(crate) async fn of_version(cx: &Context, item: &Item) -> Result<Self, Problem> {
        let contract = match serde_json::from_str(&item.version.details) {
            Ok(StoredContract { contract: Some(stored) }) => stored,
            Ok(_) | Err(_) => Self::derive(cx, item).await?,
        };
        Ok(Self { rule: DecisionRule::stored(item), ..contract })
    }

    /// Returns the contract, with the rule, that follows from a version's model file.
    pub(super) async fn derive(cx: &Context, item: &Item) -> Result<Self, Problem> {
        let version = version_view(item, "")?;
        let cache = || DERIVED.lock().expect("lock poisoned");
        if let Some(cached) = cache().get(&version.digest) {
            return Ok(cached.clone());
        }
        let reader = ContentReader::open(cx, item).await?;
        let blob = reader.model_blob()?;
        let contract = match version.lineage.is_onnx() {
            true => {
                let memory =
                    cx.worker.memory.reserve_toward(MemoryUse::Request, reader.content.bytes).await?;
                Self::of_imported(&load_imported(cx, cx.worker.blob(blob).await?, memory).await?)
            }
            false if version.lineage.is_python() => Self::of_python(&cx.worker.blob(blob).await?)?.0,
            false => Self::of_native(cx, &*load(cx, blob).await?).await?,
        };
        let mut cache = cache();
        if cache.len() >= MAX_DERIVED {
            cache.clear();
        }
        cache.insert(version.digest, contract.clone());
        Ok(contract)
    }

    /// Fails if the model's feature set is unavailable.
    pub(super) async fn of_native(cx: &Context, loaded: &LoadedModel) -> Result<Self, Problem> {
        let model = loaded.model();
        let inputs = match cx.worker.serving.feature_sets().of(&[model]).await? {
            Some(set) => {
                Self::of_inputs(&InputSignature::of_columns(&set.required, |_| true, &model.formats()))
            }
            None => Self::of_inputs(loaded.signature()),
        };
        let failed_checks = loaded.forecast_summary().into_iter().flat_map(|summary| summary.failed_checks());
        let warning = |note: &Note| {
            Note::warning(FAILED_CHECK, format!("the forecaster's table failed a check: {}", note.message))
        };
        Ok(Self {
            is_classifier: model.task == Task::Classification,
            target: model.target.clone(),
            classes: model.classes.clone(),
            rule: Some(DecisionRule::of_native(model)),
            meaning: Some(Meaning::of_native(model)),
            warnings: failed_checks.map(warning).collect(),
            ..inputs
        })
    }

    pub(super) fn of_imported(model: &OnnxModel) -> Self {
        let graph = GraphContract {
            inputs: model.inputs().into(),
            outputs: model.outputs().into(),
            takes_images: model.takes_images(),
            is_positional: model.is_positional(),
            has_raw_scores: model.has_raw_scores(),
            selection: model.selection(),
        };
        Self {
            is_classifier: model.task() == Task::Classification,
            classes: model.classes().into(),
            graph: Some(graph),
            target: model.target().into(),
            warnings: model.notes().into(),
            rule: Some(DecisionRule::of_onnx(model)),
            meaning: Some(Meaning::of_onnx(model)),
            ..model.columns().map(|columns| Self::of_inputs(columns)).unwrap_or_default()
        }
    }

    /// Reads the manifest of a package, and also returns the model that it describes.
    pub(super) fn of_python(package: &[u8]) -> Result<(Self, Option<Model>), Problem> {
        let manifest = Manifest::of_package(package).map_err(bad_model)?;
        let described = manifest.described().map_err(bad_model)?;
        let inputs = Self::of_inputs(&InputSignature::declared(manifest.columns().map_err(bad_model)?));
        let contract = Self {
            is_classifier: !manifest.labels.is_empty(),
            has_only_labels: !manifest.labels.is_empty() && !manifest.probabilities,
            target: manifest.target,
            classes: manifest.labels,
            graph: manifest.image.then(|| GraphContract { takes_images: true, ..GraphContract::default() }),
            rule: Some(described.as_ref().map(DecisionRule::of_native).unwrap_or_default()),
            meaning: Some(Meaning::of_python(described.as_ref(), manifest.outputs)),
            ..inputs
        };
        Ok((contract, described))
    }

    fn of_inputs(signature: &InputSignature) -> Self {
        let column = |column: &SignatureColumn| ContractColumn {
            name: column.name.clone(),
            r#type: column.r#type,
            is_unused: !column.required,
            format: column.format.clone(),
            categories: Some(&column.categories)
                .filter(|all| all.len() <= MAX_CATEGORIES)
                .cloned()
                .unwrap_or_default(),
        };
        let mut missing = signature.missing.clone();
        missing.sort();
        Self { columns: signature.columns.iter().map(column).collect(), missing, ..Self::default() }
    }

    /// Returns the part of the input signature that a contract records.
    pub(crate) fn into_signature(self) -> InputSignature {
        let types = self.columns.iter().map(|column| (column.name.clone(), column.r#type));
        let mut signature = InputSignature::declared(types);
        for (entry, column) in signature.columns.iter_mut().zip(self.columns) {
            entry.required = !column.is_unused;
            entry.format = column.format;
            entry.categories = column.categories;
        }
        signature.missing = self.missing;
        signature
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    /// Returns what clients should know about this version, whichever it replaces.
    pub(crate) fn notes(&self) -> Vec<Note> {
        let mut notes = self.warnings.clone();
        let Some(graph) = &self.graph else { return notes };
        if let Some(version) = FeatureSetVersion::find(self.names()) {
            notes.push(crate::models::export_notes::without_feature_set(&version));
        }
        if graph.is_positional {
            notes.push(OnnxModel::positional_note());
        }
        if graph.has_raw_scores {
            notes.push(Note::warning(
                "raw-scores",
                "the graph does not show that its scores are probabilities, so their columns are named `score_*`; declare \
                 `softmax` if they are logits, or `probabilities` if they are probabilities",
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_column_keeps_its_type() {
        let signature = InputSignature::declared([("count".to_string(), ColumnType::Integer)]);
        assert_eq!(Contract::of_inputs(&signature).columns[0].r#type, ColumnType::Integer);
    }

    #[test]
    fn format_1_is_golden() {
        let golden = include_str!("contract-1.json").trim_end();
        let stored: StoredContract = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
        let codes = Vec::from_iter(stored.contract.unwrap().notes().into_iter().map(|note| note.code));
        assert_eq!(codes, ["columns-by-position", "raw-scores"]);
    }
}
