//! The temporary files of unfinished outputs. Each belongs to one process, which holds a lock on it.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use dml_net::protocol::random::random;
use futures_util::FutureExt;

use crate::cli::error::INTERRUPTED;

const PREFIX: &str = ".dml-output-";
const SUFFIX: &str = ".part";

/// The files that this process has created. No other file ever gets their names.
static CREATED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Creates a file beside `destination`. If that exists, the new one is private until it gets the same permissions.
pub(super) fn create(destination: &Path) -> io::Result<(File, PathBuf)> {
    let mut options = if destination.exists() { dml_store::private::file_options() } else { File::options() };
    options.write(true).create_new(true);
    let mut created = CREATED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let path = destination.with_file_name(format!("{PREFIX}{:016x}{SUFFIX}", random()));
        let file = options.open(&path)?;
        // On a file system without locks, no process takes a file for abandoned either.
        let _ = file.lock();
        // Until it was locked, another process could remove it.
        if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            continue;
        }
        created.push(path.clone());
        remove_abandoned(&path, &created);
        return Ok((file, path));
    }
}

/// Removes what killed processes have left in the directory of `beside`.
fn remove_abandoned(beside: &Path, own: &[PathBuf]) {
    let directory = Path::new(".").join(beside.with_file_name(""));
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_partial = name.to_str().is_some_and(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX));
        if is_partial
            && !own.iter().any(|path| path.ends_with(&name))
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && let Ok(file) = File::options().write(true).open(entry.path())
            && file.try_lock().is_ok()
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Makes Ctrl-C remove the files and end the process. This is for a command without a session, which nothing else interrupts.
pub(super) fn remove_on_interrupt() {
    let mut interrupted = program::signal::interrupted().boxed();
    // The first poll installs the handler.
    let is_interrupted = (&mut interrupted).now_or_never().is_some();
    tokio::spawn(async move {
        if !is_interrupted {
            interrupted.await;
        }
        // The lock keeps the command from creating another file.
        let created = CREATED.lock().unwrap_or_else(PoisonError::into_inner);
        for path in created.iter() {
            let _ = fs::remove_file(path);
        }
        std::process::exit(INTERRUPTED.into())
    });
}
