//! Models with Python code: an MLflow model directory, or a `model.py` with its weights. Nothing here runs or unpickles them.
//!
//! The stored package is a [code archive](super::code) whose first file is the [`Manifest`].

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Cursor, Read},
};

use dml_core::{ColumnType, Note, Value, capabilities::PYTHON};
use dml_import::MAX_FILE_BYTES;
use serde::{Deserialize, Serialize};
use zip::ZipArchive;

use super::{
    Content, ImportError, Imported, Spec,
    code::{self, LOCK_FILE},
    declaration::check_names,
    error, mlflow,
    package::{MAX_METADATA_BYTES, Package, SPEC_FILE},
};
use crate::{
    Model,
    table::{InputSignature, Limits},
};

/// The file that defines `predict(frame)`.
pub(super) const ENTRY_POINT: &str = "model.py";

/// The name of the manifest, which has the version of the format.
pub(super) const MANIFEST: &str = "dml.python-1.json";

/// The position of the first file's name in a ZIP archive.
const FIRST_NAME_AT: usize = 30;

/// The manifest of a Python model, which is read without running its code. It is also the model's declaration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Manifest {
    /// The columns of the frame. Without them, it has all columns of the queries.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    columns: Vec<String>,
    /// The types of columns, as MLflow names them. The default is `double`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    types: BTreeMap<String, String>,
    /// The number of columns of a model that takes a matrix without names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub width: Option<usize>,
    /// Set if the frame's only column has the contents of image files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub image: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The classes of a classifier, in the order of its probabilities.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    /// Set if a classifier is known to have `predict_proba`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub probabilities: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    positive: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    threshold: Option<f64>,
    /// The quantile that a regressor predicts, unless that is the mean.
    #[serde(skip_serializing_if = "Option::is_none")]
    quantile: Option<f64>,
    /// The names in the outputs of an MLflow signature, which its clients get as keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
    /// The version that the interpreter must have, such as `3.12`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub python: Option<String>,
    /// The name of the allowed interpreter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

/// Returns `true` if `bytes` start like a stored package.
pub fn has_magic(bytes: &[u8]) -> bool {
    super::package::is_archive(bytes)
        && bytes.get(FIRST_NAME_AT..).is_some_and(|name| name.starts_with(MANIFEST.as_bytes()))
}

impl Manifest {
    /// Reads and checks the manifest of a stored package.
    pub fn of_package(bytes: &[u8]) -> Result<Self, ImportError> {
        let corrupt =
            |why: &dyn std::fmt::Display| error(format!("the package is truncated or corrupt: {why}"));
        let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(|why| corrupt(&why))?;
        let file = archive.by_name(MANIFEST).map_err(|why| corrupt(&why))?;
        let manifest: Self =
            serde_json::from_reader(file.take(MAX_METADATA_BYTES as u64)).map_err(|why| corrupt(&why))?;
        manifest.described()?;
        Ok(manifest)
    }

