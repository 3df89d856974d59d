//! Files and directories that only their owner can use. On Windows, they inherit the permissions of their parent.

use std::{
    fs::{DirBuilder, OpenOptions},
    io,
    path::Path,
};

/// Returns options that open a file for reading and writing, and give a new one to its owner alone.
pub fn file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates a directory and its missing parents. Existing ones keep their permissions.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Removes the access of other users to a file or directory, if it exists and this user may change that.
#[cfg(unix)]
pub fn restrict(path: &Path) {
    use std::{fs, os::unix::fs::PermissionsExt};
    let Ok(metadata) = fs::metadata(path) else { return };
    let mode = metadata.permissions().mode();
    if mode & 0o077 != 0 && (metadata.is_file() || metadata.is_dir()) {
        let _ = fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7700));
    }
}

/// Does nothing on this platform.
#[cfg(not(unix))]
pub fn restrict(_: &Path) {}
