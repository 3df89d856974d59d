//! Finds and opens ONNX Runtime's shared library.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ort::environment::Environment;

const REMEDY: &str = "run `pip install onnxruntime --upgrade` (1.19 or newer) in the worker's Python environment, or set --onnx-runtime (DML_ONNX_RUNTIME) to the library";

/// Prints the directory of the `onnxruntime` package without importing it.
const FIND_PACKAGE: &str =
    "import importlib.util as u; print(u.find_spec('onnxruntime').submodule_search_locations[0])";

/// Opens the library at `configured`, or else that of an installed wheel. An error says what to install.
pub(super) fn open(configured: Option<&Path>) -> Result<(Environment, PathBuf), String> {
    if cfg!(all(target_os = "linux", target_feature = "crt-static")) {
        return Err("this statically linked program cannot load ONNX Runtime: use the image dml-worker-onnx, or a program from the wheel, the archive without `static` in its name or `cargo install`".into());
    }
    let library = match configured {
        Some(path) => {
            at_path(path).ok_or_else(|| format!("ONNX Runtime is not at {}: {REMEDY}", path.display()))?
        }
        None => installed().ok_or_else(|| format!("ONNX Runtime is not installed: {REMEDY}"))?,
    };
    let unusable = |error: &dyn std::fmt::Display| format!("cannot use ONNX Runtime ({error}): {REMEDY}");
    let builder = ort::init_from(&library).map_err(|error| unusable(&error))?;
    let environment = builder.with_telemetry(false).build().map_err(|error| unusable(&error))?;
    Ok((environment, library))
}

/// Accepts the library itself, its directory, an unpacked release or the directory of the Python package.
fn at_path(path: &Path) -> Option<PathBuf> {
    if path.is_file() {
        return Some(path.into());
    }
    ["", "lib", "capi"].into_iter().find_map(|subdirectory| in_directory(&path.join(subdirectory)))
}

fn installed() -> Option<PathBuf> {
    let active = ["VIRTUAL_ENV", "CONDA_PREFIX"].into_iter().filter_map(env::var_os).map(PathBuf::from);
    // A program in PREFIX/bin uses the library that is installed under the same prefix.
    let own = env::current_exe().ok().and_then(|program| Some(program.parent()?.parent()?.to_owned()));
    active.chain(own).find_map(|prefix| under_prefix(&prefix)).or_else(of_python)
}

fn under_prefix(prefix: &Path) -> Option<PathBuf> {
    let lib = prefix.join("lib");
    let pythons = entries(&lib, |name| name.starts_with("python"));
    // On Windows, the path has no Python version.
    let mut packages = pythons
        .into_iter()
        .chain([prefix.join("Lib")])
        .map(|python| python.join("site-packages/onnxruntime"));
    packages.find_map(|package| at_path(&package)).or_else(|| in_directory(&lib))
}

/// Asks the Python on the `PATH`. The working directory, which it would search first, is empty.
fn of_python() -> Option<PathBuf> {
    let python = if cfg!(windows) { "python" } else { "python3" };
    let output = Command::new(python).args(["-c", FIND_PACKAGE]).stdin(Stdio::null()).output().ok()?;
    at_path(Path::new(str::from_utf8(&output.stdout).ok()?.lines().last()?))
}

fn in_directory(directory: &Path) -> Option<PathBuf> {
    let is_library = |name: &str| name.starts_with("libonnxruntime.") || name == "onnxruntime.dll";
    entries(directory, is_library).into_iter().find(|path| path.is_file())
}

/// Returns the entries of a directory whose names match, in order.
fn entries(directory: &Path, matches: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let matching = all.filter(|entry| entry.file_name().to_str().is_some_and(&matches));
    let mut paths: Vec<PathBuf> = matching.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_is_found_in_a_windows_environment() {
        let prefix = tempfile::tempdir().unwrap();
        let library = prefix.path().join("Lib/site-packages/onnxruntime/capi/onnxruntime.dll");
        fs::create_dir_all(library.parent().unwrap()).unwrap();
        fs::write(&library, "").unwrap();
        assert_eq!(under_prefix(prefix.path()), Some(library));
    }

    #[test]
    fn the_library_is_found_in_a_wheel_and_not_confused_with_its_providers() {
        let prefix = tempfile::tempdir().unwrap();
        let capi = prefix.path().join("lib/python3.12/site-packages/onnxruntime/capi");
        fs::create_dir_all(&capi).unwrap();
        fs::write(capi.join("libonnxruntime_providers_shared.so"), "").unwrap();
        assert_eq!(under_prefix(prefix.path()), None);

        let library = capi.join("libonnxruntime.so.1.22.0");
        fs::write(&library, "").unwrap();
        assert_eq!(under_prefix(prefix.path()).as_ref(), Some(&library));
        for path in library.ancestors().take(3) {
            assert_eq!(at_path(path).as_ref(), Some(&library), "{}", path.display());
        }
    }
}
