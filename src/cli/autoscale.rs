//! `dml autoscale`: keeps a pool of workers at the size that the backlog needs.

use std::{
    env,
    ffi::OsString,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use dml_net::{
    ClientError,
    autoscale::{
        Autoscaler, KubernetesApi, KubernetesDeployment, LocalWorkers, PoolError, Reconciliation,
        ScalingOptions, WorkerPool,
    },
    view::BacklogQuery,
};
use program::signal;
use serde_json::json;

use crate::cli::{
    args::StepUse,
    args::{KubernetesArgs, PoolCommand, ScalingArgs},
    connect::ConnectOptions,
    console::{Console, count, counted},
    error::CliError,
};

/// The time between two readings of the backlog.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(
    console: &Console,
    connection: &ConnectOptions,
    command: PoolCommand,
) -> Result<(), CliError> {
    if connection.is_local() {
        return Err(CliError::usage("autoscale needs a running cluster")
            .hint("pass a worker's address with --cluster http://HOST:PORT"));
    }
    let (query, options) = settings(command.scaling())?;
    let client = connection.connect(console, false, StepUse::None).await?.client;
    let mut autoscaler = Autoscaler::new(client, query, options.clone());
    let mut pool = open(&command)?;
    // A pool that cannot be read at the start is more likely misconfigured than briefly down.
    let size = pool.size().await?;
    console.eprint(&format!(
        "the pool has {}; keeping it between {} and {}",
        counted(size.into(), "worker"),
        options.min,
        options.max
    ));
    let outcome = tokio::select! {
        () = signal::shutdown() => Ok(()),
        outcome = follow(console, &mut autoscaler, &mut *pool) => outcome,
    };
    if matches!(command, PoolCommand::Local { .. }) {
        console.eprint("waiting for the workers to finish their work (Ctrl-C interrupts it)");
    }
    pool.close().await;
    outcome
}

fn settings(args: &ScalingArgs) -> Result<(BacklogQuery, ScalingOptions), CliError> {
    if args.min > args.max {
        return Err(CliError::usage(format!("--min {} is above --max {}", args.min, args.max)));
    }
    let query =
        BacklogQuery { labels: args.label.iter().cloned().collect(), only_labeled: args.only_labeled };
    let mut options = ScalingOptions::new(args.min, args.max);
    options.scale_up_after = args.scale_up_after;
    options.scale_down_after = args.scale_down_after;
    options.scale_down_every = args.scale_down_every;
    Ok((query, options))
}

fn open(command: &PoolCommand) -> Result<Box<dyn WorkerPool>, CliError> {
    Ok(match command {
        PoolCommand::Kubernetes { deployment, api, .. } => {
            Box::new(KubernetesDeployment::new(kubernetes_api(api)?, deployment)?)
        }
        #[cfg(unix)]
        PoolCommand::Swarm { service, docker_host, .. } => {
            Box::new(dml_net::autoscale::SwarmService::new(docker_host, service))
        }
        #[cfg(not(unix))]
        PoolCommand::Swarm { .. } => {
            return Err(CliError::usage("scaling a Swarm service needs a Unix system"));
        }
        PoolCommand::Local { worker_program, worker_options, scaling } => Box::new(LocalWorkers::new(
            worker_command(worker_program.clone(), worker_options, &scaling.label),
        )),
    })
}

fn kubernetes_api(args: &KubernetesArgs) -> Result<KubernetesApi, CliError> {
    let mut api = match &args.server {
        Some(server) => {
            let mut api = KubernetesApi::new(server, "dml");
            api.token_file.clone_from(&args.server_token_file);
            api.ca_file.clone_from(&args.server_ca);
            api
        }
        None => KubernetesApi::in_cluster().ok_or_else(|| {
            CliError::usage("this process is not in a pod with a service account")
                .hint("run `kubectl proxy`, and pass --server http://127.0.0.1:8001")
        })?,
    };
    if let Some(namespace) = &args.namespace {
        api.namespace.clone_from(namespace);
    }
    Ok(api)
}

fn worker_command(program: Option<PathBuf>, options: &[OsString], labels: &[String]) -> Command {
    let name = format!("worker{}", env::consts::EXE_SUFFIX);
    let sibling = || Some(env::current_exe().ok()?.with_file_name(&name)).filter(|path| path.exists());
    let mut command = Command::new(program.or_else(sibling).unwrap_or_else(|| PathBuf::from(&name)));
    // These are the credentials and the settings of this client, not of a node.
    for variable in ["DML_IDENTITY", "DML_TOKEN", "DML_CONFIG"] {
        command.env_remove(variable);
    }
    // Variables serve as defaults, which the user's options override.
    command.env("DML_LISTEN", "127.0.0.1:0");
    command.env("DML_DRAIN_TIMEOUT", env::var_os("DML_DRAIN_TIMEOUT").unwrap_or_else(|| "5m".into()));
    command.args(labels.iter().map(|label| format!("--label={label}"))).args(options);
    // The pipe closes however this process ends.
    command.env("DML_STOP_WITH_STDIN", "true");
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    command
}

/// Reconciles until an error that a retry cannot fix. Any other error is printed once for as long as it lasts.
async fn follow(
    console: &Console,
    autoscaler: &mut Autoscaler,
    pool: &mut dyn WorkerPool,
) -> Result<(), CliError> {
    let mut last_warning = None;
    loop {
        let warning = match autoscaler.reconcile(pool).await {
            Ok(outcome) => {
                report(console, &outcome)?;
                match outcome.backlog {
                    Ok(backlog) if backlog.is_complete => None,
                    Ok(_) => Some("a db node did not report its backlog, so no worker is removed".into()),
                    Err(error) if is_permanent(&error) => return Err(error.into()),
                    Err(error) => Some(format!("cannot read the backlog, so no worker is removed: {error}")),
                }
            }
            Err(PoolError::Unavailable(message)) => Some(message),
            Err(error) => return Err(error.into()),
        };
        if let Some(warning) = warning.as_ref().filter(|_| warning != last_warning) {
            console.eprint(&format!("warning: {warning}"));
        }
        last_warning = warning;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns `true` if the request or its credentials are wrong.
fn is_permanent(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem(problem) if [400, 401, 403].contains(&problem.status))
}

/// Prints a change of the pool's size.
fn report(console: &Console, outcome: &Reconciliation) -> Result<(), CliError> {
    let Reconciliation { from, to, .. } = *outcome;
    let backlog = outcome.backlog.as_ref().ok();
    if from == to {
        return Ok(());
    }
    if console.json {
        return console.text(&json!({ "from": from, "to": to, "backlog": backlog }).to_string());
    }
    let reason = backlog.map(|backlog| {
        let waiting = count(backlog.waiting);
        let running = count(backlog.running);
        let online = if backlog.online_workers > 0.0 { " and online requests" } else { "" };
        format!(
            " ({waiting} waiting, {running} running{online}, enough for {})",
            counted(backlog.workers_needed, "worker")
        )
    });
    console.text(&format!(
        "scaled from {from} to {}{}",
        counted(to.into(), "worker"),
        reason.unwrap_or_default()
    ))
}

impl From<PoolError> for CliError {
    fn from(error: PoolError) -> Self {
        let message = error.to_string();
        if matches!(error, PoolError::Unavailable(_)) {
            Self::unreachable(message)
        } else {
            Self::usage(message)
        }
    }
}
