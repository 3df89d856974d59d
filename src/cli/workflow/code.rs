//! The local directories of code that a definition names. They are stored by digest, which replaces their path.

use std::{fs, path::Path};

use dml_compute::import::{ImportError, code};
use dml_core::Digest;
use dml_net::{
    view::{DefinitionError, FileQuery},
    workflows::{self, UNSTORED_CODE},
};

use crate::cli::{connect::Session, error::CliError};

/// The module that `dml deployment retrain --train` runs.
const TRAINING_SCRIPT: &str = "train.py";

/// An archive of code that has yet to be stored.
pub(crate) struct LocalCode {
    pub(crate) digest: Digest,
    archive: Vec<u8>,
}

impl LocalCode {
    fn new(path: &Path, archive: Result<Vec<u8>, ImportError>) -> Result<Self, CliError> {
        let archive = archive
            .map_err(|why| CliError::input(format!("cannot store the code {}: {why}", path.display())))?;
        Ok(Self { digest: Digest::of(&archive), archive })
    }

    /// Packs a script, or a directory that has [`TRAINING_SCRIPT`].
    pub(crate) fn training_script(path: &Path) -> Result<Self, CliError> {
        let script = if path.is_dir() { path.join(TRAINING_SCRIPT) } else { path.into() };
        let text = fs::read(&script).map_err(|error| CliError::file(&script, &error))?;
        Self::new(
            path,
            if path.is_dir() { code::pack_directory(path) } else { code::pack_file(TRAINING_SCRIPT, text) },
        )
    }

    /// Stores the code, unless the cluster has it.
    pub(crate) async fn store(&self, session: &Session<'_>) -> Result<(), CliError> {
        let name = code::stored_name(self.digest);
        let stored = session.client.get_file(&name, &FileQuery::default()).await;
        if !stored.is_ok_and(|stored| stored.digest == self.digest) {
            session.client.put_file(&name, self.archive.clone(), None).await?;
        }
        Ok(())
    }
}

/// Replaces each path in the `code` of a command, which is relative to `file`, with its digest. All lines keep their numbers.
pub(super) fn resolve(file: &str, source: &str) -> Result<(String, Vec<LocalCode>), CliError> {
    let base = Path::new(file).parent().unwrap_or(Path::new(""));
    let mut source = source.to_owned();
    let mut found = Vec::new();
    // A check reports only its first errors.
    while let Some((start, path)) =
        workflows::check(&source).errors.iter().find_map(|error| path_at(&source, error))
    {
        let directory = base.join(&path);
        let code = LocalCode::new(&directory, code::pack_directory(&directory))?;
        source.replace_range(start..start + path.len(), &code.digest.to_string());
        found.push(code);
    }
    Ok((source, found))
}

/// Returns the offset and the text of the path that an error is about, if that is why the definition is invalid.
fn path_at(source: &str, error: &DefinitionError) -> Option<(usize, String)> {
    if !error.message.contains(UNSTORED_CODE) {
        return None;
    }
    let line: usize = source.split_inclusive('\n').take(error.line.checked_sub(1)?).map(str::len).sum();
    let (column, _) = source[line..].char_indices().nth(error.column.checked_sub(1)?)?;
    let rest = &source[line + column..];
    // The error is at the key or at the value.
    let after_key = ["code", "\"code\""].into_iter().filter_map(|key| rest.strip_prefix(key));
    let value = after_key
        .filter_map(|rest| rest.trim_start().strip_prefix(['=', ':']))
        .next()
        .unwrap_or(rest)
        .trim_start();
    let quote = value.chars().next().filter(|quote| ['"', '\''].contains(quote))?;
    let (path, _) = value[1..].split_once(quote)?;
    let is_plain = !path.is_empty() && !path.contains("${") && path.parse::<Digest>().is_err();
    is_plain.then(|| (source.len() - value.len() + 1, path.into()))
}
