//! Adapts hints to the cluster that the command uses.

use std::path::{Path, PathBuf};

use dml_net::view::MachineRole;

use crate::cli::{
    attach,
    connect::{ConnectOptions, quote},
    error::CliError,
    saved_cluster::{self, Machine},
};

/// The suggested commands that do not act on the cluster.
const WITHOUT_CLUSTER: [&str; 4] = ["up", "cluster init", "cluster certify", "snapshot"];

/// Says where a missing resource was looked for, and makes the suggested commands use the same cluster.
pub(crate) fn adapt(error: CliError, connection: &ConnectOptions) -> CliError {
    let error = match connection.cluster.is_none() && !connection.is_local() && error.is_unanswered() {
        true => error.hint(unanswered(connection)),
        false => error,
    };
    error.in_context(|hint| with_global_options(hint, connection), || searched_place(connection))
}

/// Returns the remedy for a shared directory whose workers do not respond.
fn unanswered(connection: &ConnectOptions) -> String {
    let data = &connection.data;
    if matches!(Machine::load(data), Ok(Some(machine)) if machine.role == MachineRole::Client) {
        return "check that `dml up` runs on a member; if the members have moved, run `dml join` here with a new invitation".into();
    }
    if attach::is_held(data) {
        return "`dml up` is running here: see its warnings, resume it if it is suspended, and check this machine's clock".into();
    }
    let option = match data == Path::new("./.dml") {
        true => String::new(),
        false => format!(" --data {}", quote(&data.to_string_lossy())),
    };
    format!("run `dml up{option}` here, or on another machine of the cluster")
}

/// Adds options such as `--cluster` or `--data` to each `` `dml …` `` in a hint, so that it runs as printed.
fn with_global_options(hint: &str, connection: &ConnectOptions) -> String {
    let prefix = connection.command_prefix();
    if !prefix.contains(" --") {
        return hint.into();
    }
    let mut parts = hint.split("`dml ");
    let mut text = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let is_complete =
            part.starts_with("--") || WITHOUT_CLUSTER.iter().any(|command| part.starts_with(command));
        text += &format!("`{} {part}", if is_complete { "dml" } else { &prefix });
    }
    text
}

/// Says where resources are looked for, and names a data directory further up that the user may have meant.
fn searched_place(connection: &ConnectOptions) -> String {
    if let Some(addresses) = &connection.cluster {
        return format!("looked in the cluster at {addresses}");
    }
    let data = std::path::absolute(&connection.data).unwrap_or_else(|_| connection.data.clone());
    if saved_cluster::is_shared(&data) {
        return format!("looked in the cluster that {} belongs to", data.display());
    }
    let absence = if data.exists() { "" } else { ", which does not exist" };
    let mut text = format!("looked in {}{absence}", data.display());
    if connection.data == Path::new("./.dml") {
        let mut above = data.ancestors().skip(2).map(|directory| directory.join(".dml"));
        let remedy = |other: PathBuf| {
            format!("\n  to use the data further up, add --data {}", quote(&other.to_string_lossy()))
        };
        text.extend(above.find(|other| other.is_dir()).map(remedy));
    }
    text
}
