//! Arguments of `dml invite` and `dml join`.

use std::net::SocketAddr;

use dml_net::view::MachineRole;
use program::{advertise::Advertise, node::ServerArgs, resources::ResourceArgs};

pub(crate) const INVITATION_LIFETIME: &str = "1h";

/// Declares the global option `--no-discovery` again, so that a command's help lists it.
pub(super) fn no_discovery() -> clap::Arg {
    clap::Arg::new("no_discovery")
        .long("no-discovery")
        .env("DML_NO_DISCOVERY")
        .hide_env_values(true)
        .action(clap::ArgAction::SetTrue)
        .help("When shared: do not use multicast DNS or host names to find machines that have moved")
}

/// Print the command that adds another machine
///
/// The invitation works once. By default it is for a full member, which stores data, computes, and is trusted like
/// the first machine: it has the cluster key, and can invite others.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  dml invite\n  dml invite --worker --expires 1d")]
pub(crate) struct InviteArgs {
    /// Invite a machine that computes, but stores no data
    #[arg(long, conflicts_with = "client")]
    worker: bool,
    /// Invite a machine that only runs commands
    #[arg(long)]
    client: bool,
    /// Let the invitation expire after this time, such as 30m or 7d
    #[arg(long, value_name = "DURATION", default_value = INVITATION_LIFETIME)]
    pub(crate) expires: String,
}

impl InviteArgs {
    pub(crate) fn role(&self) -> MachineRole {
        match (self.worker, self.client) {
            (true, _) => MachineRole::Worker,
            (_, true) => MachineRole::Client,
            _ => MachineRole::Member,
        }
    }
}

/// Add this machine to a cluster, with an invitation
///
/// A member or a worker then runs until it is stopped, and `dml up` starts it again. Later commands that use the same
/// data directory need no address or credentials.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  dml join dmlinvite1_member_…\n  dml join - < invitation.txt")]
#[command(arg = no_discovery())]
pub(crate) struct JoinArgs {
    /// The invitation from `dml invite`, or - to read it from stdin
    pub(crate) invitation: String,
    /// Listen on this address; a member also uses the next port [default: 0.0.0.0:7300]
    #[arg(long, value_name = "ADDR", env = "DML_LISTEN", hide_env_values = true)]
    pub(crate) listen: Option<SocketAddr>,
    /// Tell the other machines this address, or this machine's address in this subnet
    #[arg(long, value_name = "ADDR", env = "DML_ADVERTISE", hide_env_values = true)]
    pub(crate) advertise: Option<Advertise>,
    /// Concurrent work units [default: CPU cores]
    #[arg(long, value_name = "N", env = "DML_SLOTS", hide_env_values = true, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) slots: Option<u16>,
    /// Take new work even while this machine is on battery
    #[arg(long, env = "DML_WORK_ON_BATTERY", hide_env_values = true)]
    pub(crate) work_on_battery: bool,
    #[command(flatten)]
    pub(crate) resources: ResourceArgs,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}
