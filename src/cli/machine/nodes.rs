//! Runs a machine's worker and, on a member, its db node, as the programs `worker` and `db` would.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use axum::Router;
use dml_compute::Engine;
use dml_net::{
    Db, Worker,
    db::{self, DbError, LedgerOptions},
    discovery::{Discover, Discovery, SeedAddress, StaticAddresses},
    link::Link,
    telemetry::logs::Level,
    transport::{
        identity::{Identity, Principal},
        server::Server,
    },
    view::{MachineRole, Role},
    worker::{self, Resources},
};
use dml_store::DiskStore;
use program::{
    identity::{self, renewal},
    node::ServerArgs,
};
use tokio::sync::oneshot;

use super::{
    greeting::Greeting,
    listeners::{Listener, Listeners},
    sign_in,
};
use crate::cli::{
    attach::{self, Holder},
    connect::ConnectOptions,
    console::Console,
    error::CliError,
    saved_cluster::{self, CLUSTER_KEY, Machine, WORKER},
};

/// The time that running work units get at a shutdown, before they are released to other workers.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// The options that `dml up` and `dml join` have in common.
pub(super) struct NodeOptions {
    resources: Resources,
    server: ServerArgs,
    slots: Option<u16>,
}

impl NodeOptions {
    pub(super) fn new(
        mut resources: Resources,
        server: ServerArgs,
        slots: Option<u16>,
    ) -> Result<Self, CliError> {
        resources.identity_provider = server.identity_provider(true).map_err(CliError::usage)?;
        Ok(Self { resources, server, slots })
    }
}

/// A locked directory with its credentials, and the ports for its nodes.
pub(super) struct Prepared {
    pub(super) holder: Holder,
    pub(super) store: Arc<DiskStore>,
    pub(super) machine: Machine,
    pub(super) listeners: Listeners,
}

/// Serves until the process is signaled to stop, or the machine has left its cluster.
pub(super) async fn run(
    console: &Console,
    connection: &ConnectOptions,
    prepared: Prepared,
    options: NodeOptions,
    greeting: Greeting,
) -> Result<(), CliError> {
    let Prepared { mut holder, store, mut machine, listeners } = prepared;
    let data = &connection.data;
    let signaled = program::signal::shutdown();
    crate::cli::login::warn_of_settings(console, &options.resources);
    if machine.role == MachineRole::Member && options.resources.workflows.programs.names().next().is_some() {
        console.eprint(
            "warning: the programs of --allow-exec can read the cluster key on this machine, and every invited \
             worker and client can run them; prefer a machine from `dml invite --worker`",
        );
    }
    listeners.record_in(&mut machine);
    machine.save(data)?;
    attach::write_logs(connection.logs.clone(), data);

    let db =
        listeners.db.as_ref().map(|db| start_db(connection, &machine, &options, store.clone(), db.address));
    let db = db.transpose()?;
    let address = listeners.worker.address;
    let (identity, link) = connect_worker(data, &machine, &options.server, db.as_ref(), address)?;
    let worker = start_worker(connection, &options, &identity, &link, address);
    if let Some((db, _)) = &db {
        worker.expose_metrics_of(db);
        // Commands that were attached before the directory was shared finish through this endpoint.
        holder.publish(worker.router(), &connection.steps);
    } else {
        // This only tells a second `dml up` that the first is running.
        holder.publish(Router::new(), &connection.steps);
    }
    let proxy = options.server.proxy();
    let url = format!("https://{address}{}", proxy.path_prefix);
    connection.logs.keep(Level::Info, "dml", format!("serving {url}"));

    let client = machine.client(data)?;
    let mut outcome = Ok(());
    let end = async {
        let greet = async {
            greeting.print(console, data, &machine, &client, &url).await?;
            saved_cluster::follow_addresses(data, &client, &link, address).await;
            Ok(())
        };
        outcome = tokio::select! {
            () = signaled => Ok(()),
            left = greet => left,
            failure = db_failure(console, db.as_ref()) => failure,
        };
        holder.unpublish().await;
        worker.stop(SHUTDOWN_GRACE).await;
    };
    let server =
        Server { origins: options.server.allow_origin, tls: Some(identity.accept()?), ..Default::default() };
    let server = server.behind(proxy).on_refusal(worker.refusal_observer());
    let router = sign_in::accept_links(worker.router(), identity.cluster());
    // The db node outlasts the worker, which stores its last results and logs there.
    let (stopped, worker_has_stopped) = oneshot::channel::<()>();
    let serve_worker = async {
        server.serve(listeners.worker.socket, router, end).await;
        worker.flush().await;
        drop(stopped);
    };
    let ((), served) =
        tokio::join!(serve_worker, serve_db(db.as_ref().zip(listeners.db), worker_has_stopped));
    holder.close().await;
    outcome.and(served)
}

