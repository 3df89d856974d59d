//! Arguments of `dml prune`.

use clap::Args;
use dml_net::protocol::retention::parse_age;

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// Remove what was last created or used at least this long ago, such as 12h or 90d
    #[arg(long, value_name = "AGE", value_parser = check_age)]
    pub(crate) older_than: String,
    /// List what would be removed, and remove nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Prune for all owners instead of only your own (administrators only)
    #[arg(long)]
    pub(crate) all_owners: bool,
}

fn check_age(text: &str) -> Result<String, &'static str> {
    parse_age(text).map(|_| text.into())
}
