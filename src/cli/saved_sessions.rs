//! The file in which `dml login` keeps sessions. The Python client reads it too.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use dml_net::transport::identity::Secret;
use serde::{Deserialize, Serialize};

use crate::cli::error::CliError;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct SessionFile {
    version: u32,
    /// Tokens by the address of a worker, or by the CA of a shared directory.
    sessions: BTreeMap<String, String>,
}

impl SessionFile {
    fn read(path: &Path) -> Result<Self, CliError> {
        // A service's account may have no home directory that it can enter.
        if !path.exists() {
            return Ok(Self { version: VERSION, sessions: BTreeMap::new() });
        }
        let bytes = fs::read(path).map_err(|error| CliError::file(path, &error))?;
        let why = match serde_json::from_slice::<Self>(&bytes) {
            Ok(file) if file.version == VERSION => return Ok(file),
            Ok(file) => format!("has version {}, which this program cannot read", file.version),
            Err(_) => "is damaged".into(),
        };
        Err(CliError::failed(format!("{} {why}", path.display())).hint("delete it, and run `dml login`"))
    }

    /// Returns a token only if it was saved for all addresses, since each of them may receive it.
    fn find(&self, addresses: &str) -> Option<Secret> {
        let mut tokens = keys(addresses).map(|key| self.sessions.get(key));
        let first = tokens.next()??;
        if tokens.all(|token| token == Some(first)) { first.parse().ok() } else { None }
    }

    /// Replaces the file with one that only its owner can read.
    fn write(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path.with_file_name(""))?;
        let temporary = path.with_extension(format!("{}.part", std::process::id()));
        let _ = fs::remove_file(&temporary);
        let mut file = program::identity::create_private(&temporary)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(temporary, path)
    }
}

/// Returns the session for these comma-separated addresses.
pub(crate) fn find(addresses: &str) -> Result<Option<Secret>, CliError> {
    let Some(path) = path() else { return Ok(None) };
    Ok(SessionFile::read(&path)?.find(addresses))
}

/// Replaces or removes the session for these addresses. Returns `true` if there was one.
pub(crate) fn set(addresses: &str, token: Option<&Secret>) -> Result<bool, CliError> {
    let path = path()
        .ok_or_else(|| CliError::failed("there is no home directory for sessions: set XDG_CONFIG_HOME"))?;
    let mut file = SessionFile::read(&path)?;
    let previous: Vec<String> = keys(addresses).filter_map(|key| file.sessions.remove(key)).collect();
    match token {
        Some(token) => {
            file.sessions.extend(keys(addresses).map(|key| (key.to_string(), token.reveal().to_string())))
        }
        // The same session may be saved for other workers of the cluster.
        None => file.sessions.retain(|_, token| !previous.contains(token)),
    }
    file.write(&path).map_err(|error| CliError::file(&path, &error))?;
    Ok(!previous.is_empty())
}

fn keys(addresses: &str) -> impl Iterator<Item = &str> {
    addresses.split(',').map(|address| address.trim().trim_end_matches('/')).filter(|key| !key.is_empty())
}

fn path() -> Option<PathBuf> {
    let directory = match env::var_os("XDG_CONFIG_HOME").filter(|directory| !directory.is_empty()) {
        Some(directory) => PathBuf::from(directory),
        None => env::home_dir()?.join(".config"),
    };
    Some(directory.join("dml").join("sessions.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_goes_only_to_the_addresses_of_its_sign_in() {
        let file: SessionFile =
            serde_json::from_str(include_str!("../../bins/tests/fixtures/sessions-1.json")).unwrap();
        assert_eq!(
            file.find("https://b.example.com/, https://a.example.com").unwrap().reveal(),
            "a.b.c.d~hr"
        );
        assert_eq!(file.find("https://a.example.com,https://c.example.com"), None);
    }
}
