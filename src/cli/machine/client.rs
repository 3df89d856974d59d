//! `dml up` on a client, which has no nodes and serves only the console.

use std::{net::SocketAddr, path::Path, time::Duration};

use serde_json::json;

use super::{greeting::describe_link, local_console};
use crate::cli::{
    console::Console,
    error::CliError,
    saved_cluster::{self, Machine},
    shared_connection,
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Serves until the process is signaled to stop, or the machine has left its cluster.
pub(super) async fn run(
    console: &Console,
    data: &Path,
    machine: &Machine,
    listen: Option<SocketAddr>,
    may_search: bool,
) -> Result<(), CliError> {
    if listen.is_some_and(|address| !address.ip().is_loopback()) {
        let error = CliError::usage("a client serves the console only to its own machine");
        return Err(error.hint("omit --listen, or choose the port with --listen 127.0.0.1:PORT"));
    }
    let signaled = program::signal::shutdown();
    saved_cluster::ignore_in_git(data);
    let link = local_console::start(data, listen.map_or(0, |address| address.port())).await?;
    let url = machine.url();
    console.show(
        &json!({ "url": url, "data": data, "role": machine.role, "local_console": link }),
        || {
            format!(
                "serving the console of {url} as a client; press Ctrl-C to stop\n\n{}",
                describe_link(console, &link)
            )
        },
    )?;
    tokio::select! {
        () = signaled => Ok(()),
        () = follow_addresses(data, may_search) => Ok(()),
    }
}

async fn follow_addresses(data: &Path, may_search: bool) {
    while saved_cluster::is_shared(data) {
        // The credentials are missing for a moment while another command replaces or removes them.
        if let Ok(Some((client, _))) = shared_connection::client(data, may_search).await {
            saved_cluster::refresh_addresses(data, &client).await;
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
