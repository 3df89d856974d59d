//! The arguments of `dml usage` and `dml quota`.

use program::resources::parse_size;

#[derive(Debug, clap::Args)]
pub(crate) struct UsageArgs {
    /// Show only this owner [default: all for an administrator, else your own]
    #[arg(long)]
    pub(crate) owner: Option<String>,
    /// List the N largest items and workflows
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the owners with their usage and limits
    Ls,
    /// Set an owner's limits; one that is not given stays as it is
    Set {
        /// The owner
        owner: String,
        /// Limit its data on the db nodes and in the bucket, such as 50GiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size, required_unless_present = "ledger")]
        storage: Option<u64>,
        /// Limit its metadata in the ledger, in place of the default share, such as 8MiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        ledger: Option<u64>,
    },
    /// Remove an owner's limits
    Rm {
        /// The owner
        owner: String,
    },
}
