//! `dml invite`: creates the command that adds a machine.

use dml_net::{
    Client,
    transport::{handshake::ClusterId, identity::invitation::Invitation},
    view::MachineRole,
};
use serde_json::json;

use crate::cli::{
    args::InviteArgs,
    connect::{Session, quote},
    error::CliError,
    saved_cluster::Machine,
};

pub(super) const MEMBER_WARNING: &str = "A full member is trusted like this machine, and can invite others.";

pub(crate) async fn run(session: &Session<'_>, args: InviteArgs) -> Result<(), CliError> {
    let connection = session.connection;
    if connection.is_local() {
        let hint = format!("run `{} up --share` first", connection.command_prefix());
        return Err(CliError::usage("this directory is not shared with other machines").hint(hint));
    }
    let machine = if connection.cluster.is_none() { Machine::load(&connection.data)? } else { None };
    if let Some(machine) = machine.as_ref().filter(|machine| machine.role != MachineRole::Member) {
        let message = format!("this machine is a {}, which cannot invite others", machine.role.name());
        return Err(CliError::failed(message).hint("run `dml invite` on a full member"));
    }
    let role = args.role();
    let invitation =
        create(&session.client, connection.cluster_id()?, machine.as_ref(), role, &args.expires).await?;
    let document = json!({
        "invitation": invitation.reveal(),
        "command": command(&invitation),
        "role": role,
        "expires_ms": invitation.expires_ms,
    });
    session.console.show(&document, || {
        let warning = if role == MachineRole::Member { MEMBER_WARNING } else { "" };
        let note = format!("Run this on the new machine within {}. It works once.\n{warning}", args.expires);
        session.console.eprint(note.trim_end());
        command(&invitation)
    })
}

pub(super) async fn create(
    client: &Client,
    cluster: ClusterId,
    inviter: Option<&Machine>,
    role: MachineRole,
    lifetime: &str,
) -> Result<Invitation, CliError> {
    Ok(client.invite(cluster, inviter.map(|machine| machine.name.as_str()), role, lifetime).await?)
}

pub(super) fn command(invitation: &Invitation) -> String {
    format!("dml join {}", quote(&invitation.reveal()))
}
