//! Combines a tree model's file and its declaration into a [`Model`].

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{ColumnType, Note, Params, Value};
use dml_import::{Input, InputKind, Library, TreeModel};
use serde::{Deserialize, Serialize};

use super::{Content, ImportError, Imported, Spec, error};
use crate::{
    Model,
    preprocess::pipeline::{EncodedFeature, FeatureEncoding, ImportSection},
    table::condense,
};

/// The maximum length of a column name or a label.
const MAX_NAME_BYTES: usize = 1 << 10;

/// The field of a declaration, and the parameter of a model, that chooses the default output.
pub(super) const DEFAULT_OUTPUT: &str = "default_output";

const UNKNOWN_MISSING: &str = "XGBoost files do not record which value was missing in training, so NaN is assumed; \
                               declare `missing` as the number given to `missing=`, as 0 if the model was trained on a \
                               sparse matrix, or as null to confirm NaN";

const RULE_BYPASSED: &str = "MLflow's and KServe's clients get the probabilities of `Booster.predict`, whatever the \
                             positive class and the threshold; for labels, send `predict_method=predict`, or declare \
                             `default_output` as \"labels\"";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TreeDeclaration {
    target: Option<String>,
    columns: Option<Vec<String>>,
    labels: Option<Vec<String>>,
    #[serde(default)]
    categories: BTreeMap<String, DeclaredCategories>,
    missing: Option<f64>,
    /// The types of columns, as MLflow names them.
    #[serde(default)]
    types: BTreeMap<String, String>,
    default_output: Option<DefaultOutput>,
    positive: Option<String>,
    threshold: Option<f64>,
}

/// The default output of a classifier in the MLflow and KServe protocols.
#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum DefaultOutput {
    Labels,
    /// As `Booster.predict` does, unless the objective has no probabilities.
    Probabilities,
    /// Each label in an array, as `CatBoostClassifier.predict` gives them for a multiclass objective.
    LabelArrays,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a column's categories must be a list of strings, or \"codes\"")]
enum DeclaredCategories {
    Labels(Vec<String>),
    Keyword(String),
}

pub(super) fn import(file: Vec<u8>, spec: &Spec) -> Result<Imported, ImportError> {
    let trees = TreeModel::parse(&file).map_err(error)?;
    let mut declared = TreeDeclaration::parse(spec)?;
    let names = declared.names(&trees)?;
    declared.categories = by_column("categories", declared.categories, &names, &trees)?;
    declared.types = by_column("types", declared.types, &names, &trees)?;
    check_names("target", declared.target.as_slice())?;
    let mut notes = declared.notes(&trees, &names);
    if trees.library() == Library::XgBoost && !spec.contains_key("missing") {
        notes.push(Note::warning("imported-model", UNKNOWN_MISSING));
    }
    let features = names.into_iter().zip(trees.inputs()).map(|(name, input)| declared.feature(name, input));
    let features = features.collect::<Result<Vec<_>, _>>()?;
    let float32_features = declared.check_types(&features, &trees)?;
    let classes = declared.classes(&trees)?;
    let kind = trees.library().to_string().to_lowercase();
    let target = declared.target.take().unwrap_or_default();
    let mut model = Model::imported(&kind, features, target, classes).map_err(mismatch)?;
    let params = [
        // Metrics would take `objective` for the hyperparameter of DML's own boosting.
        ("library_objective".into(), Value::Text(trees.objective().into())),
        ("trees".into(), Value::Int(trees.trees() as i64)),
    ];
    model.params = Params(params.into());
    let has_probabilities =
        trees.classes().is_some() && !["multi:softmax", "binary:hinge"].contains(&trees.objective());
    let output = match (&declared.default_output, trees.outputs()) {
        (Some(DefaultOutput::Probabilities), 1) if has_probabilities => Some("probability"),
        (Some(DefaultOutput::Probabilities), _) if has_probabilities => Some("probabilities"),
        (Some(DefaultOutput::LabelArrays), 2..) if trees.classes().is_some() => Some("label_arrays"),
        _ => None,
    };
    model.params.0.extend(output.map(|output| (DEFAULT_OUTPUT.into(), Value::Text(output.into()))));
    model.pipeline.sections.imported = Some(ImportSection { missing: declared.missing });
    model.pipeline.sections.float32_features = (!float32_features.is_empty()).then_some(float32_features);
    model.learner = file;
    declared.apply_rule(model, notes)
}

/// Gives a model in DML's format another default output or, if it was imported, another positive class or threshold.
pub(super) fn replace_rule(file: &[u8], spec: &Spec) -> Result<Imported, ImportError> {
    if spec.len() == 1 && spec.contains_key(DEFAULT_OUTPUT) {
        return replace_output(file, spec);
    }
    if spec.keys().any(|field| field != "positive" && field != "threshold") {
        return Err(error(
            "a model in DML's format takes no declaration but `default_output`: omit it, or import the original file",
        ));
    }
    let model = Model::from_bytes(file).map_err(error)?;
    // The stored metrics of a trained model hold only for its own rule.
    if !model.is_imported() {
        return Err(error(
            "only an imported model takes `positive` and `threshold`: train with these options",
        ));
    }
    TreeDeclaration::parse(spec)?.apply_rule(model, Vec::new())
}