fn start_db(
    connection: &ConnectOptions,
    machine: &Machine,
    options: &NodeOptions,
    store: Arc<DiskStore>,
    address: SocketAddr,
) -> Result<(Db, Identity), CliError> {
    let failed = |error: DbError| CliError::failed(error.to_string());
    let file = saved_cluster::directory(&connection.data).join(CLUSTER_KEY);
    let credentials = identity::read(&file)?;
    let principal = Principal::Db(db::node_id(&*store).map_err(failed)?);
    let identity = identity::for_node(&credentials, principal, address, options.server.certificate())?;
    let key = credentials.into_key().map(Arc::new);
    renewal::spawn(identity.clone(), file, key.clone(), Vec::new(), None);

    let has_others = !machine.dbs.is_empty();
    let seeds = has_others.then(|| Box::new(StaticAddresses(machine.dbs.clone())) as Box<dyn Discover>);
    let network = db::Network::new(identity::dials(Some(&identity), "")?, address, Vec::from_iter(seeds));
    let mut ledger = LedgerOptions::default();
    // A node that has not met its cluster yet must not create a ledger. Later, it needs a majority of those that it knows.
    let is_newcomer = has_others && db::is_unused(&*store).map_err(failed)?;
    ledger.expect = Some(if is_newcomer { 2 } else { 1 });
    let settings =
        db::Options { network: Some(network), identity: Some(identity.clone()), key, ..Default::default() };
    let db = Db::builder(store)
        .options(settings)
        .ledger(ledger)
        .storage(options.resources.storage.clone())
        .identity_provider(options.resources.identity_provider.clone())
        .logs(connection.logs.clone())
        .start()
        .map_err(failed)?;
    db.set_full_member();
    Ok((db, identity))
}

/// Returns the worker's identity, and its link to the db nodes.
fn connect_worker(
    data: &Path,
    machine: &Machine,
    server: &ServerArgs,
    db: Option<&(Db, Identity)>,
    address: SocketAddr,
) -> Result<(Identity, Link), CliError> {
    let file = saved_cluster::directory(data).join(if machine.role == MachineRole::Member {
        CLUSTER_KEY
    } else {
        WORKER
    });
    let credentials = identity::read(&file)?;
    let identity = identity::for_node(&credentials, Principal::worker(), address, server.certificate())?;
    let dbs = Vec::from_iter(db.map(|(db, _)| db.address()).into_iter().chain(machine.dbs.iter().copied()));
    let seeds = dbs.iter().copied().map(SeedAddress::Address).collect();
    let link = Link::discover(Discovery::new(vec![Box::new(StaticAddresses(dbs))]), identity.dial(Role::Db)?);
    renewal::spawn(identity.clone(), file, credentials.into_key().map(Arc::new), seeds, Some(link.clone()));
    Ok((identity, link))
}

fn start_worker(
    connection: &ConnectOptions,
    options: &NodeOptions,
    identity: &Identity,
    link: &Link,
    address: SocketAddr,
) -> Worker {
    let mut settings = worker::Options {
        name: identity.principal().name(),
        address: Some(address),
        guarded: true,
        logs: Some(connection.logs.clone()),
        ..Default::default()
    };
    settings.slots = options.slots.map_or(settings.slots, usize::from);
    let mut resources = options.resources.clone();
    resources.identity = Some(identity.clone());
    let engine = Engine::new(connection.additions.registry.clone());
    let worker = Worker::builder(link.clone(), engine).options(settings).resources(resources).build();
    let running = worker.clone();
    tokio::spawn(async move { running.run().await });
    worker
}

/// Completes when the db node stops by itself. Its removal from the cluster is no failure.
async fn db_failure(console: &Console, db: Option<&(Db, Identity)>) -> Result<(), CliError> {
    let Some((db, _)) = db else { return std::future::pending().await };
    let error = db.failed().await;
    if !matches!(*error, DbError::Removed) {
        return Err(CliError::failed(error.to_string()));
    }
    console.eprint(
        "stopping, because this machine is no longer a member; it can join again with an empty directory",
    );
    Ok(())
}

async fn serve_db(
    db: Option<(&(Db, Identity), Listener)>,
    end: oneshot::Receiver<()>,
) -> Result<(), CliError> {
    let Some(((db, identity), listener)) = db else { return Ok(()) };
    let server = Server { tls: Some(identity.accept()?), ..Default::default() };
    let end = async {
        let _ = end.await;
        db.leave().await;
    };
    server
        .behind(Default::default())
        .on_refusal(db.refusal_observer())
        .serve(listener.socket, db.router(), end)
        .await;
    Ok(())
}
