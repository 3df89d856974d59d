//! Connects a command to the cluster of a shared directory.

use std::{path::Path, time::Duration};

use dml_net::{Client, view::MachineRole};
use tokio::time::{sleep, timeout};

use crate::cli::{
    attach,
    error::CliError,
    saved_cluster::{Machine, ignore_in_git, is_shared},
};

/// The time that this machine's `dml up` may take to listen again after a move.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The time that the saved workers have to respond before a search starts.
const SEARCH_DELAY: Duration = Duration::from_secs(1);

/// Returns a client for the directory's cluster and the first of its addresses, if the directory is shared.
pub(crate) async fn client(data: &Path, may_search: bool) -> Result<Option<(Client, String)>, CliError> {
    let _ = timeout(RESTART_TIMEOUT, wait_for_own_worker(data)).await;
    let Some(machine) = Machine::load(data)? else { return Ok(None) };
    ignore_in_git(data);
    let mut machine = machine.signed_in(data)?;
    let mut client = machine.client(data)?;
    let is_networked = machine.workers.iter().any(|worker| !worker.ip().is_loopback());
    // Any worker could respond to a search, and must not get an administrator's requests. A member's `dml up` searches.
    if may_search && is_networked && machine.role != MachineRole::Member {
        let search = async {
            sleep(SEARCH_DELAY).await;
            machine.find_worker(data).await
        };
        let found = tokio::select! {
            Ok(()) = client.alive() => None,
            found = search => found,
        };
        if let Some(worker) = found {
            machine.workers.insert(0, worker);
            client = machine.client(data)?;
        }
    }
    Ok(Some((client, machine.url())))
}

/// Waits while this machine's `dml up` starts or stops its nodes.
async fn wait_for_own_worker(data: &Path) {
    while is_shared(data) && attach::is_in_transition(data) {
        sleep(RETRY_INTERVAL).await;
    }
}
