//! Reads the files of a snapshot that start with a format version.

use std::{fs, io, path::Path};

use serde::{Deserialize, de::DeserializeOwned};

use crate::error::CliError;

#[derive(Deserialize)]
struct Format {
    format: u64,
}

/// Reads a JSON file that lists `contents` and must have this `format`. Returns `None` if the file is absent, as in a
/// snapshot from an earlier release.
pub(super) fn read_versioned<T: DeserializeOwned>(
    path: &Path,
    format: u64,
    contents: &str,
) -> Result<Option<T>, CliError> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| CliError::file(path, &error))?,
    };
    let invalid = |error: serde_json::Error| {
        CliError::input(format!("{}: {error}", path.display()))
            .hint(format!("repair this file, or move it away to go on without the {contents} that it lists"))
    };
    let found = serde_json::from_slice::<Format>(&bytes).map_err(invalid)?.format;
    if found != format {
        let message =
            format!("{} has format {found}, and this program reads format {format}", path.display());
        return Err(CliError::input(message).hint("use a newer dml"));
    }
    serde_json::from_slice(&bytes).map(Some).map_err(invalid)
}
