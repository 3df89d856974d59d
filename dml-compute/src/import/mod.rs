//! Imports the model files of LightGBM, XGBoost and CatBoost, ONNX files, MLflow model directories, and Python code.
//!
//! A tree model becomes an ordinary [`Model`], whose `learner` is the original file.

#[doc(hidden)]
pub mod code;
mod declaration;
mod mlflow;
#[doc(hidden)]
pub mod onnx;
mod package;
#[doc(hidden)]
pub mod protobuf;
#[doc(hidden)]
pub mod python;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    io::Read,
    path::Path,
};

use dml_core::Note;
use dml_import::{DETECT_BYTES, MAX_FILE_BYTES, detect, refusal};

#[doc(hidden)]
pub use self::declaration::LibraryOutput;
use self::package::Package;
use crate::Model;

/// A declaration of what a model file lacks: `target`, `columns`, `labels`, `categories`, `types`, `missing`,
/// `positive` and `threshold`.
pub type Spec = serde_json::Map<String, serde_json::Value>;

/// The memory that an import needs, as a multiple of the uncompressed size.
const MEMORY_FACTOR: u64 = 8;

/// The reason why a model cannot be imported, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ImportError(String);

fn error(why: impl std::fmt::Display) -> ImportError {
    ImportError(why.to_string())
}

/// A model, with warnings for its user.
#[derive(Debug)]
#[non_exhaustive]
pub struct Imported {
    /// The model.
    pub content: Content,
    /// Assumptions about properties that the file does not state.
    pub notes: Vec<Note>,
}

/// A self-contained model.
#[derive(Debug)]
#[non_exhaustive]
pub enum Content {
    /// A model that this crate predicts with.
    Model(Box<Model>),
    /// An ONNX file that includes its weights and its declaration.
    Onnx(Vec<u8>),
    /// An archive of Python code, its weights and its declaration. Only a worker that allows Python runs it.
    Python(Vec<u8>),
}

impl Imported {
    /// Returns the model, unless it needs another runtime.
    pub fn into_model(self) -> Result<Model, ImportError> {
        match self.content {
            Content::Model(model) => Ok(*model),
            Content::Onnx(_) => {
                Err(error("an ONNX model needs ONNX Runtime: use `dml predict` or a deployment"))
            }
            Content::Python(_) => Err(error(
                "DML never loads pickles or other Python code here: use `dml deploy`, with a worker that has \
                 `--allow-exec python3`",
            )),
        }
    }

    /// Returns the file that the registry stores.
    pub fn to_bytes(&self) -> Vec<u8> {
        match &self.content {
            Content::Model(model) => model.to_bytes(),
            Content::Onnx(file) | Content::Python(file) => file.clone(),
        }
    }
}

/// Imports a file like [`from_bytes`], a Python file, or a directory with an MLflow model or a `model.py`.
pub fn from_path(path: &Path, spec: &Spec) -> Result<Imported, ImportError> {
    if path.is_dir() {
        return Package::directory(path)?.import(spec);
    }
    let prefix = read_prefix(path).map_err(error)?;
    if !Model::has_magic(&prefix) && !onnx::has_magic(&prefix) {
        check_size(path.metadata().map_err(error)?.len())?;
    }
    let bytes = fs::read(path).map_err(error)?;
    if is_script(path) { python::import_script(bytes, spec) } else { from_bytes(bytes, spec) }
}

fn is_script(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "py") && path.is_file()
}

/// Imports a model file, or a ZIP archive of one or of an MLflow model directory. The content determines the format.
pub fn from_bytes(bytes: Vec<u8>, spec: &Spec) -> Result<Imported, ImportError> {
    if package::is_archive(&bytes) { Package::archive(&bytes)?.import(spec) } else { from_file(bytes, spec) }
}

fn from_file(mut bytes: Vec<u8>, spec: &Spec) -> Result<Imported, ImportError> {
    let content = if Model::has_magic(&bytes) {
        if !spec.is_empty() {
            return declaration::replace_rule(&bytes, spec);
        }
        Content::Model(Box::new(Model::from_bytes(&bytes).map_err(error)?))
    } else if onnx::has_magic(&bytes) {
        if !spec.is_empty() {
            bytes.extend(onnx::declaration_suffix(&serde_json::to_string(spec).map_err(error)?));
        }
        Content::Onnx(bytes)
    } else if detect(&bytes).is_some() {
        return declaration::import(bytes, spec);
    } else {
        let unknown = "the format is unknown: give a model file of DML, LightGBM, XGBoost, CatBoost or ONNX, or an \
                       MLflow model directory";
        return Err(refusal(&bytes).map_or_else(|| error(unknown), error));
    };
    Ok(Imported { content, notes: Vec::new() })
}

/// Returns `true` if a file that starts with `prefix` must be converted before it is stored, or is refused by name.
#[doc(hidden)]
pub fn is_foreign(prefix: &[u8]) -> bool {
    let is_storable = Model::has_magic(prefix) || onnx::has_magic(prefix) || python::has_magic(prefix);
    !is_storable && (package::is_archive(prefix) || detect(prefix).is_some() || refusal(prefix).is_some())
}

/// Returns `true` for an MLflow model directory, for Python code, and for a file that [`is_foreign`].
#[doc(hidden)]
pub fn is_foreign_path(path: &Path) -> bool {
    [mlflow::MANIFEST, python::ENTRY_POINT].iter().any(|name| path.join(name).is_file())
        || is_script(path)
        || (path.is_file()
            && read_prefix(path).is_ok_and(|prefix| is_foreign(&prefix) || python::has_magic(&prefix)))
}

/// Estimates the memory that [`from_bytes`] needs.
#[doc(hidden)]
pub fn working_bytes(bytes: &[u8]) -> u64 {
    let expanded = package::expanded_size(bytes).unwrap_or(0).min(MAX_FILE_BYTES as u64);
    MEMORY_FACTOR * expanded.max(bytes.len() as u64)
}

/// Fails if a file of this size is too large to convert.
#[doc(hidden)]
pub fn check_size(bytes: u64) -> Result<(), ImportError> {
    if bytes > MAX_FILE_BYTES as u64 {
        return Err(error(format!(
            "it exceeds {} MiB, the limit for an import: use a smaller model",
            MAX_FILE_BYTES >> 20
        )));
    }
    Ok(())
}

fn read_prefix(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut prefix = Vec::new();
    File::open(path)?.take(DETECT_BYTES as u64).read_to_end(&mut prefix)?;
    Ok(prefix)
}
