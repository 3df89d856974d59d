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

use std::{path::Path, sync::Arc, time::Duration};

use dml_net::telemetry::logs::{DEFAULT_LOG_BYTES, LogBuffer, LogDirectory};

use self::acquire::Access;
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
