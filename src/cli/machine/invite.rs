//! `dml invite`: creates the command that adds a machine.

use std::net::SocketAddr;

use dml_net::{
    Client,
    transport::{handshake::ClusterId, identity::invitation::Invitation},
    view::{MachineRole, Role, TokenRequest},
};
use serde_json::json;

use crate::cli::{
    args::InviteArgs,
    connect::{Session, quote},
    error::CliError,
    saved_cluster::Machine,
};

/// The number of db nodes that an invitation names.
const MAX_ADDRESSES: usize = 3;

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
    let mut request = TokenRequest::new(format!("{}-invitation", role.name()), role.scope());
    request.expires_in = Some(lifetime.into());
    request.invitation = Some(role);
    let token = client.issue_token(&request).await?;
    let secret =
        token.secret.clone().ok_or_else(|| CliError::failed("the cluster did not return a secret"))?;
    let mut nodes = client.nodes().await?;
    // The others may be `db` programs, which admit no members.
    nodes.sort_by_key(|node| inviter.is_none_or(|machine| machine.name != node.id));
    let dbs = nodes.iter().filter(|node| node.role == Role::Db && node.active);
    let dbs = dbs.filter_map(|node| node.address.as_deref()?.parse::<SocketAddr>().ok());
    let dbs = Vec::from_iter(dbs.take(MAX_ADDRESSES));
    if dbs.is_empty() {
        return Err(CliError::failed("no db node of this cluster has a network address")
            .hint("start it with `dml up --share`"));
    }
    Ok(Invitation { role, dbs, cluster, secret, expires_ms: token.expires_ms.unwrap_or(u64::MAX) })
}

pub(super) fn command(invitation: &Invitation) -> String {
    format!("dml join {}", quote(&invitation.reveal()))
}
