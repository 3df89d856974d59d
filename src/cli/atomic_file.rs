//! Atomic output files. An existing file is replaced only once the new one is complete.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::cli::error::CliError;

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
        // Resolve symlinks so that the rename replaces the target and not the link.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let is_regular = fs::metadata(&path).map_or(true, |metadata| metadata.is_file());
        let temp_path = is_regular.then(|| {
            let mut name = OsString::from(&path);
            name.push(".part");
            while mentions(Path::new(&name)) > 0 {
                name.push(".part");
            }
            PathBuf::from(name)
        });
        let file = File::create(temp_path.as_ref().unwrap_or(&path))
            .map_err(|error| CliError::file(&path, &error))?;
        Ok(Self { file, path, temp_path })
    }

    /// Syncs the temporary file and renames it to the destination.
    pub(crate) fn finish(mut self) -> Result<(), CliError> {
        let Some(temp_path) = &self.temp_path else { return Ok(()) };
        let moved = self.file.sync_all().and_then(|()| fs::rename(temp_path, &self.path));
        moved.map_err(|error| CliError::file(&self.path, &error))?;
        self.temp_path = None;
        Ok(())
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
}