    /// Returns the declared columns with their types.
    pub fn columns(&self) -> Result<Vec<(String, ColumnType)>, ImportError> {
        let typed = |name: &String| {
            let r#type = match self.types.get(name).map_or("double", String::as_str) {
                "double" | "float" => ColumnType::Float,
                "long" | "integer" => ColumnType::Integer,
                "string" => ColumnType::Text,
                "boolean" => ColumnType::Boolean,
                "date" => ColumnType::Date,
                "datetime" | "datetime_utc" => ColumnType::DateTime,
                other => {
                    return Err(error(format!(
                        "{name:?} has the type {other:?}, but a column must be double, long, string, boolean, date, datetime or datetime_utc"
                    )));
                }
            };
            Ok((name.clone(), r#type))
        };
        self.columns.iter().map(typed).collect()
    }

    /// Returns the signature by which queries are read, if the model has named columns.
    pub fn signature(&self) -> Result<Option<InputSignature>, ImportError> {
        let mut signature = InputSignature::declared(self.columns()?).into_declared();
        for column in &mut signature.columns {
            column.is_local_time = self.types.get(&column.name).is_some_and(|name| name == "datetime");
        }
        Ok(Some(signature).filter(|_| !self.columns.is_empty()))
    }

    /// Returns the target, the classes and the decision rule, if the model has named columns. Fails if fields conflict.
    pub fn described(&self) -> Result<Option<Model>, ImportError> {
        for (field, names) in [("columns", &self.columns), ("labels", &self.labels)] {
            check_names(field, names)?;
        }
        let known = BTreeSet::from_iter(&self.columns);
        if let Some(name) = self.types.keys().find(|name| !known.contains(name)) {
            return Err(error(format!("`types` has {name:?}, which is not among the `columns`")));
        }
        if self.columns.len().max(self.width.unwrap_or(0)) > Limits::default().max_columns {
            return Err(error(format!("a model takes at most {} columns", Limits::default().max_columns)));
        }
        if usize::from(self.image) + usize::from(self.width.is_some()) + usize::from(!known.is_empty()) > 1 {
            return Err(error("declare only one of `columns`, `width` and `image`"));
        }
        let has_rule = self.positive.is_some() || self.threshold.is_some() || self.quantile.is_some();
        if self.columns.is_empty() {
            return if has_rule {
                Err(error("`positive`, `threshold` and `quantile` need `columns`"))
            } else {
                Ok(None)
            };
        }
        let mut model = Model::external(PYTHON, &self.columns()?, self.target.clone(), self.labels.clone())
            .map_err(error)?;
        if let Some(level) = self.quantile {
            if level <= 0.0 || level >= 1.0 || !self.labels.is_empty() {
                return Err(error("`quantile` must be between 0 and 1, and only a regressor has one"));
            }
            let objective =
                [("objective".into(), Value::Text("quantile".into())), ("alpha".into(), Value::Float(level))];
            model.params.0.extend(objective);
        }
        model.with_declared_rule(self.positive.as_deref(), self.threshold).map(Some).map_err(error)
    }
}

/// Packages the files in `folder`. `spec` is the declaration, to which an MLflow signature has been added.
pub(super) fn import(package: &mut Package, folder: &str, mut spec: Spec) -> Result<Imported, ImportError> {
    spec.remove("runtime");
    let manifest: Manifest = serde_json::from_value(spec.into())
        .map_err(|why| error(format!("the declaration is invalid: {why}")))?;
    manifest.described()?;
    let names = package.code(folder)?;
    let mut notes = Vec::new();
    if names.iter().any(|name| name == LOCK_FILE) && !names.iter().any(|name| name == mlflow::MANIFEST) {
        notes.extend(unpinned_note(&package.read(&format!("{folder}{LOCK_FILE}"), MAX_METADATA_BYTES)?));
    }
    if manifest.columns.is_empty() && manifest.width.is_none() && !manifest.image {
        let message = "the model declares no `columns`, so it gets all columns of a query with the types that they appear to \
                       have, and reports no drift; declare `columns` and `types`";
        notes.push(Note::warning("unnamed-columns", message));
    }
    let first = (MANIFEST.to_owned(), serde_json::to_vec(&manifest).map_err(error)?);
    let others = names.into_iter().filter(|name| name != MANIFEST && name != SPEC_FILE).map(|name| {
        let content = package.read(&format!("{folder}{name}"), MAX_FILE_BYTES)?;
        Ok((name, content))
    });
    Ok(Imported { content: Content::Python(code::pack([Ok(first)].into_iter().chain(others))?), notes })
}

/// Packages one file as the entry point.
pub(super) fn import_script(script: Vec<u8>, spec: &Spec) -> Result<Imported, ImportError> {
    let archive = code::pack_file(ENTRY_POINT, script)?;
    Package::archive(&archive)?.import(spec)
}

/// Warns of a requirement that may install another version on each worker.
pub fn unpinned_note(lock: &[u8]) -> Option<Note> {
    let lock = String::from_utf8_lossy(lock);
    let mut requirements = lock.lines().map(str::trim).filter(|line| line.starts_with(char::is_alphanumeric));
    let loose =
        requirements.find(|line| !line.contains("==") && !line.contains('@') && !line.contains(".whl"))?;
    let message = format!(
        "{LOCK_FILE} does not pin '{}', so workers may install different versions: write it with `uv pip compile`",
        dml_core::Truncated(loose)
    );
    Some(Note::warning("unpinned-requirements", message))
}

#[cfg(test)]
mod tests {
    use dml_core::Digest;
    use serde_json::json;

    use super::*;

    fn package(spec: serde_json::Value) -> Result<Vec<u8>, ImportError> {
        import_script(b"def predict(frame): ...\n".to_vec(), spec.as_object().unwrap())
            .map(|model| model.to_bytes())
    }

    #[test]
    fn format_1_is_golden() {
        let spec = json!({
            "columns": ["a", "b"], "types": {"b": "string"}, "target": "y", "labels": ["no", "yes"], "probabilities": true,
            "positive": "no", "threshold": 0.25, "python": "3.12", "program": "etl"
        });
        let stored = package(spec.clone()).unwrap();
        assert!(has_magic(&stored) && !crate::import::is_foreign(&stored));
        assert_eq!(json!(Manifest::of_package(&stored).unwrap()), spec);
        assert_eq!(Digest::of(&stored).short(), "beb3c4e3b790");
    }

    #[test]
    fn a_stored_package_takes_another_declaration() {
        let stored = package(json!({"columns": ["a"]})).unwrap();
        let again = crate::import::from_bytes(stored, json!({"target": "y"}).as_object().unwrap()).unwrap();
        assert_eq!(again.to_bytes(), package(json!({"columns": ["a"], "target": "y"})).unwrap());
    }

    #[test]
    fn a_declared_quantile_is_the_objective() {
        let stored = package(json!({"columns": ["a"], "quantile": 0.9})).unwrap();
        let model = Manifest::of_package(&stored).unwrap().described().unwrap().unwrap();
        assert_eq!(crate::metrics::ModelObjective::of(&model).estimate(), "the 0.9 quantile");
    }

    #[test]
    fn a_contradictory_declaration_is_refused() {
        for (spec, words) in [
            (json!({"columns": ["a"], "types": {"a": "binary"}}), "must be double"),
            (json!({"columns": ["a"], "types": {"b": "long"}}), "not among the `columns`"),
            (json!({"columns": ["a"], "image": true}), "only one of"),
            (json!({"threshold": 0.5}), "need `columns`"),
            (json!({"colums": []}), "unknown field"),
        ] {
            let message = package(spec).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }
}
