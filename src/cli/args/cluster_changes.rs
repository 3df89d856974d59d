//! Arguments of `dml cluster remove`, `rebalance` and `wait`.

use std::time::Duration;

use clap::Subcommand;
use program::drain::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum ChangeCommand {
    /// Remove a machine or a db node from the cluster for good
    ///
    /// A machine loses all its credentials. An active db node first moves its data to the others, and then exits. A dead
    /// one is forgotten once its data has been replicated again. A removal that would lose data, or leave too few db
    /// nodes, is refused. A removed db node can only return with an empty data directory.
    #[command(after_help = "Examples:
  dml cluster remove reception-pc
  dml cluster remove db-3f2a9c01b7de
  dml cluster remove 10.0.0.7:7301")]
    Remove {
        /// A machine's name or ID, or a db node's ID or address, as shown by `dml cluster`
        node: String,
        /// Forget a dead node even if that may lose data or leaves too few nodes; skip a member's drain if the others
        /// can do without it
        #[arg(long)]
        force: bool,
        /// Stop draining the node, so that it stays a member
        #[arg(long, conflicts_with = "force")]
        cancel: bool,
    },
    /// Move data to the db nodes that hold the least, and trim surplus replicas
    Rebalance {
        /// Abandon the moves that have been planned
        #[arg(long)]
        cancel: bool,
    },
    /// Wait until nothing is under-replicated, so that the next db node may be stopped
    Wait {
        /// Also wait until this many db nodes are active
        #[arg(long, value_name = "N", default_value_t = 1)]
        nodes: usize,
        /// Fail after this time
        #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = parse_duration)]
        timeout: Duration,
    },
}
