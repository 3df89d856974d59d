//! The Python environments of stored code. A worker builds each once with `uv`, and keeps it in a bounded cache.
//!
//! All processes of a user share the cache. `KEY.use` is locked, shared, while the environment `KEY` is in use, and
//! `KEY.build` exclusively while it is built. The file `ready` in it holds its size, and has the time of its last use.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::{Duration, SystemTime},
};

use dml_compute::import::code::LOCK_FILE;
use dml_core::Digest;
use dml_net_protocol::format::{abbreviate, span};
use dml_net_transport::process::{ProcessGroup, Watchdog, isolate};
use serde::Deserialize;
use tokio::{process::Command, task::spawn_blocking, time::timeout};

use super::programs::{AllowedPrograms, find, search_path};

/// The variable that moves the cache.
const DIRECTORY_VARIABLE: &str = "DML_ENVIRONMENTS";

/// The size of the cache beyond which the least recently used environments are removed.
const MAX_CACHE_BYTES: u64 = 20 << 30;

const BUILD_TIMEOUT: Duration = Duration::from_secs(1800);

const READY: &str = "ready";

/// The variables that `uv` gets from the worker, besides its own. They say how to reach a package index.
const INSTALLER_VARIABLES: [&str; 6] =
    ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"];

/// Describes an interpreter, and whether it has exactly the pinned packages, and any version of those in its arguments.
const PROBE: &str = include_str!("probe.py");

/// The reason why code has no environment.
#[derive(Debug, thiserror::Error)]
#[doc(hidden)]
pub enum EnvironmentError {
    /// Another worker may be able to run the code.
    #[error("{0}")]
    Unsupported(String),
    /// The requirements cannot be installed.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for EnvironmentError {
    fn from(error: io::Error) -> Self {
        Self::Unsupported(format!(
            "cannot prepare a Python environment: {error}; {DIRECTORY_VARIABLE} sets their directory"
        ))
    }
}

/// Extracted code, and what it needs.
#[doc(hidden)]
pub struct CodeRequirements<'a> {
    /// The temporary directory, which may have a lock file.
    pub directory: &'a Path,
    /// The digest of its archive.
    pub digest: Digest,
    /// The name of the allowed interpreter. The default is `pythonVERSION`, or else `python3`.
    pub program: Option<&'a str>,
    /// The version of Python, such as `3.12`.
    pub version: Option<&'a str>,
    /// The packages that must be present in any version.
    pub extra: &'a [&'a str],
}

/// An interpreter with some code's packages, which stay installed while a clone of this exists.
#[derive(Clone)]
pub struct Interpreter {
    /// The executable.
    pub path: PathBuf,
    _in_use: Option<Arc<File>>,
}

#[derive(Deserialize)]
struct Probed {
    executable: PathBuf,
    version: String,
    has_pins: bool,
    missing: Vec<String>,
}

impl AllowedPrograms {
    /// Returns the interpreter for the code of `owner`. Installing runs code too, so it needs the same permission.
    #[doc(hidden)]
    pub async fn interpreter(
        &self,
        owner: &str,
        code: CodeRequirements<'_>,
    ) -> Result<Interpreter, EnvironmentError> {
        let versioned =
            code.version.map(|version| format!("python{version}")).filter(|name| self.path(name).is_some());
        let name = code.program.or(versioned.as_deref()).unwrap_or("python3");
        let path =
            self.locate(name, owner).map_err(|error| EnvironmentError::Unsupported(error.to_string()))?;
        let mut probe = command(&path, code.directory);
        probe.args(["-I", "-c", PROBE]).args(code.extra);
        let probed = run(probe, code.directory).await.map_err(EnvironmentError::Unsupported)?;
        let probed: Probed = serde_json::from_slice(&probed).map_err(io::Error::other)?;
        if let Some(wanted) = code.version.filter(|wanted| *wanted != probed.version) {
            return Err(EnvironmentError::Unsupported(format!(
                "the code needs Python {wanted}, but '{name}' is {}: allow one with `--allow-exec python{wanted}`",
                probed.version
            )));
        }
        let lock = tokio::fs::read_to_string(code.directory.join(LOCK_FILE)).await.ok();
        match lock {
            None if !probed.missing.is_empty() => Err(EnvironmentError::Unsupported(format!(
                "{} lacks {}: install that, or give the code a {LOCK_FILE}",
                path.display(),
                probed.missing.join(" and ")
            ))),
            Some(lock) if !probed.has_pins || !probed.missing.is_empty() => {
                build(&probed, &lock, &code).await
            }
            Some(_) | None => Ok(Interpreter { path, _in_use: None }),
        }
    }
}

impl Interpreter {
    /// Returns a command for this interpreter, without the worker's environment variables.
    pub fn command(&self, directory: &Path) -> Command {
        command(&self.path, directory)
    }
}

