//! `dml leave`: takes this machine out of its cluster.

use std::time::Duration;

use dml_core::ErrorCode;
use dml_net::{
    transport::identity::machines::Report,
    view::{MachineRole, NewRemoval},
};
use serde_json::json;

use crate::cli::{
    cluster_changes,
    connect::Session,
    error::CliError,
    saved_cluster::{self, Machine, keys},
};

const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let outcome = match machine.role == MachineRole::Member {
        true => leave_as_member(session, &machine).await?,
        false => give_up_credentials(session, &machine).await?,
    };
    saved_cluster::remove_directory(data)?;
    session.console.show(&json!({ "left": machine.name, "role": machine.role }), || {
        format!("This machine has left the cluster. {outcome}")
    })
}

/// Moves a member's data to the others, which then expel it. Returns a sentence on the outcome.
async fn leave_as_member(session: &Session<'_>, machine: &Machine) -> Result<String, CliError> {
    let data = &session.connection.data;
    let removed = format!("It had been removed already, so what only it has is still in {}.", data.display());
    if keys::machines(data)?.is_removed(&machine.key(data)?.id()) {
        return Ok(removed);
    }
    match cluster_changes::remove_node(session, NewRemoval::new(&machine.name)).await {
        Ok(_) => Ok(format!("The other members have its data, so you can delete {}.", data.display())),
        // This code also means that only its administrator has been revoked, so the directory stays as it is.
        Err(error) if error.has_code(ErrorCode::Revoked) => Err(error.hint(format!(
            "run `dml cluster remove {}` on another member, unless that has been done",
            machine.name
        ))),
        Err(error) => Err(error),
    }
}

/// Asks the cluster to expel a worker or a client, which may also leave one that it cannot reach.
async fn give_up_credentials(session: &Session<'_>, machine: &Machine) -> Result<String, CliError> {
    let data = &session.connection.data;
    let report = Report { is_leaving: true, ..machine.report(data, Vec::new())? };
    let Err(error) = machine.send(data, &report, LEAVE_TIMEOUT).await else {
        return Ok("Its credentials no longer work.".into());
    };
    let why = error.message();
    session.console.eprint(&format!("warning: a copy of this machine's credentials may still work: {why}"));
    Ok(format!("To revoke its credentials, run `dml cluster remove {}` on a member.", machine.name))
}
