//! The list of programs that a worker's operator lets command steps run.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{self, Path, PathBuf},
};

use crate::StepError;

/// The programs that command steps may run. By default there are none.
///
/// A program runs under the worker's account, so allowing an interpreter such as `sh` gives that account to every
/// user with the write scope, unless it is [limited to some owners](Self::only_for).
#[derive(Debug, Clone, Default)]
pub struct AllowedPrograms {
    paths: BTreeMap<String, PathBuf>,
    owners: Option<BTreeSet<String>>,
}

impl AllowedPrograms {
    /// Allows the given programs. Each is a path, or a name to look up in the worker's `PATH`. Definitions refer to a
    /// program by its file name, so `/opt/venv/bin/python3` provides `python3`.
    pub fn new(programs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let entry = |program: String| {
            let path = PathBuf::from(program);
            Some((path.file_name()?.to_str()?.to_string(), path))
        };
        Self { paths: programs.into_iter().map(Into::into).filter_map(entry).collect(), owners: None }
    }

    /// Lets only the workflows of these owners run the programs.
    #[must_use]
    pub fn only_for(self, owners: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { owners: Some(owners.into_iter().map(Into::into).collect()), ..self }
    }

    pub(crate) fn owners(&self) -> Option<&BTreeSet<String>> {
        self.owners.as_ref()
    }

    /// Returns the names by which definitions refer to the programs.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.paths.keys().map(String::as_str)
    }

    /// Returns the absolute path of a program that `owner` may run.
    pub(super) fn locate(&self, name: &str, owner: &str) -> Result<PathBuf, StepError> {
        if self.owners().is_some_and(|owners| !owners.contains(owner)) {
            return Err(StepError::new(format!(
                "the workflows of '{owner}' may not run commands on this worker: its operator can add '{owner}' to --exec-owners"
            )));
        }
        let Some(program) = self.paths.get(name) else {
            return Err(StepError::new(format!(
                "this worker may not run '{name}': its operator can allow that with `--allow-exec {name}`"
            )));
        };
        let candidates = match program.components().count() {
            1 => search_path().into_iter().map(|directory| directory.join(program)).collect(),
            _ => vec![path::absolute(program)?],
        };
        candidates.into_iter().find(|candidate| is_executable(candidate)).ok_or_else(|| {
            StepError::new(format!(
                "'{}' is allowed, but this worker has no such executable: install it, or give its path in --allow-exec",
                program.display()
            ))
        })
    }
}

/// Returns the directories in the worker's `PATH`. Relative ones are left out, because in a command they would refer to
/// files that the definition controls.
pub(super) fn search_path() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    env::split_paths(&path).filter(|directory| directory.is_absolute()).collect()
}

fn is_executable(path: &Path) -> bool {
    #[cfg(unix)]
    if rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_err() {
        return false;
    }
    path.is_file()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_worker_refuses_another_owner_whatever_the_scheduler_grants() {
        let programs = AllowedPrograms::new(["sh"]).only_for(["hr"]);
        assert!(programs.locate("sh", "hr").is_ok());
        assert!(programs.locate("sh", "sales").is_err());
    }
}