fn command(program: &Path, directory: &Path) -> Command {
    let path = program.parent().map(PathBuf::from).into_iter().chain(search_path());
    let mut command = Command::new(program);
    isolate(&mut command, directory);
    command.env("PATH", env::join_paths(path).unwrap_or_default());
    command
}

/// Returns a command's output, or the end of its errors. If the worker dies, the command is killed and `directory` removed.
async fn run(mut command: Command, directory: &Path) -> Result<Vec<u8>, String> {
    let program = Path::new(command.as_std().get_program()).display().to_string();
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let finished = async {
        let (child, group) = ProcessGroup::spawn(command, None)?;
        let _watchdog = Watchdog::start(&group, directory, &[]);
        child.wait_with_output().await
    };
    let output = timeout(BUILD_TIMEOUT, finished).await;
    let output =
        output.map_err(|_| format!("{program} did not finish within {}", span(BUILD_TIMEOUT.as_secs())))?;
    let output = output.map_err(|error| format!("cannot start {program}: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(abbreviate(&Vec::from_iter(errors.split_whitespace()).join(" "), 1500))
}

fn cache_directory() -> io::Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let caches = || variable("XDG_CACHE_HOME").or_else(|| Some(env::home_dir()?.join(".cache")));
    let directory = variable(DIRECTORY_VARIABLE).or_else(|| Some(caches()?.join("dml/environments")));
    let directory =
        std::path::absolute(directory.ok_or_else(|| io::Error::other("there is no home directory"))?)?;
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Returns `true` if a lock file may refer to other files of the code.
fn has_local_files(lock: &str) -> bool {
    let lines =
        lock.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.starts_with("--hash"));
    lines.into_iter().any(|line| {
        line.starts_with(['-', '.']) || line.contains(['/', '@']) || !line.is_empty() && !line.contains("==")
    })
}

async fn build(
    base: &Probed,
    lock: &str,
    code: &CodeRequirements<'_>,
) -> Result<Interpreter, EnvironmentError> {
    let cache = cache_directory()?;
    let local = has_local_files(lock).then_some(code.digest);
    let key =
        Digest::of_value(&(base.executable.display().to_string(), &base.version, lock, code.extra, local));
    let directory = cache.join(&key.to_string()[..32]);
    let locked = directory.clone();
    let take_locks = move || -> io::Result<[File; 2]> {
        let [in_use, building] =
            [File::create(locked.with_extension("use"))?, File::create(locked.with_extension("build"))?];
        in_use.lock_shared()?;
        building.lock()?;
        Ok([in_use, building])
    };
    let [in_use, _building] = spawn_blocking(take_locks).await.map_err(io::Error::other)??;
    let path = directory.join(if cfg!(windows) { "Scripts/python.exe" } else { "bin/python" });
    if let Ok(ready) = File::options().append(true).open(directory.join(READY)) {
        ready.set_modified(SystemTime::now())?;
        make_private(&directory);
        return Ok(Interpreter { path, _in_use: Some(in_use.into()) });
    }
    tracing::info!(directory = %directory.display(), "building a Python environment");
    let installed = install(base, lock, code, &directory, &path).await;
    let is_installed = installed.is_ok();
    let finish = move || {
        if !is_installed {
            return fs::remove_dir_all(&directory).or(Ok(()));
        }
        fs::write(directory.join(READY), size_of_tree(&directory).to_string())?;
        evict(&cache, MAX_CACHE_BYTES)
    };
    spawn_blocking(finish).await.map_err(io::Error::other)??;
    installed.map(|()| Interpreter { path, _in_use: Some(in_use.into()) })
}

async fn install(
    base: &Probed,
    lock: &str,
    code: &CodeRequirements<'_>,
    directory: &Path,
    python: &Path,
) -> Result<(), EnvironmentError> {
    let beside = base.executable.with_file_name(format!("uv{}", env::consts::EXE_SUFFIX));
    let uv = find(&beside).or_else(|| find(Path::new("uv"))).ok_or_else(|| {
        EnvironmentError::Unsupported(format!(
            "installing {LOCK_FILE} needs the program uv on this worker: pip install uv"
        ))
    })?;
    let is_passed =
        |name: &str| name.starts_with("UV_") || INSTALLER_VARIABLES.contains(&&*name.to_ascii_uppercase());
    let variables = Vec::from_iter(env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_passed)));
    let has_secrets =
        variables.iter().any(|(name, value)| is_secret(&name.to_string_lossy(), &value.to_string_lossy()));
    if has_secrets && may_read_variables(lock) {
        return Err(EnvironmentError::Failed(format!(
            "this worker has credentials for its packages, so {LOCK_FILE} may name no variables or other lists"
        )));
    }
    let uv = || {
        let mut uv = command(&uv, code.directory);
        uv.envs(variables.iter().cloned());
        // A cache of uv's own would grow without bound.
        uv.args(["--no-cache", "--no-config", "--no-python-downloads", "--quiet", "--color", "never"]);
        uv
    };
    // An interrupted build may have left some files.
    let _ = tokio::fs::remove_dir_all(directory).await;
    let mut create = uv();
    create.args(["venv", "--no-project", "--python"]).arg(&base.executable).arg(directory);
    run(create, code.directory).await.map_err(EnvironmentError::Unsupported)?;
    make_private(directory);
    // The build script of a package would inherit the variables.
    let only_wheels = has_secrets.then_some("--no-build");
    let mut fill = uv();
    fill.args(["pip", "install", "-r", LOCK_FILE, "--python"]).arg(python).args(only_wheels).args(code.extra);
    run(fill, code.directory)
        .await
        .map(drop)
        .map_err(|why| EnvironmentError::Failed(format!("cannot install {LOCK_FILE}: {why}")))
}

