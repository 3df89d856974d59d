//! Local model files and MLflow model directories, with their declarations.

use std::{
    fs::File,
    io::{self, Cursor, Read},
    path::Path,
};

use bytes::Bytes;
use dml_compute::import::{self, Imported, Spec};
use dml_core::{Digest, Note};
use dml_net::{
    client::FILE_PREFIX,
    serving::onnx::Declaration,
    view::{NamedVersion, NewModelVersion},
};
use futures_util::{StreamExt, stream};
use serde_json::Value;

use crate::cli::{
    args::DeclarationArgs, connect::Session, console::Console, error::CliError, progress, transfer,
};

/// The extensions of files that are taken for models whatever their content.
const EXTENSIONS: [&str; 10] = ["dml", "onnx", "txt", "lgb", "json", "ubj", "cbm", "pkl", "joblib", "zip"];

/// Returns `true` if `model` is the path of a model file or of an MLflow model directory.
pub(crate) fn exists(model: &str) -> bool {
    let path = Path::new(model);
    (has_extension(model, &EXTENSIONS) && path.is_file()) || import::is_foreign_path(path)
}

/// Returns `true` if a file that is taken for a model has an extension that tables have too.
pub(crate) fn may_be_table(model: &str) -> bool {
    has_extension(model, &["txt", "json", "zip"])
}

fn has_extension(model: &str, extensions: &[&str]) -> bool {
    let found = Path::new(model).extension().unwrap_or_default();
    extensions.iter().any(|extension| found.eq_ignore_ascii_case(extension))
}

/// Adds to the cluster's error why `model` was not taken as a local model either.
pub(crate) fn hint(model: &str, error: CliError) -> CliError {
    if !error.is_not_found() || model.starts_with(FILE_PREFIX) {
        error
    } else if Path::new(model).exists() {
        error.hint(format!("{model} is neither a model file of a known format nor an MLflow model directory"))
    } else if has_extension(model, &EXTENSIONS) {
        error.hint(format!("there is also no file {model}"))
    } else {
        error
    }
}

/// Combines `--spec`, `--labels` and `--target`.
pub(crate) fn declaration(model: &str, options: &DeclarationArgs) -> Result<Spec, CliError> {
    let invalid =
        |path: &Path, why: &dyn std::fmt::Display| CliError::input(format!("{}: {why}", path.display()));
    let mut spec = Spec::new();
    if let Some(path) = &options.spec {
        let text = read_text(path)?;
        // Report a mistake before a large upload.
        if has_extension(model, &["onnx"]) {
            Declaration::from_json(&text).map_err(|error| invalid(path, &error))?;
        }
        spec = serde_json::from_str(&text).map_err(|error| invalid(path, &error))?;
    }
    if let Some(path) = &options.labels {
        let labeled =
            Declaration::default().with_labels(&read_text(path)?).map_err(|error| invalid(path, &error))?;
        let mut labeled = serde_json::json!(labeled);
        spec.insert("labels".into(), labeled["labels"].take());
    }
    if let Some(target) = &options.target {
        spec.insert("target".into(), target.as_str().into());
    }
    Ok(spec)
}

/// Reads a local model into memory.
pub(crate) fn read(console: &Console, model: &str, spec: &Spec) -> Result<Imported, CliError> {
    let _spinner = progress::spinner(console, "reading the model".into());
    import::from_path(Path::new(model), spec).map_err(|error| {
        let error = CliError::input(format!("{model}: {error}"));
        match has_extension(model, &["dml"]) && spec.is_empty() {
            true => error.hint("pull or download it again with this version of dml"),
            false => error,
        }
    })
}

/// The file that the registry stores for a local model.
pub(crate) enum ModelUpload<'a> {
    /// A file that is streamed as it is, followed by its declaration.
    Streamed {
        path: &'a Path,
        suffix: Bytes,
    },
    Converted {
        file: Bytes,
        notes: Vec<Note>,
    },
}

impl<'a> ModelUpload<'a> {
    pub(crate) fn new(console: &Console, model: &'a str, spec: Spec) -> Result<Self, CliError> {
        let path = Path::new(model);
        let is_storable = has_extension(model, &["dml", "onnx"]) && !import::is_foreign_path(path);
        if is_storable && spec.is_empty() {
            return Ok(Self::Streamed { path, suffix: Bytes::new() });
        }
        if is_storable && has_extension(model, &["onnx"]) {
            let declaration = Declaration::from_json(&Value::from(spec).to_string());
            let declaration = declaration.map_err(|error| CliError::input(error.to_string()))?;
            return Ok(Self::Streamed { path, suffix: declaration.to_onnx_suffix().into() });
        }
        let imported = read(console, model, &spec)?;
        Ok(Self::Converted { file: imported.to_bytes().into(), notes: imported.notes })
    }

    pub(crate) fn digest(&self) -> io::Result<Digest> {
        match self {
            Self::Streamed { path, suffix } => {
                transfer::digest_of_reader(Read::chain(File::open(path)?, &suffix[..]))
            }
            Self::Converted { file, .. } => Ok(Digest::of(file)),
        }
    }

    /// Returns the warnings from the conversion.
    pub(crate) fn notes(&self) -> &[Note] {
        if let Self::Converted { notes, .. } = self { notes } else { &[] }
    }

    /// Uploads the file as the next version of `name`.
    pub(crate) async fn register(
        &self,
        session: &Session<'_>,
        name: &str,
        new: &NewModelVersion,
    ) -> Result<NamedVersion, CliError> {
        let send = |chunks: transfer::Chunks| session.client.register_file(name, new, chunks);
        let mut registered = match self {
            Self::Streamed { path, suffix } => {
                let send =
                    |chunks: transfer::Chunks| send(chunks.chain(stream::iter([Ok(suffix.clone())])).boxed());
                transfer::upload_file(session.console, path, send).await?
            }
            Self::Converted { file, .. } => {
                let input = Box::new(Cursor::new(file.clone()));
                transfer::upload(session.console, &new.model, input, Some(file.len() as u64), send).await?
            }
        };
        registered.notes.extend_from_slice(self.notes());
        Ok(registered)
    }
}

/// Reads a part of a declaration, without its byte order mark.
fn read_text(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(Declaration::MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    let invalid = |why: &str| CliError::input(format!("{} {why}", path.display()));
    if read.map_err(|error| CliError::file(path, &error))? > Declaration::MAX_BYTES {
        return Err(invalid(&format!("is larger than {} MiB", Declaration::MAX_BYTES >> 20)));
    }
    let text = str::from_utf8(&bytes).map_err(|_| invalid("is not UTF-8 text"))?;
    Ok(text.trim_start_matches('\u{feff}').into())
}
