//! Arguments of `dml audit`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use dml_net::view::{AuditOutcome, AuditQuery};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml audit --resource sales --action delete   Who deleted `sales`
  dml audit --outcome refused --since 24h      Recent refusals of access
  dml audit --user ci --until 2026-01-31       What the token `ci` did up to that day")]
pub(crate) struct AuditArgs {
    /// Show only events from this time on: an age such as 12h or 7d, a date in UTC, or a time such as 2026-01-02T03:04:05Z
    #[arg(long, value_name = "AGE-or-TIME")]
    since: Option<String>,
    /// Show only events up to this time
    #[arg(long, value_name = "AGE-or-TIME")]
    until: Option<String>,
    /// Show only the requests of this owner's users and workflows
    #[arg(long)]
    owner: Option<String>,
    /// Show only the requests of this token label, token ID, user name or IP address
    #[arg(long)]
    user: Option<String>,
    /// Show only requests whose method and route contain these words, such as 'delete datasets'
    #[arg(long, value_name = "WORDS")]
    action: Option<String>,
    /// Show only events with this text in the name or ID of a resource
    #[arg(long, value_name = "TEXT")]
    resource: Option<String>,
    /// Show only requests that ended like this
    #[arg(long, value_parser = outcome_parser())]
    outcome: Option<AuditOutcome>,
    /// Show at most this many events
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    /// Continue from the cursor that the previous page printed
    #[arg(long)]
    cursor: Option<String>,
}

impl AuditArgs {
    pub(crate) fn into_query(self) -> AuditQuery {
        AuditQuery {
            since: self.since,
            until: self.until,
            owner: self.owner,
            user: self.user,
            action: self.action,
            resource: self.resource,
            outcome: self.outcome,
            limit: Some(self.limit.into()),
            cursor: self.cursor,
        }
    }
}

fn outcome_parser() -> impl TypedValueParser<Value = AuditOutcome> {
    let names = PossibleValuesParser::new(AuditOutcome::ALL.iter().map(|outcome| outcome.name()));
    names.try_map(|name: String| AuditOutcome::from_name(&name).ok_or("unknown outcome"))
}
