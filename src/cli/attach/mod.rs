//! Lets several processes use one data directory.
//!
//! The process that has the directory open is its [`Holder`], and serves the REST API on a private socket in it. The
//! others attach to that endpoint. When the holder ends, one of them opens the directory, and all repeat their
//! unanswered requests.

mod acquire;
mod attachment;
mod endpoint;
mod forward;
mod holder;
mod profile;
mod remote;
mod socket;

use std::{
    fs::{File, TryLockError},
    path::Path,
    sync::Arc,
    time::Duration,
};

use dml_net::telemetry::logs::{DEFAULT_LOG_BYTES, LogBuffer, LogDirectory};

use self::{
    acquire::Access,
    holder::Busy,
    remote::{Liveness, Remote},
};
pub(crate) use self::{
    attachment::Attachment,
    holder::Holder,
    profile::{Profile, Server},
};
use crate::cli::{console::Console, error::CliError};

/// Interval between attempts to open the log files.
const LOG_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Becomes the holder of a data directory, ahead of any attached command. Creates the directory if it is missing.
///
/// A command that holds it hands it over, or is waited for if it runs workflow steps. Fails if a server holds it.
pub(crate) async fn take(data: &Path, console: &Console) -> Result<Holder, CliError> {
    match acquire::acquire(data, &Profile::exclusive_server(), console, true).await? {
        Access::Holder(holder) => Ok(holder),
        Access::Attached(_) => unreachable!("an exclusive server never attaches"),
    }
}

/// Like [`take`], but asks a running server to stop, through `route` of its socket. Returns `None` if it stays.
pub(crate) async fn take_if_granted(
    data: &Path,
    route: &str,
    console: &Console,
) -> Result<Option<Holder>, CliError> {
    if let Ok(remote) = Remote::of(data)
        && remote.liveness().await != Liveness::Gone
    {
        if remote.control(route).await != Liveness::Running {
            return Ok(None);
        }
        remote.closed().await;
    } else if matches!(Holder::try_lock(data), Err(Busy::Store)) {
        // The process that has the store open has no socket.
        return Ok(None);
    }
    take(data, console).await.map(Some)
}

/// Returns `true` if the directory's holder is starting or stopping its nodes.
pub(crate) fn is_in_transition(data: &Path) -> bool {
    Profile::read(data).is_err() && is_held(data)
}

/// Returns the profile of the directory's holder, if that responds.
pub(crate) async fn running_holder(data: &Path) -> Option<Profile> {
    let remote = Remote::of(data).ok()?;
    (remote.liveness().await == Liveness::Running).then_some(remote.profile)
}

/// Returns `true` if the directory has a holder.
pub(crate) fn is_held(data: &Path) -> bool {
    let is_locked = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    holder::lock_file(data).is_ok_and(is_locked)
}

/// Writes this process's log to the data directory, as soon as an earlier holder has closed the files. Call it once,
/// after opening the store.
pub(crate) fn write_logs(logs: Arc<LogBuffer>, data: &Path) {
    let data = data.to_owned();
    let is_busy = |data: &Path| {
        LogDirectory::open(data.join("logs"))
            .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    if !is_busy(&data) {
        return program::log_files::in_data_directory(&logs, &data, DEFAULT_LOG_BYTES);
    }
    tokio::spawn(async move {
        while is_busy(&data) {
            tokio::time::sleep(LOG_RETRY_INTERVAL).await;
        }
        program::log_files::in_data_directory(&logs, &data, DEFAULT_LOG_BYTES);
    });
}
