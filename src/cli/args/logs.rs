//! Arguments of `dml logs`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use dml_net::telemetry::logs::Level;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml logs \"disk|timed out\" --since 1h          Search the last hour
  dml logs --level warn --count                 Count warnings and errors on each node
  dml logs --trace 4bf92f35                     Show one request on all nodes
  dml logs \"(?i)failed\" --node worker --follow  Follow all workers, ignoring case

Nodes that do not respond are named on stderr. With --json, --follow prints one JSON object per line.")]
pub(crate) struct LogsArgs {
    /// A regular expression, matched against each line's JSON text [default: match every line]
    pub(crate) pattern: Option<String>,
    /// Print the number of matching lines on each node instead of the lines
    #[arg(short, long, conflicts_with = "follow")]
    pub(crate) count: bool,
    /// Show only lines of at least this severity
    #[arg(long, value_parser = level_parser())]
    pub(crate) level: Option<Level>,
    /// Show only lines newer than an age such as 15m, 12h or 7d, or a time such as 2026-01-02T03:04:05Z
    #[arg(long, value_name = "AGE-or-TIME")]
    pub(crate) since: Option<String>,
    /// Search only the nodes with this address, name or start of a name (repeatable)
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) node: Vec<String>,
    /// Show only lines with this trace ID, as in a response's x-request-id header
    #[arg(long, value_name = "ID")]
    pub(crate) trace: Option<String>,
    /// Keep printing new lines until Ctrl-C is pressed
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show at most this many of the newest lines
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub(crate) limit: u16,
}

fn level_parser() -> impl TypedValueParser<Value = Level> {
    let level =
        |name: String| Level::ALL.into_iter().find(|level| level.name() == name).ok_or("unknown level");
    PossibleValuesParser::new(Level::ALL.map(Level::name)).try_map(level)
}
