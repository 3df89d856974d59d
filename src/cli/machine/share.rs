//! `dml up` in a directory that is shared, or becomes so.

use std::{path::Path, sync::Arc};

use dml_net::{db, transport::identity::ClusterKey, view::MachineRole};
use dml_store::DiskStore;

use super::{
    greeting::Greeting,
    listeners::Listeners,
    nodes::{self, NodeOptions},
};
use crate::cli::{
    args::UpArgs,
    attach,
    connect::ConnectOptions,
    console::Console,
    error::CliError,
    saved_cluster::{self, Machine},
};

pub(crate) async fn run(
    console: &Console,
    connection: &ConnectOptions,
    args: UpArgs,
) -> Result<(), CliError> {
    let data = &connection.data;
    check_options(connection, &args)?;
    let options = NodeOptions::new(
        connection.resources(&args.resources)?,
        args.server.clone(),
        args.slots,
        args.work_on_battery,
    )?;
    if let Some(machine) = Machine::load(data)?
        && (machine.role == MachineRole::Client || args.share && machine.role != MachineRole::Member)
    {
        if !args.share {
            return super::client::run(console, data, &machine, args.listen, !connection.no_discovery).await;
        }
        let message =
            format!("this machine is a {} of a cluster, and has nothing to share", machine.role.name());
        return Err(
            CliError::usage(message).hint("run `dml leave` first, or choose another directory with --data")
        );
    }
    let prepared = prepare(console, data, &args).await?;
    let greeting = if args.share { Greeting::Shared } else { Greeting::Restarted };
    nodes::run(console, connection, prepared, options, greeting).await
}

/// Makes a directory shared, if it is not yet, without starting its nodes.
pub(crate) async fn share_for_later(console: &Console, data: &Path, args: &UpArgs) -> Result<(), CliError> {
    if saved_cluster::is_shared(data) {
        return Ok(());
    }
    let nodes::Prepared { holder, store, mut machine, listeners } = prepare(console, data, args).await?;
    listeners.record_in(&mut machine);
    machine.save(data)?;
    drop(store);
    holder.close().await;
    Ok(())
}

/// Locks the directory and binds the ports. A directory that is not shared yet gets the credentials of a new cluster.
async fn prepare(console: &Console, data: &Path, args: &UpArgs) -> Result<nodes::Prepared, CliError> {
    let holder = attach::take(data, console).await?;
    let store = open_store(data)?;
    let known = Machine::load(data)?;
    let is_new = known.is_none();
    let machine = match known {
        Some(machine) => machine,
        None => Machine::new(MachineRole::Member, node_name(&store)?),
    };
    let listeners = Listeners::bind(console, &machine, args.listen, args.advertise).await?;
    if is_new {
        saved_cluster::create_directory(data)?;
        saved_cluster::write_member_credentials(
            data,
            &ClusterKey::generate_constrained(&args.server.certificate().names)?,
        )?;
    }
    Ok(nodes::Prepared { holder, store, machine, listeners })
}

pub(crate) fn check_options(connection: &ConnectOptions, args: &UpArgs) -> Result<(), CliError> {
    let conflicts = [
        ("--cluster", connection.cluster.is_some()),
        ("--identity", connection.identity.is_some()),
        ("--insecure", args.insecure),
        ("--in-memory", args.in_memory),
        ("--dbs", args.dbs != 1),
        ("--workers", args.workers != 1),
        ("--exit-with-stdin", args.exit_with_stdin),
    ];
    if let Some((option, _)) = conflicts.iter().find(|(_, is_set)| *is_set) {
        return Err(CliError::usage(format!("{option} cannot be used with a shared directory")));
    }
    if connection.data.join("db-2").is_dir() {
        let message = "this directory has several db nodes from --dbs, and a machine can share only one";
        return Err(CliError::failed(message).hint(
            "move its content to a new directory with `dml snapshot` and `dml restore`, and share that",
        ));
    }
    Ok(())
}

pub(super) fn open_store(data: &Path) -> Result<Arc<DiskStore>, CliError> {
    DiskStore::open(data).map(Arc::new).map_err(|error| CliError::failed(error.to_string()))
}

fn node_name(store: &DiskStore) -> Result<String, CliError> {
    db::node_id(store).map(|id| id.to_string()).map_err(|error| CliError::failed(error.to_string()))
}
