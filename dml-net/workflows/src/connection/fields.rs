//! Reads the fields of one table of the connections file. Errors name fields, but never quote their values.

use std::path::{Path, PathBuf};

use dml_net_transport::external::{RootCertificates, read_text_file};
use toml::{Table, Value};

use super::MAX_FILE_BYTES;

/// The fields that have not been read yet.
pub(super) struct Fields<'a> {
    table: Table,
    /// The start of relative paths.
    directory: &'a Path,
    /// The names that were asked for, to suggest in place of an unknown one.
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(table: Table, directory: &'a Path) -> Self {
        Self { table, directory, known: Vec::new() }
    }

    pub(super) fn take(&mut self, name: &'static str) -> Option<Value> {
        self.known.push(name);
        self.table.remove(name)
    }

    /// Returns a field that is a string, `{ env = "NAME" }` or `{ file = "PATH" }`.
    pub(super) fn text(&mut self, name: &'static str) -> Result<Option<String>, String> {
        self.take(name).map(|value| self.resolve(name, &value)).transpose()
    }

    /// Returns the path in a field `{ file = "PATH" }` that has not been read yet.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.directory.join(self.table.get(name)?.get("file")?.as_str()?))
    }

    /// Returns a field that is `true` or `false`.
    pub(super) fn flag(&mut self, name: &'static str) -> Result<Option<bool>, String> {
        let Some(value) = self.take(name) else { return Ok(None) };
        value.as_bool().map(Some).ok_or_else(|| format!("{name} must be true or false"))
    }

    /// Like [`Self::text`], for a value that is sent in an HTTP header.
    pub(super) fn token(&mut self, name: &'static str) -> Result<Option<String>, String> {
        match self.text(name)? {
            Some(text) if text.is_empty() || !text.chars().all(|c| c.is_ascii_graphic()) => Err(format!(
                "{name} is empty or has an invalid character: check it for line breaks and spaces"
            )),
            text => Ok(text),
        }
    }

    /// Returns the text of a value, from the environment or a file if it refers to one.
    pub(super) fn resolve(&self, name: &str, value: &Value) -> Result<String, String> {
        if let Some(text) = value.as_str() {
            return Ok(text.into());
        }
        let source = value.as_table().filter(|table| table.len() == 1).and_then(|table| table.iter().next());
        match source.map(|(kind, place)| (kind.as_str(), place.as_str())) {
            Some(("env", Some(variable))) => std::env::var(variable).map_err(|_| {
                format!("{name}: the environment variable {variable} is not set, or is not UTF-8")
            }),
            Some(("file", Some(path))) => {
                read_secret(&self.directory.join(path)).map_err(|why| format!("{name}: {why}"))
            }
            _ => Err(format!("{name} must be a string, {{ env = \"NAME\" }} or {{ file = \"PATH\" }}")),
        }
    }

    /// Returns the certificates of `ca_file`, if it is set.
    pub(super) fn ca_file(&mut self) -> Result<Option<RootCertificates>, String> {
        self.text("ca_file")?.map(|path| self.roots("ca_file", &path)).transpose()
    }

    /// Reads the certificates in the file that the setting `name` gives.
    pub(super) fn roots(&self, name: &str, path: &str) -> Result<RootCertificates, String> {
        let path = self.directory.join(path);
        let pem = read_file(&path).map_err(|why| format!("{name}: {why}"))?;
        let roots = RootCertificates::from_pem(&pem);
        roots.ok_or_else(|| format!("{name}: {} holds no valid PEM certificates", path.display()))
    }

    /// Fails if a field has not been read.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.table.keys().next() {
            Some(unknown) => Err(format!("unknown field '{unknown}': expected {}", self.known.join(", "))),
            None => Ok(()),
        }
    }
}

/// Reads a text file of at most [`MAX_FILE_BYTES`].
pub(super) fn read_file(path: &Path) -> Result<String, String> {
    read_text_file(path, MAX_FILE_BYTES)
}

/// Reads a file without its final line break.
pub(super) fn read_secret(path: &Path) -> Result<String, String> {
    Ok(read_file(path)?.trim_end_matches(['\r', '\n']).into())
}
