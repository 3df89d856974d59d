//! Atomic output files. An existing file is replaced only once the new one is complete.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use crate::cli::{error::CliError, partial_file};

/// A file that is written under a temporary name and renamed by [`Self::finish`].
pub(crate) struct AtomicFile {
    file: File,
    path: PathBuf,
    /// Temporary path, or `None` if the destination is not a regular file (a pipe, for example).
    temp_path: Option<PathBuf>,
}

impl AtomicFile {
    /// Opens the file for writing, so that an unwritable path is reported early. Fails if the command also reads the file.
    pub(crate) fn create(path: &Path) -> Result<Self, CliError> {
        if path.is_file() && mentions(path) > 1 {
            let message = format!("{} is both an input and the output", path.display());
            return Err(CliError::usage(message).hint("choose another name for the output"));
        }
        Self::replace(path)
    }

    /// Like [`Self::create`], for a command that reads no file.
    pub(crate) fn replace(path: &Path) -> Result<Self, CliError> {
        if cfg!(windows) && is_windows_device(path)? {
            // A device can be neither created nor truncated.
            let opened = File::options().write(true).open(path);
            let file = opened.map_err(|error| CliError::file(path, &error))?;
            return Ok(Self { file, path: path.into(), temp_path: None });
        }
        // Resolve symlinks so that the rename replaces the target and not the link.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let opened = if fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file()) {
            File::create(&path).map(|file| (file, None))
        } else {
            partial_file::create(&path).map(|(file, temp_path)| (file, Some(temp_path)))
        };
        let (file, temp_path) = opened.map_err(|error| CliError::file(&path, &error))?;
        Ok(Self { file, path, temp_path })
    }

    /// Syncs the temporary file and renames it to the destination. If that cannot be replaced, as while Excel has it open,
    /// the result gets another name, which the error states.
    pub(crate) fn finish(mut self) -> Result<(), CliError> {
        let Some(temp_path) = &self.temp_path else { return Ok(()) };
        #[cfg(unix)]
        copy_permissions(&self.path, &self.file);
        self.file.sync_all().map_err(|error| CliError::file(&self.path, &error))?;
        let moved = rename(temp_path, &self.path).map_err(|error| {
            let spare = spare_name(&self.path);
            let kept = if fs::rename(temp_path, &spare).is_ok() { &spare } else { temp_path };
            let (path, kept) = (display(&self.path), display(kept));
            CliError::failed(format!("cannot replace {path}: {error}; the result is in {kept}")).hint(
                "if another program such as Excel has the file open, close it there, and rename the result",
            )
        });
        self.temp_path = None;
        moved
    }
}

/// Gives `file` the owner, group and mode of the file that it replaces, as far as this user and the file system can.
#[cfg(unix)]
fn copy_permissions(original: &Path, file: &File) {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
    let Some(original) = fs::metadata(original).ok().filter(fs::Metadata::is_file) else { return };
    // The rights of one group must not pass to another.
    let mask = if fchown(file, None, Some(original.gid())).is_ok() { 0o777 } else { 0o707 };
    let _ = file.set_permissions(fs::Permissions::from_mode(original.mode() & mask));
    let _ = fchown(file, Some(original.uid()), None);
}

