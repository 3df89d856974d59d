//! The list of programs that a worker's operator lets command steps run.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{self, Path, PathBuf},
};

use crate::StepError;

const MAX_NAME_BYTES: usize = 64;

/// The programs that command steps may run. By default there are none.
///
/// A program runs under the worker's account, so allowing an interpreter such as `sh` gives that account to every
/// user with the write scope, unless it is [limited to some owners](Self::only_for).
#[derive(Debug, Clone, Default)]
pub struct AllowedPrograms {
    /// The programs that were given for each name.
    paths: BTreeMap<String, Vec<PathBuf>>,
    owners: Option<BTreeSet<String>>,
}

impl AllowedPrograms {
    /// Allows the given programs. Each is a path, or a name to look up in the worker's `PATH`. Definitions refer to a
    /// program by its file name, so `/opt/venv/bin/python3` provides `python3`, unless it is given as `NAME=PATH`.
    ///
    /// If different programs have one name, none of them runs.
    pub fn new(programs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut paths: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for entry in programs {
            if let Some((name, path)) = parse(&entry.into()) {
                paths.entry(name).or_default().push(path);
            }
        }
        Self { paths, owners: None }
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

    /// Returns the program that a name stands for, as it was given.
    #[doc(hidden)]
    pub fn path(&self, name: &str) -> Option<&Path> {
        self.paths.get(name)?.last().map(PathBuf::as_path)
    }

    /// Returns an error message if different programs were given this name.
    #[doc(hidden)]
    pub fn ambiguity(&self, name: &str) -> Option<String> {
        let (first, others) = self.paths.get(name)?.split_first()?;
        let second = others.iter().find(|other| identity(other) != identity(first))?;
        Some(format!(
            "several allowed programs have the name '{name}', {} and {}: name each with `--allow-exec NAME=PATH`, and \
             select one with program = \"NAME\"",
            first.display(),
            second.display()
        ))
    }

    /// Returns the absolute path of a program that `owner` may run.
    pub(super) fn locate(&self, name: &str, owner: &str) -> Result<PathBuf, StepError> {
        if self.owners().is_some_and(|owners| !owners.contains(owner)) {
            return Err(StepError::new(format!(
                "the workflows of '{owner}' may not run commands on this worker: its operator can add '{owner}' to --exec-owners"
            )));
        }
        if let Some(message) = self.ambiguity(name) {
            return Err(StepError::new(message));
        }
        let Some(program) = self.path(name) else {
            return Err(StepError::new(format!(
                "this worker may not run '{name}': its operator can allow that with `--allow-exec {name}`"
            )));
        };
        find(program).ok_or_else(|| {
            StepError::new(format!(
                "'{}' is allowed, but this worker has no such executable: install it, or give its path in --allow-exec",
                program.display()
            ))
        })
    }
}

/// Returns `true` if a definition can refer to a program by this name.
pub(super) fn is_program_name(name: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-_.+".contains(c);
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(is_name_char)
}

/// Returns the name and the program of an entry `[NAME=]PROGRAM`.
fn parse(entry: &str) -> Option<(String, PathBuf)> {
    let whole = Path::new(entry);
    // A relative path may have the same form, as in `env=prod/bin/python3`.
    let named = entry.split_once('=').filter(|(name, _)| is_program_name(name) && !whole.is_file());
    match named {
        Some((name, program)) => Some((name.into(), program.into())),
        None => Some((file_name(whole)?.into(), whole.into())),
    }
}

/// Returns the absolute path of an executable, given as a path or as a name in the worker's `PATH`.
pub(super) fn find(program: &Path) -> Option<PathBuf> {
    let candidates = match program.components().count() {
        1 => search_path().into_iter().map(|directory| directory.join(program)).collect(),
        _ => vec![path::absolute(program).ok()?],
    };
    candidates.into_iter().flat_map(spellings).find(|candidate| is_executable(candidate))
}

/// Returns the files that a path may stand for. Windows omits `.exe`, and Python's installers there make no `python3`.
fn spellings(path: PathBuf) -> Vec<PathBuf> {
    if !cfg!(windows) {
        return vec![path];
    }
    let python = path.ends_with("python3").then(|| path.with_file_name("python.exe"));
    let given = path.extension().is_some().then(|| path.clone());
    [Some(path.with_added_extension("exe")), python, given].into_iter().flatten().collect()
}

/// Returns the file name of a program, without the `.exe` of Windows.
pub(super) fn file_name(program: &Path) -> Option<&str> {
    let has_suffix =
        cfg!(windows) && program.extension().is_some_and(|suffix| suffix.eq_ignore_ascii_case("exe"));
    let name = if has_suffix { program.file_stem() } else { program.file_name() };
    name?.to_str()
}

/// Returns a path that all spellings of a program share. It does not follow a link in the last component, because
/// the interpreters of different virtual environments are links to one file.
fn identity(program: &Path) -> PathBuf {
    let resolve = |found: PathBuf| Some(found.parent()?.canonicalize().ok()?.join(found.file_name()?));
    find(program).and_then(resolve).unwrap_or_else(|| program.into())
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

    #[test]
    fn an_entry_may_name_its_program() {
        for (entry, name, program) in [
            ("etl=/opt/etl/bin/python3", "etl", "/opt/etl/bin/python3"),
            ("py=python3", "py", "python3"),
            ("etl=/opt/a=b/python3", "etl", "/opt/a=b/python3"),
            ("/opt/a=b/python3", "python3", "/opt/a=b/python3"),
            ("./a=b/python3", "python3", "./a=b/python3"),
        ] {
            assert_eq!(parse(entry), Some((name.into(), program.into())), "{entry}");
        }
    }

    #[test]
    fn no_program_runs_under_an_ambiguous_name() {
        assert!(AllowedPrograms::new(["sh=env", "sh"]).locate("sh", "hr").is_err());
    }

    #[test]
    fn spellings_of_one_program_are_not_ambiguous() {
        let path = find(Path::new("sh")).unwrap().display().to_string();
        let programs = AllowedPrograms::new(["sh", "sh", &path, &format!("sh={path}")]);
        assert_eq!(programs.ambiguity("sh"), None);
    }
}
