//! Finds the holder of a data directory, or becomes it.

use std::{
    fs::{File, TryLockError},
    io::ErrorKind,
    path::Path,
    time::{Duration, Instant},
};

use dml_store::LocalDisk;

use super::{
    Holder, Profile,
    holder::Busy,
    profile::Approach,
    remote::{Liveness, Remote},
};
use crate::cli::{console::Console, error::CliError};

/// The file that a process locks to be the next holder.
const CLAIM: &str = "claim";

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Time after which the user is told why nothing happens.
const NOTE_DELAY: Duration = Duration::from_secs(2);

/// Time that a holder may take to start or to stop.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Time after which a process without an endpoint is reported. It may be a holder that is exiting.
const NO_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) enum Access {
    Holder(Holder),
    Attached(Remote),
}

/// Returns the means by which a process with the profile `own` uses the directory.
pub(super) async fn acquire(
    data: &Path,
    own: &Profile,
    console: &Console,
    is_starting: bool,
) -> Result<Access, CliError> {
    LocalDisk::open(data).map_err(|error| CliError::failed(format!("{}: {error}", data.display())))?;
    let start = Instant::now();
    let mut last_response = start;
    let mut has_met_holder = !is_starting;
    let mut claim = None;
    let mut has_noted = console.json;
    loop {
        let published = Remote::of(data);
        // The holder belongs to another user, or is of a later release.
        let mut lacks_endpoint = published.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound);
        let mut blocker = "another process".to_string();
        if let Some(remote) = running(published.ok(), data).await? {
            last_response = Instant::now();
            has_met_holder = true;
            blocker = format!("process {}", remote.profile.pid);
            let approach = own.approach(&remote.profile, data, is_starting)?;
            if approach == Approach::Attach {
                return Ok(Access::Attached(remote));
            }
            // Without a claim, the holder or one of its attached commands might take the directory first.
            claim = claim.or_else(|| try_claim(data));
            if approach == Approach::Replace && claim.is_some() {
                remote.ask_to_hand_over().await;
            }
        } else if claim.is_some() || !is_claimed(data) {
            match Holder::try_lock(data) {
                Ok(holder) => return Ok(Access::Holder(holder)),
                Err(Busy::Holder) => has_met_holder |= !lacks_endpoint,
                Err(Busy::Store) => lacks_endpoint = true,
            }
        }
        let timeout =
            if lacks_endpoint && !has_met_holder { NO_ENDPOINT_TIMEOUT } else { TRANSITION_TIMEOUT };
        if last_response.elapsed() > timeout {
            let message = format!("another process uses {}, and does not share it", data.display());
            return Err(CliError::failed(message).hint(
                "stop that process, or pass the address of one of its cluster's workers with --cluster",
            ));
        }
        if !has_noted && !lacks_endpoint && start.elapsed() > NOTE_DELAY {
            console.eprint(&format!("note: waiting for {blocker}, which has {} open", data.display()));
            has_noted = true;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the endpoint if its process responds, and fails if that is suspended.
async fn running(remote: Option<Remote>, data: &Path) -> Result<Option<Remote>, CliError> {
    let Some(remote) = remote else { return Ok(None) };
    match remote.liveness().await {
        Liveness::Running => Ok(Some(remote)),
        Liveness::Gone => Ok(None),
        Liveness::Suspended => {
            let message =
                format!("process {} has {} open, but does not respond", remote.profile.pid, data.display());
            let resume = if cfg!(windows) { "press Esc in its window" } else { "resume it with `fg`" };
            Err(CliError::failed(message).hint(format!("if it is suspended, {resume}; otherwise end it")))
        }
    }
}

fn try_claim(data: &Path) -> Option<File> {
    let file = File::options().write(true).create(true).truncate(false).open(data.join(CLAIM)).ok()?;
    file.try_lock().ok().map(|()| file)
}

fn is_claimed(data: &Path) -> bool {
    File::open(data.join(CLAIM))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
