//! Temporary directories that a later process removes if their own is killed.

use std::{
    fs::{self, DirEntry, File},
    io,
    path::Path,
};

use tempfile::{NamedTempFile, TempDir};

const PREFIX: &str = "dml-";

/// The file in each directory that its process keeps locked. The kernel unlocks it however the process ends.
const LOCK_FILE: &str = ".dml-lock";

/// A directory in `TMPDIR` that only this user can read. It is removed on drop, or else by [`remove_abandoned_scratch`].
pub struct ScratchDirectory {
    /// Fields are dropped in order, and Windows may refuse to remove the directory of an open file.
    _lock: Option<File>,
    directory: TempDir,
}

impl ScratchDirectory {
    /// Creates a directory whose name starts with `dml-PURPOSE-`.
    pub fn new(purpose: &str) -> io::Result<Self> {
        Self::new_in(&tempfile::env::temp_dir(), purpose)
    }

    fn new_in(parent: &Path, purpose: &str) -> io::Result<Self> {
        let prefix = format!("{PREFIX}{purpose}-");
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let directory = builder.prefix(&prefix).tempdir_in(parent)?;
        // The file gets its name only once it is locked, so the directory never looks abandoned, even on a file system
        // without locks.
        let file = NamedTempFile::new_in(&directory)?;
        let lock = match file.as_file().lock() {
            Ok(()) => Some(file.persist(directory.path().join(LOCK_FILE))?),
            Err(_) => None,
        };
        Ok(Self { _lock: lock, directory })
    }

    /// Returns the directory's absolute path.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Removes this user's scratch directories whose processes have ended. Blocks.
pub fn remove_abandoned_scratch() {
    remove_abandoned_in(&tempfile::env::temp_dir());
}

fn remove_abandoned_in(parent: &Path) {
    for entry in parent.read_dir().into_iter().flatten().flatten() {
        if is_abandoned(&entry).unwrap_or(false)
            && let Err(error) = fs::remove_dir_all(entry.path())
        {
            tracing::debug!(%error, path = %entry.path().display(), "cannot remove an abandoned directory");
        }
    }
}

fn is_abandoned(entry: &DirEntry) -> io::Result<bool> {
    if !entry.file_name().to_string_lossy().starts_with(PREFIX) || !entry.file_type()?.is_dir() {
        return Ok(false);
    }
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::uid(&entry.metadata()?) != rustix::process::geteuid().as_raw() {
        return Ok(false);
    }
    // A command may have replaced the file with a link, or with a pipe on which `open` would wait.
    let lock = entry.path().join(LOCK_FILE);
    Ok(lock.symlink_metadata()?.is_file() && File::options().write(true).open(lock)?.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_with_an_unlocked_file_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = ScratchDirectory::new_in(parent.path(), "model").unwrap();
        let files = [("dml-model-a", LOCK_FILE), ("dml-logs", "log"), ("copy", LOCK_FILE)];
        for (directory, file) in files {
            fs::create_dir(parent.path().join(directory)).unwrap();
            fs::write(parent.path().join(directory).join(file), "").unwrap();
        }
        remove_abandoned_in(parent.path());
        assert_eq!(files.map(|(directory, _)| parent.path().join(directory).exists()), [false, true, true]);
        assert!(in_use.path().join(LOCK_FILE).exists());
    }
}
