//! Runs a program to completion.

use std::{ffi::OsStr, path::Path};

use crate::support::cluster::program;

/// Runs `executable` in `directory` and returns its standard output. Panics if it fails.
pub(super) fn run(
    executable: &str,
    directory: &Path,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> String {
    let mut command = program(executable);
    command.args(arguments).current_dir(directory).env("NO_COLOR", "1").env("COLUMNS", "120");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