/// Keeps other users out of an environment, which may have private packages.
#[cfg_attr(not(unix), expect(unused_variables))]
fn make_private(directory: &Path) {
    #[cfg(unix)]
    let _ = fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700));
}

fn is_secret(name: &str, value: &str) -> bool {
    ["PASSWORD", "TOKEN", "USERNAME"].iter().any(|word| name.contains(word)) || value.contains('@')
}

/// Returns `true` if `uv` could expand a variable in a lock file, or in another that it includes.
fn may_read_variables(lock: &str) -> bool {
    let is_inclusion = |word: &str| {
        ["-r", "-c", "--requirement", "--constraint"].iter().any(|option| word.starts_with(option))
    };
    let lines = lock.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#'));
    lock.contains('$')
        || lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || c == '\u{feff}')).any(is_inclusion)
}

fn size_of_tree(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => {
            path.read_dir().into_iter().flatten().flatten().map(|entry| size_of_tree(&entry.path())).sum()
        }
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    }
}

/// Removes unused environments, oldest first, until the cache has at most `limit` bytes. Unfinished ones always go.
fn evict(cache: &Path, limit: u64) -> io::Result<()> {
    let mut environments = Vec::new();
    for entry in cache.read_dir()? {
        let lock = entry?.path();
        // Only a directory with a lock is known to be an environment.
        if lock.extension().is_some_and(|extension| extension == "use") {
            let ready = lock.with_extension("").join(READY);
            let bytes = fs::read_to_string(&ready).ok().and_then(|text| text.parse::<u64>().ok());
            environments.push((ready.metadata().and_then(|metadata| metadata.modified()).ok(), bytes, lock));
        }
    }
    environments.sort();
    let mut total: u64 = environments.iter().filter_map(|(_, bytes, _)| *bytes).sum();
    for (_, bytes, lock) in environments {
        let Ok(unused) = File::open(&lock) else { continue };
        if (total > limit || bytes.is_none()) && unused.try_lock().is_ok() {
            // Without this file, a partly removed environment is built again.
            let _ = fs::remove_file(lock.with_extension("").join(READY));
            let _ = fs::remove_dir_all(lock.with_extension(""));
            total -= bytes.unwrap_or(0);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unused_environments_are_evicted() {
        let cache = tempfile::tempdir().unwrap();
        let names = ["held", "old", "recent", "newest"];
        let locks = Vec::from_iter((0..).zip(names).map(|(age, name)| {
            let directory = cache.path().join(name);
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join(READY), "10").unwrap();
            let ready = File::options().append(true).open(directory.join(READY)).unwrap();
            ready.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(age)).unwrap();
            File::create(directory.with_extension("use")).unwrap()
        }));
        locks[0].lock_shared().unwrap();
        fs::create_dir(cache.path().join("other")).unwrap();
        evict(cache.path(), 30).unwrap();
        assert_eq!(names.map(|name| cache.path().join(name).exists()), [true, false, true, true]);
        assert!(cache.path().join("other").exists());
    }

    #[test]
    fn a_lock_file_cannot_read_credentials() {
        assert!(is_secret("UV_DEFAULT_INDEX", "https://a:b@index") && is_secret("UV_INDEX_A_PASSWORD", "b"));
        assert!(!is_secret("UV_DEFAULT_INDEX", "https://index"));
        assert!(may_read_variables("a @ https://host/${UV_INDEX}.whl") && may_read_variables(" -rother.txt"));
        assert!(!may_read_variables("# via -r a.in\nnumpy==2.1 --hash=sha256:00\n"));
    }

    #[test]
    fn only_a_lock_of_plain_pins_is_shared_between_packages() {
        assert!(!has_local_files("# via -r a/b.in\nnumpy==2.1 \\\n  --hash=sha256:00\n\n"));
        for lock in ["-r other.txt", "./lib", "wheels/a-1-py3-none-any.whl", "a @ file:a", "a-1.tar.gz"] {
            assert!(has_local_files(lock), "{lock}");
        }
    }
}
