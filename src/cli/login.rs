//! `dml login`, `dml logout` and `dml whoami`.

use std::io::{self, IsTerminal, Read};

use dml_net::{
    view::{MachineRole, NewSession, UserView},
    worker::Resources,
};
use serde_json::json;

use crate::cli::{
    connect::Session,
    console::{Console, until},
    error::CliError,
    saved_cluster::{self, Machine},
    saved_sessions,
};

pub(crate) async fn login(session: &Session<'_>, owner: Option<String>) -> Result<(), CliError> {
    let key = session_key(session)?;
    let console = session.console;
    let started = session.client.start_login().await?;
    console.eprint(&format!(
        "Open this page in a browser, and sign in:\n\n{}\n\nThen paste its code here, and press Enter:",
        started.url
    ));
    let mut new = NewSession::new(started.verifier, read_code().await?);
    new.owner = owner;
    let finished = session.client.finish_login(&new).await?;
    saved_sessions::set(&key, Some(&finished.token))?;
    let connection = session.connection;
    if connection.cluster.is_some() && (connection.token.is_some() || connection.identity.is_some()) {
        console
            .eprint("warning: a token or a certificate takes precedence; unset DML_TOKEN and DML_IDENTITY");
    }
    console.show(&json!({ "user": finished.user, "expires_ms": finished.expires_ms }), || {
        format!(
            "signed in as {}\nthe session expires {}",
            describe(&finished.user),
            until(finished.expires_ms)
        )
    })
}

pub(crate) fn logout(session: &Session<'_>) -> Result<(), CliError> {
    let key = session_key(session)?;
    let addresses = session.connection.addresses().unwrap_or_default();
    if !saved_sessions::set(&key, None)? {
        return Err(CliError::not_found(format!("this machine has no session for {addresses}")));
    }
    session.console.show(&json!({ "signed_out": addresses }), || format!("signed out of {addresses}"))
}

pub(crate) async fn whoami(session: &Session<'_>) -> Result<(), CliError> {
    let user = session.client.whoami().await?;
    session.console.show(&user, || describe(&user))
}

/// Prints the warning about a server's identity provider, because `dml` does not show its log by default.
pub(crate) fn warn_of_settings(console: &Console, resources: &Resources) {
    if let Some(warning) = resources.identity_provider.as_ref().and_then(|provider| provider.warning()) {
        console.eprint(&format!("warning: {warning}"));
    }
}

/// Returns the key under which the session is saved.
fn session_key(session: &Session<'_>) -> Result<String, CliError> {
    let data = &session.connection.data;
    if session.connection.cluster.is_none()
        && let Some(machine) = Machine::load(data)?
    {
        if machine.role != MachineRole::Member {
            return saved_cluster::session_key(data);
        }
        let ca = saved_cluster::directory(data).join(saved_cluster::CA);
        let hint = format!(
            "to act as yourself, add --cluster {} --ca {} to each command",
            machine.url(),
            ca.display()
        );
        return Err(CliError::usage("commands on a member act as its administrator").hint(hint));
    }
    let is_tls =
        |addresses: &&str| addresses.split(',').all(|address| address.trim().starts_with("https://"));
    let addresses = session.connection.cluster.as_deref().filter(is_tls);
    addresses.map(String::from).ok_or_else(|| {
        CliError::usage("sessions need a remote cluster with TLS: pass --cluster https://HOST:PORT")
    })
}

async fn read_code() -> Result<String, CliError> {
    match tokio::task::spawn_blocking(read_long_line).await {
        Ok(Ok(code)) if !code.trim().is_empty() => Ok(code),
        Ok(_) | Err(_) => {
            Err(CliError::input("no code was entered").hint("in a script, set DML_TOKEN instead"))
        }
    }
}

/// Reads a line in raw mode, because a terminal's own line buffer may hold only 1,024 bytes. Ctrl-C discards it.
fn read_long_line() -> io::Result<String> {
    let input = io::stdin().lock();
    let is_raw = input.is_terminal() && crossterm::terminal::enable_raw_mode().is_ok();
    let mut line = String::new();
    for byte in input.bytes().map_while(Result::ok) {
        match byte {
            b'\r' | b'\n' | b'\x04' => break,
            b'\x03' => {
                line.clear();
                break;
            }
            b'\x08' | b'\x7f' => drop(line.pop()),
            _ => line.push(byte.into()),
        }
    }
    if is_raw {
        crossterm::terminal::disable_raw_mode()?;
    }
    Ok(line)
}

fn describe(user: &UserView) -> String {
    let mut text = format!("{} (owner {}, scope {})", user.name, user.owner, user.scope.name());
    if !user.other_owners.is_empty() {
        text += &format!("\nother owners, for `dml login --owner`: {}", user.other_owners.join(", "));
    }
    text
}
