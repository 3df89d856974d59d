//! Finds DuckDB's command-line program.

use std::{
    env::{self, consts::EXE_SUFFIX},
    fs,
    path::{Path, PathBuf},
};

/// The Python package of the wheel `duckdb-cli`.
const PACKAGE: &str = "duckdb_cli";

/// The size above which a file is not a launcher.
const MAX_LAUNCHER_BYTES: u64 = 1 << 20;

/// Returns the program that `DML_DUCKDB` names. If that is not set, looks beside this program and then on `PATH`.
pub(super) fn find() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::split_paths(&path).filter(|directory| directory.is_absolute());
    if let Some(chosen) = env::var_os("DML_DUCKDB").filter(|chosen| !chosen.is_empty()) {
        let found =
            [PathBuf::new()].into_iter().chain(path).find_map(|directory| resolve(&directory.join(&chosen)));
        if found.is_none() {
            tracing::warn!(path = ?chosen, "DML_DUCKDB does not name an executable file");
        }
        return found;
    }
    let own = env::current_exe().ok().and_then(|program| program.parent().map(Path::to_path_buf));
    own.into_iter().chain(path).find_map(|directory| resolve(&directory.join(file_name())))
}

fn file_name() -> String {
    format!("duckdb{EXE_SUFFIX}")
}

/// Returns the absolute path of the program behind an executable file.
fn resolve(file: &Path) -> Option<PathBuf> {
    let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&metadata) & 0o111 == 0 {
        return None;
    }
    let is_launcher = metadata.len() <= MAX_LAUNCHER_BYTES
        && fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(PACKAGE));
    let packaged = if is_launcher { behind_launcher(file) } else { None };
    packaged.or_else(|| std::path::absolute(file).ok())
}

/// Returns the program that the wheel's Python launcher would start. The launcher itself may need `HOME` or
/// `PYTHONPATH`, which a query does not get, and it hides the process whose memory is measured.
fn behind_launcher(launcher: &Path) -> Option<PathBuf> {
    let launcher = fs::canonicalize(launcher).ok()?;
    let prefix = launcher.parent()?.parent()?;
    let versions = ["lib", "lib64"].into_iter().filter_map(|name| fs::read_dir(prefix.join(name)).ok());
    let libraries = versions.flatten().flatten().map(|entry| entry.path());
    libraries
        .chain([prefix.join("Lib"), prefix.to_path_buf()])
        .flat_map(|library| ["site-packages", "dist-packages", ""].map(|name| library.join(name)))
        .map(|packages| packages.join(PACKAGE).join(file_name()))
        .find(|program| program.is_file())
}