fn replace_output(file: &[u8], spec: &Spec) -> Result<Imported, ImportError> {
    let mut model = Model::from_bytes(file).map_err(error)?;
    let output = match (TreeDeclaration::parse(spec)?.default_output, model.classes.len()) {
        (_, 0) => return Err(error("only a classifier has a `default_output`: omit it")),
        (Some(DefaultOutput::Probabilities), 2) => Some("probability"),
        (Some(DefaultOutput::Probabilities), _) => Some("probabilities"),
        (Some(DefaultOutput::LabelArrays), _) => Some("label_arrays"),
        (Some(DefaultOutput::Labels) | None, _) => None,
    };
    model.params.0.remove(DEFAULT_OUTPUT);
    model.params.0.extend(output.map(|output| (DEFAULT_OUTPUT.into(), Value::Text(output.into()))));
    Ok(Imported { content: Content::Model(Box::new(model)), notes: Vec::new() })
}

/// The output form of a classifier's original library, or that of the model that it succeeds, if it is not a plain label.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LibraryOutput {
    /// The probability of the second class.
    Probability,
    /// The probability of each class.
    Probabilities,
    /// An array of one label.
    LabelArrays,
}

impl LibraryOutput {
    /// Returns the output that a model's declaration has chosen.
    pub fn of(model: &Model) -> Option<Self> {
        let Value::Text(output) = model.params.0.get(DEFAULT_OUTPUT)? else { return None };
        match output.as_str() {
            "probability" => Some(Self::Probability),
            "probabilities" => Some(Self::Probabilities),
            "label_arrays" => Some(Self::LabelArrays),
            _ => None,
        }
    }
}

impl TreeDeclaration {
    fn parse(spec: &Spec) -> Result<Self, ImportError> {
        serde_json::from_value(spec.clone().into())
            .map_err(|why| error(format!("the declaration is invalid: {why}")))
    }

    fn apply_rule(&self, model: Model, mut notes: Vec<Note>) -> Result<Imported, ImportError> {
        let model = model.with_declared_rule(self.positive.as_deref(), self.threshold).map_err(mismatch)?;
        let is_bypassed = match LibraryOutput::of(&model) {
            Some(LibraryOutput::Probability) => self.threshold.is_some() || model.positive_class() == Some(0),
            Some(LibraryOutput::Probabilities) => self.threshold.is_some(),
            Some(LibraryOutput::LabelArrays) | None => false,
        };
        notes.extend(is_bypassed.then(|| Note::warning("imported-model", RULE_BYPASSED)));
        Ok(Imported { content: Content::Model(Box::new(model)), notes })
    }

    fn names(&self, trees: &TreeModel) -> Result<Vec<String>, ImportError> {
        let stored: Vec<String> = trees.inputs().iter().map(|input| input.name.clone()).collect();
        let Some(names) = &self.columns else { return Ok(stored) };
        check_names("columns", names)?;
        if names.len() != stored.len() {
            return Err(mismatch(format!(
                "`columns` has {} names, but the model takes {}",
                names.len(),
                stored.len()
            )));
        }
        let positions: BTreeMap<String, usize> = stored.into_iter().zip(1..).collect();
        for (name, declared) in names.iter().zip(1_usize..).filter(|_| trees.has_input_names()) {
            if let Some(actual) =
                positions.get(&trees.stored_name(name)).filter(|actual| **actual != declared)
            {
                return Err(mismatch(format!(
                    "{name:?} is column {actual} of the model, not {declared}: list `columns` in the order of training"
                )));
            }
        }
        Ok(names.clone())
    }

    fn classes(&self, trees: &TreeModel) -> Result<Vec<String>, ImportError> {
        let stored = trees.classes().unwrap_or_default();
        let Some(labels) = &self.labels else { return Ok(stored.to_vec()) };
        check_names("labels", labels)?;
        if labels.len() != stored.len() {
            return Err(mismatch(format!(
                "there are {} labels, but the model has {} classes",
                labels.len(),
                stored.len()
            )));
        }
        let is_moved = |(label, own): (&String, &String)| label != own && stored.contains(label);
        if !is_numbered(stored) && labels.iter().zip(stored).any(is_moved) {
            return Err(mismatch("the file has the same labels in another order: omit `labels`"));
        }
        Ok(labels.clone())
    }

