//! `dml leave`: takes this machine out of its cluster.

use std::fs;

use dml_net::view::{MachineRole, NewRemoval};
use serde_json::json;

use crate::cli::{
    cluster_changes,
    connect::Session,
    error::CliError,
    saved_cluster::{self, Machine},
};

pub(crate) async fn run(session: &Session<'_>) -> Result<(), CliError> {
    let data = &session.connection.data;
    if session.connection.cluster.is_some() {
        return Err(CliError::usage("`leave` concerns this machine, and cannot be used with --cluster"));
    }
    let not_shared = || CliError::usage(format!("{} is not part of a cluster of machines", data.display()));
    let machine = Machine::load(data)?.ok_or_else(not_shared)?;
    if machine.role == MachineRole::Member && super::last_member::leave(session, &machine).await? {
        return Ok(());
    }
    if machine.role == MachineRole::Member {
        cluster_changes::remove_node(session, NewRemoval::new(&machine.name)).await?;
    }
    // A running worker stops when this file is gone.
    let directory = saved_cluster::directory(data);
    let removed = fs::remove_file(saved_cluster::file(data)).and_then(|()| fs::remove_dir_all(&directory));
    removed.map_err(|error| CliError::file(&directory, &error))?;
    session.console.show(&json!({ "left": machine.name, "role": machine.role }), || {
        let rest = match machine.role == MachineRole::Member {
            true => format!("The other members have its data, so you can delete {}.", data.display()),
            false => format!("To revoke its token, run `dml token rm {}` on a member.", machine.name),
        };
        format!("This machine has left the cluster. {rest}")
    })
}
