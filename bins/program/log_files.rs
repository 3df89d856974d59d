//! Chooses the directory of a node's log files. A node that cannot use it logs a warning and runs without files.

use std::{
    io,
    path::{Path, PathBuf},
};

use dml_net::{
    telemetry::logs::{LogBuffer, LogDirectory, MIN_LOG_BYTES},
    transport::handshake::ClusterId,
};

use crate::resources::parse_size;

/// Maximum number of workers that can be given the same directory.
const MAX_WORKERS_PER_DIRECTORY: u32 = 1024;

/// Options for a node's log files.
#[derive(Debug, clap::Args)]
pub struct LogFileArgs {
    /// Limit the total size of the log files that `dml logs` searches; at least 64KiB
    #[arg(long, value_name = "SIZE", env = "DML_LOG_SIZE", hide_env_values = true, default_value = "128MiB", value_parser = parse_log_size)]
    log_size: u64,
}

impl LogFileArgs {
    /// Returns the size limit in bytes.
    pub fn max_bytes(&self) -> u64 {
        self.log_size
    }
}

fn parse_log_size(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if bytes < MIN_LOG_BYTES => {
            Err(format!("the log files need at least {}KiB; is the unit missing?", MIN_LOG_BYTES >> 10))
        }
        bytes => Ok(bytes),
    }
}

/// Writes the log to `logs` in a data directory. Call it after opening the store, which refuses to initialize a
/// directory that is not empty.
pub fn in_data_directory(logs: &LogBuffer, data: &Path, max_bytes: u64) {
    let path = data.join("logs");
    start(logs, &path, LogDirectory::open(&path), max_bytes);
}

/// Writes a worker's log to `path`, or to a numbered subdirectory if other workers use it.
pub fn in_directory(logs: &LogBuffer, path: &Path, max_bytes: u64) {
    start(logs, path, open_unused(path), max_bytes);
}

/// Writes a worker's log to the temporary directory, under a name that its next run finds again. `port` is the
/// configured one.
pub fn in_temporary_directory(logs: &LogBuffer, cluster: ClusterId, port: u16, max_bytes: u64) {
    let root = temporary_root();
    let path = root.join(format!("{:.8}-{port}", cluster.to_string()));
    let opened = create_own_directory(&root).and_then(|()| {
        let mut directory = open_unused(&path)?;
        if port == 0 {
            // Without a fixed port, the previous user of the directory was an unrelated worker.
            directory.clear()?;
        }
        Ok(directory)
    });
    start(logs, &path, opened, max_bytes);
}

/// Returns the directory beside a worker's log files for the rows that it cannot store when it stops. `log_directory`
/// is the configured one.
pub fn spool(log_directory: Option<&Path>) -> Option<PathBuf> {
    let parent = match log_directory {
        Some(path) => path.to_owned(),
        None => Some(temporary_root()).filter(|root| create_own_directory(root).is_ok())?,
    };
    Some(parent.join("unstored"))
}

fn start(logs: &LogBuffer, path: &Path, opened: io::Result<LogDirectory>, max_bytes: u64) {
    if let Err(error) = opened.and_then(|directory| logs.write_to(directory, max_bytes)) {
        let directory = path.display();
        tracing::warn!(%directory, %error, "cannot use the log directory; keeping recent lines in memory");
    }
}

fn open_unused(path: &Path) -> io::Result<LogDirectory> {
    let mut opened = LogDirectory::open(path);
    for number in 2..=MAX_WORKERS_PER_DIRECTORY {
        if !opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            break;
        }
        opened = LogDirectory::open(path.join(number.to_string()));
    }
    opened
}

#[cfg(unix)]
fn temporary_root() -> PathBuf {
    std::env::temp_dir().join(format!("dml-logs-{}", rustix::process::geteuid().as_raw()))
}

#[cfg(not(unix))]
fn temporary_root() -> PathBuf {
    std::env::temp_dir().join("dml-logs")
}

/// Creates a private directory. Fails if another user has taken its name, which anyone can do in `/tmp`.
#[cfg(unix)]
fn create_own_directory(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt, MetadataExt};

    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let metadata = path.symlink_metadata()?;
    if metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    Err(io::Error::other(format!("{} is a link or belongs to another user; set --log-dir", path.display())))
}

#[cfg(not(unix))]
fn create_own_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)
}