    fn feature(&self, name: String, input: &Input) -> Result<EncodedFeature, ImportError> {
        let labels: &[String] = match (&input.kind, self.categories.get(&name)) {
            (_, Some(DeclaredCategories::Keyword(word))) if word != "codes" => {
                return Err(mismatch(format!(
                    "the categories of {name:?} must be a list of strings, or \"codes\""
                )));
            }
            (InputKind::Hashed(_), Some(DeclaredCategories::Keyword(_)) | None) => &[],
            (InputKind::Numeric | InputKind::Codes, None) | (_, Some(DeclaredCategories::Keyword(_))) => {
                return Ok(EncodedFeature { name, r#type: ColumnType::Float, code: FeatureEncoding::Number });
            }
            (InputKind::Categories(stored), None) => stored.values(),
            (InputKind::Categories(stored), Some(DeclaredCategories::Labels(labels))) => {
                let mut coded = labels.iter().zip(0_u32..);
                if !coded.all(|(label, code)| input.encode(Some(label.as_str())) == Ok(f64::from(code))) {
                    return Err(mismatch(format!("the file lists other categories for {name:?}: omit them")));
                }
                stored.values()
            }
            (_, Some(DeclaredCategories::Labels(labels))) => labels,
        };
        let codes: BTreeMap<String, u32> = labels.iter().cloned().zip(0..).collect();
        if codes.len() != labels.len() {
            return Err(mismatch(format!("{name:?} has a category twice")));
        }
        let (categories, places) = codes.into_iter().unzip();
        let code = FeatureEncoding::Places { categories, places, other: None };
        Ok(EncodedFeature { name, r#type: ColumnType::Text, code })
    }

    /// Checks the declared types of the features that are read as numbers. Returns the positions of the 32-bit floats.
    fn check_types(&self, features: &[EncodedFeature], trees: &TreeModel) -> Result<Vec<usize>, ImportError> {
        let mut float32_features = Vec::new();
        for (at, (feature, input)) in features.iter().zip(trees.inputs()).enumerate() {
            let name = &feature.name;
            let Some(declared) = self.types.get(name).filter(|_| feature.r#type == ColumnType::Float) else {
                continue;
            };
            match declared.as_str() {
                "float" => float32_features.push(at),
                // A label such as "10" would be taken for a code.
                "string" if matches!(input.kind, InputKind::Codes) && !self.categories.contains_key(name) => {
                    return Err(mismatch(format!(
                        "{name:?} holds strings, but the file has only their codes: declare its `categories`"
                    )));
                }
                "double" | "integer" | "long" | "boolean" | "string" | "any" => {}
                other => {
                    return Err(mismatch(format!(
                        "{name:?} has the type {other:?}, but the model takes numbers: declare it as \"double\" in `types`"
                    )));
                }
            }
        }
        Ok(float32_features)
    }

    fn notes(&self, trees: &TreeModel, names: &[String]) -> Vec<Note> {
        let mut notes = Vec::new();
        for warning in trees.warnings() {
            notes.push(Note::warning("imported-model", warning));
        }
        if self.columns.is_none() && !trees.has_input_names() {
            let message = format!(
                "the file has no column names, so they are {:?} and so on; declare `columns`",
                names[0]
            );
            notes.push(Note::warning("unnamed-columns", message));
        }
        if self.labels.is_none() && trees.classes().is_some_and(is_numbered) {
            let message = "the file numbers its classes from 0; if the target has other values, declare them as `labels`";
            notes.push(Note::warning("numbered-classes", message));
        }
        let message = "the file has no labels for these categories, so values are read as the codes used in training \
                       (for a pandas category, `.cat.codes`); declare `categories`";
        let coded = names.iter().zip(trees.inputs()).filter(|(name, input)| {
            matches!(input.kind, InputKind::Codes) && !self.categories.contains_key(*name)
        });
        notes.extend(condense(
            coded.map(|(name, _)| Note::warning("category-codes", message).in_column(name)),
        ));
        notes
    }
}

/// Returns the entries of a field under the model's column names, which the library may have respelled.
fn by_column<T>(
    field: &str,
    entries: BTreeMap<String, T>,
    names: &[String],
    trees: &TreeModel,
) -> Result<BTreeMap<String, T>, ImportError> {
    let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut renamed = BTreeMap::new();
    for (given, entry) in entries {
        let name = if names.contains(given.as_str()) { given.clone() } else { trees.stored_name(&given) };
        if !names.contains(name.as_str()) {
            return Err(mismatch(format!("`{field}` has {given:?}, which is not one of its columns")));
        }
        if renamed.insert(name, entry).is_some() {
            return Err(error(format!("`{field}` has {given:?} twice")));
        }
    }
    Ok(renamed)
}

fn is_numbered(classes: &[String]) -> bool {
    classes.iter().enumerate().all(|(index, class)| class.parse() == Ok(index))
}

pub(super) fn check_names(field: &str, names: &[String]) -> Result<(), ImportError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if name.is_empty() || name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
            return Err(error(format!(
                "a name in `{field}` must have 1 to {MAX_NAME_BYTES} bytes and no control characters"
            )));
        }
        if !seen.insert(name) {
            return Err(error(format!("`{field}` has {name:?} twice")));
        }
    }
    Ok(())
}

fn mismatch(why: impl std::fmt::Display) -> ImportError {
    error(format!("the declaration or signature does not fit the model: {why}"))
}