/// Returns `true` if Windows takes the path for a device, such as `NUL`. Fails if it does so for a name that looks like a
/// file's, such as `aux.csv` before Windows 11.
fn is_windows_device(path: &Path) -> Result<bool, CliError> {
    let names_device = |path: &Path| path.to_string_lossy().starts_with(r"\\.\");
    if names_device(path) || !std::path::absolute(path).is_ok_and(|full| names_device(&full)) {
        return Ok(false);
    }
    if path.extension().is_none() {
        return Ok(true);
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Err(CliError::usage(format!("Windows takes {name} for a device"))
        .hint(format!("choose another name, such as _{name}")))
}

/// Renames a file. On Windows, a virus scanner or an indexer often has one of the two open for a moment.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let retries = if cfg!(windows) { 10 } else { 0 };
    for _ in 0..retries {
        if fs::rename(from, to).is_ok() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    fs::rename(from, to)
}

/// Reserves the first unused name of the form `predictions-2.csv`.
fn spare_name(path: &Path) -> PathBuf {
    let numbered = |number: u64| {
        let mut name = path.file_stem().unwrap_or_default().to_owned();
        name.push(format!("-{number}"));
        path.with_file_name(name).with_added_extension(path.extension().unwrap_or_default())
    };
    let is_taken = |spare: &PathBuf| File::create_new(spare).is_err() && spare.symlink_metadata().is_ok();
    (2..u64::MAX).map(numbered).find(|spare| !is_taken(spare)).unwrap_or_default()
}

/// Shows a path without the prefix that it has in canonical form on Windows.
fn display(path: &Path) -> String {
    path.display().to_string().replacen(r"\\?\UNC\", r"\\", 1).replacen(r"\\?\", "", 1)
}

/// Returns the path for a download whose name the user has not chosen.
///
/// Fails if it would replace a file whose name differs in case, which is that of another download.
pub(crate) fn default_path(name: &str) -> Result<PathBuf, CliError> {
    let name = if cfg!(windows) { dml_compute::file_name::for_windows(name) } else { name.into() };
    let path = PathBuf::from(&name);
    let entries = fs::read_dir(".")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let spellings = Vec::from_iter(entries.filter(|other| other.to_lowercase() == name.to_lowercase()));
    match spellings.first() {
        Some(other) if path.exists() && !spellings.contains(&name) => Err(CliError::failed(format!(
            "{name} would replace {other}, because this file system ignores case"
        ))
        .hint("choose a name with -o")),
        Some(_) | None => Ok(path),
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    /// Removes the temporary file if it was never finished.
    fn drop(&mut self) {
        if let Some(temp_path) = &self.temp_path {
            let _ = fs::remove_file(temp_path);
        }
    }
}

/// Returns how often the command line refers to an existing file, by any path or as standard input.
fn mentions(file: &Path) -> usize {
    let Ok(file) = fs::canonicalize(file) else { return 0 };
    let is_same = |path: &str| fs::canonicalize(path).is_ok_and(|other| other == file);
    let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into()).collect();
    let values = words
        .windows(2)
        .filter(|pair| !["--name", "--keep"].contains(&&*pair[0]))
        .map(|pair| pair[1].as_str());
    let named = values.filter(|word| {
        // A path may follow a short option, a long one, or the name of a table.
        let assigned = word.match_indices('=').map(|(at, _)| &word[at + 1..]);
        assigned.chain(word.strip_prefix("-o")).chain([*word]).any(is_same)
    });
    named.count() + usize::from(is_same("/dev/stdin"))
}

/// Fails if `output` would replace a file in the directory `input`, whose files the command reads.
pub(crate) fn refuse_inside(input: &str, output: Option<&Path>) -> Result<(), CliError> {
    let Some(output) = output.filter(|output| output.is_file() && Path::new(input).is_dir()) else {
        return Ok(());
    };
    match (fs::canonicalize(input), fs::canonicalize(output)) {
        (Ok(directory), Ok(file)) if file.starts_with(&directory) => {
            let message = format!("{} is both a part of the input {input} and the output", output.display());
            Err(CliError::usage(message).hint("write the output to another directory"))
        }
        _ => Ok(()),
    }
}

/// Writes `bytes` to `path` atomically, for a command that reads no file.
pub(crate) fn save(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let mut file = AtomicFile::replace(path)?;
    file.write_all(bytes).map_err(|error| CliError::file(path, &error))?;
    file.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_no_partial_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("birds.dml");
        save(&path, b"model").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"model");
        let blocked = directory.path().join("blocked");
        fs::create_dir(&blocked).unwrap();
        assert!(save(&blocked, b"model").is_err());
        let left: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left.len(), 2, "{left:?}");
    }

    #[test]
    fn overlapping_writers_do_not_mix() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out.csv");
        let mut slow = AtomicFile::replace(&path).unwrap();
        save(&path, b"the longer result").unwrap();
        slow.write_all(b"slow").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"the longer result");
        slow.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"slow");
    }

    #[cfg(unix)]
    #[test]
    fn a_replacement_is_never_more_readable_than_the_original() {
        use std::os::unix::fs::{MetadataExt, PermissionsExt};
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out.csv");
        fs::write(&path, "").unwrap();
        for mode in [0o600, 0o640, 0o666] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            let output = AtomicFile::replace(&path).unwrap();
            assert_eq!(output.file.metadata().unwrap().mode() & 0o077, 0);
            output.finish().unwrap();
            assert_eq!(path.metadata().unwrap().mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_result_is_kept_if_its_destination_cannot_be_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::write(path("out-2.csv"), "earlier").unwrap();
        let mut file = AtomicFile::replace(&path("out.csv")).unwrap();
        file.write_all(b"result").unwrap();
        fs::create_dir_all(path("out.csv/blocked")).unwrap();
        assert!(file.finish().unwrap_err().message().ends_with("out-3.csv"));
        let contents = ["out-2.csv", "out-3.csv"].map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(contents, ["earlier", "result"]);
    }
}
