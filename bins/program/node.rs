//! Command-line options shared by db nodes and workers.

use std::path::PathBuf;

use clap::Args;
use tracing_subscriber::filter::LevelFilter;

use dml_net::transport::server::Origin;

use crate::{advertise::Advertise, log::Format};

/// Options that every node accepts.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Advertise this address to other nodes, or this machine's address in this subnet
    #[arg(long, value_name = "ADDR-or-NETWORK", env = "DML_ADVERTISE", hide_env_values = true)]
    pub advertise: Option<Advertise>,
    /// Enable TLS with the cluster key from `dml cluster init`, or with this node's certificate and key
    #[arg(long, value_name = "FILE", env = "DML_IDENTITY", hide_env_values = true)]
    pub identity: Option<PathBuf>,
    /// Allow listening on a non-loopback address without --identity
    #[arg(long, env = "DML_INSECURE", hide_env_values = true)]
    pub insecure: bool,
    /// The cluster's name, used without --identity; nodes ignore peers with a different name
    #[arg(
        long,
        value_name = "NAME",
        env = "DML_CLUSTER_NAME",
        hide_env_values = true,
        default_value = "dml"
    )]
    pub cluster_name: String,
    /// Origins allowed to make cross-origin requests.
    #[command(flatten)]
    pub origins: CorsArgs,
    /// The log level: off, error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", env = "DML_LOG", hide_env_values = true, default_value = "info")]
    pub log: LevelFilter,
    /// The log format
    #[arg(
        long,
        value_name = "FORMAT",
        env = "DML_LOG_FORMAT",
        hide_env_values = true,
        value_enum,
        default_value = "text"
    )]
    pub log_format: Format,
    /// Check that the node at --listen is alive, report the result in the exit code, and exit
    #[arg(long)]
    pub check: bool,
    /// Read option defaults from a TOML file
    #[arg(long, value_name = "FILE", env = "DML_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
}

/// Cross-origin resource sharing (CORS) options.
#[derive(Debug, Args)]
pub struct CorsArgs {
    /// Allow CORS requests from `http(s)://HOST[:PORT]` (repeatable)
    #[arg(
        long,
        value_name = "ORIGIN",
        env = "DML_ALLOW_ORIGIN",
        hide_env_values = true,
        value_delimiter = ','
    )]
    pub allow_origin: Vec<Origin>,
}
