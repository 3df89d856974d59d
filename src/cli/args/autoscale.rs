//! Arguments of `dml autoscale`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Subcommand, value_parser};
use program::{drain::parse_duration, resources::parse_label};

/// The largest pool.
const MAX_WORKERS: i64 = 10_000;

/// Add workers while work waits, and remove them when they are idle
///
/// Runs until it is stopped, and prints each change. With --json, it prints one JSON object per line.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml --cluster http://127.0.0.1:7300 autoscale local --min 0 --max 4 -- --join 127.0.0.1:7301 --slots 2
  dml autoscale swarm dml_worker --min 2 --max 20
  dml autoscale kubernetes worker --min 2 --max 20
  dml autoscale kubernetes gpu-worker --min 0 --max 4 --label gpu --only-labeled")]
pub(crate) struct AutoscaleArgs {
    #[command(subcommand)]
    pub(crate) pool: PoolCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Scale a Kubernetes Deployment
    ///
    /// In a pod, it uses the pod's service account. Elsewhere, run `kubectl proxy` and pass its URL as --server.
    #[command(after_help = "Examples:
  dml autoscale kubernetes worker --min 2 --max 20
  dml autoscale kubernetes worker --max 20 --server http://127.0.0.1:8001 --namespace dml")]
    Kubernetes {
        /// The name of the Deployment
        deployment: String,
        #[command(flatten)]
        api: KubernetesArgs,
        #[command(flatten)]
        scaling: ScalingArgs,
    },
    /// Scale a Docker Swarm service
    #[command(after_help = "Example:\n  dml autoscale swarm dml_worker --min 2 --max 20")]
    Swarm {
        /// The name of the service
        service: String,
        /// The socket of a manager's Docker engine
        #[arg(long, value_name = "unix://PATH", env = "DOCKER_HOST", hide_env_values = true, default_value = "unix:///var/run/docker.sock", value_parser = parse_socket)]
        docker_host: PathBuf,
        #[command(flatten)]
        scaling: ScalingArgs,
    },
    /// Run workers as child processes, which stop with this command
    #[command(after_help = "Example:
  dml --cluster http://127.0.0.1:7300 autoscale local --min 0 --max 4 -- --join 127.0.0.1:7301 --slots 2")]
    Local {
        /// The worker program [default: `worker` beside this program, or else in PATH]
        #[arg(long, value_name = "FILE")]
        worker_program: Option<PathBuf>,
        #[command(flatten)]
        scaling: ScalingArgs,
        /// Options for each worker; see `worker --help`
        #[arg(last = true, value_name = "WORKER-OPTIONS")]
        worker_options: Vec<OsString>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct KubernetesArgs {
    /// The Deployment's namespace [default: this pod's or, with --server, dml]
    #[arg(long, short)]
    pub(crate) namespace: Option<String>,
    /// The URL of the API server [default: this pod's]
    #[arg(long, value_name = "URL")]
    pub(crate) server: Option<String>,
    /// Authenticate to --server with the bearer token in this file
    #[arg(long, value_name = "FILE", requires = "server")]
    pub(crate) server_token_file: Option<PathBuf>,
    /// Verify --server with this CA certificate [default: the system's]
    #[arg(long, value_name = "FILE", requires = "server")]
    pub(crate) server_ca: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ScalingArgs {
    /// Keep at least this many workers; 0 needs a worker outside the pool to serve the API
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(0..=MAX_WORKERS))]
    pub(crate) min: u32,
    /// Keep at most this many workers
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=MAX_WORKERS))]
    pub(crate) max: u32,
    /// A label that the pool's workers have, so that work which requires it counts (repeatable)
    #[arg(long, value_name = "LABEL", value_delimiter = ',', value_parser = parse_label)]
    pub(crate) label: Vec<String>,
    /// Do not grow for work that requires no label
    #[arg(long, requires = "label")]
    pub(crate) only_labeled: bool,
    /// Add workers when work has waited for most of this time
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub(crate) scale_up_after: Duration,
    /// Remove workers when they have been surplus this long
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub(crate) scale_down_after: Duration,
    /// Remove a tenth of the workers, and at least one, at this interval
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(crate) scale_down_every: Duration,
}

impl PoolCommand {
    pub(crate) fn scaling(&self) -> &ScalingArgs {
        let (Self::Kubernetes { scaling, .. } | Self::Swarm { scaling, .. } | Self::Local { scaling, .. }) =
            self;
        scaling
    }
}

fn parse_socket(text: &str) -> Result<PathBuf, String> {
    let path = text.strip_prefix("unix://").map(PathBuf::from);
    path.ok_or_else(|| {
        "expected unix://PATH: run this command on a manager, or forward its socket with `ssh -L`".into()
    })
}
