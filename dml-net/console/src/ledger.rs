//! The ledger's section of the cluster page.

use std::time::Duration;

use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    view::{LedgerState, LedgerView},
};
use maud::{Markup, html};

use crate::format;

/// The time for which the cluster page waits for the ledger's state. A db node waits a second for its peers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the ledger's state, or an error if no db node reports it promptly.
pub(super) async fn fetch(client: &Client) -> Result<LedgerView, ClientError> {
    let timed_out = |_| Problem::unavailable("no db node reported it in time");
    tokio::time::timeout(STATUS_TIMEOUT, client.ledger()).await.map_err(timed_out)?
}

/// Renders an alert if the ledger cannot be written.
pub(super) fn alert(ledger: &LedgerView) -> Markup {
    let voters = || ledger.members.iter().filter(|member| member.is_voter);
    let responding = voters().filter(|member| member.index.is_some()).count();
    html! {
        @if ledger.state == LedgerState::NoQuorum {
            div.alert role="alert" {
                strong { "The ledger has no quorum" }
                p { "It needs a leader and a majority, and " (responding) " of " (voters().count()) " voters responded. Files and registered models cannot be changed,
                     but datasets, trainings and predictions keep working. Restart or reconnect the missing db nodes. If they are lost for good, run "
                    code { "dml cluster recover" } "." }
            }
        } @else if ledger.state == LedgerState::Conflict {
            div.alert role="alert" {
                strong { "The db nodes have " (ledger.conflicts.len() + 1) " different ledgers" }
                p { "Ledgers cannot be merged, so files and registered models cannot be changed. Compare them below, then keep one with "
                    code { "dml cluster recover --keep LEDGER" } ". That discards the others with their names." }
            }
        }
    }
}

pub(super) fn section(ledger: &Result<LedgerView, ClientError>) -> Markup {
    html! {
        h2 { "Ledger" }
        @match ledger {
            Ok(ledger) if ledger.state == LedgerState::Unused => {
                p.muted { "The ledger orders the changes to files and registered models. The first such change creates it." }
            }
            Ok(ledger) => (summary(ledger)),
            Err(ClientError::Problem(problem)) => p.muted { "The ledger's state is unavailable: " (problem.detail) "." }
            Err(error) => p.muted { "The ledger's state is unavailable: " (error) "." }
        }
    }
}

fn summary(ledger: &LedgerView) -> Markup {
    html! {
        p { (format::badge(ledger.state.name(), if ledger.state == LedgerState::Ready { "good" } else { "bad" })) " "
            (format::counted(ledger.names, "name")) " of files and registered models, using " (format::size(ledger.bytes)) " of " (format::size(ledger.quota)) "." }
        @if !ledger.conflicts.is_empty() {
            table {
                thead { tr { th { "Other ledger" } th.number { "Names" } th.number { "Applied index" } th { "Nodes" } } }
                tbody {
                    @for other in &ledger.conflicts {
                        tr {
                            td { code { (other.id) } }
                            td.number { (format::count(other.names)) }
                            td.number { (other.index) }
                            td { @for node in &other.nodes { code { (node) } " " } }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the state of the Raft group, which is folded while the ledger works.
pub(super) fn raft_details(ledger: &Result<LedgerView, ClientError>) -> Markup {
    let Some(ledger) = ledger.as_ref().ok().filter(|ledger| ledger.state != LedgerState::Unused) else {
        return html! {};
    };
    html! {
        details open[ledger.state != LedgerState::Ready] {
            summary { "Raft details" }
            // An update of the disclosure itself would close it.
            div #raft data-live { (members(ledger)) }
        }
    }
}

fn members(ledger: &LedgerView) -> Markup {
    html! {
        p { "Term " (ledger.term) ", index " (ledger.index) @if let Some(id) = &ledger.id { ", ID " code { (id) } } "." }
        table {
            thead { tr { th { "Node" } th { "Role" } th.number { "Applied index" } } }
            tbody {
                @for member in &ledger.members {
                    tr {
                        td { code { (member.node) } }
                        td { @if ledger.leader.as_ref() == Some(&member.node) { "leader" } @else if member.is_voter { "voter" } @else { "learner" } }
                        td.number { @match member.index { Some(index) => (index), None => (format::badge("no response", "bad")) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dml_net_protocol::view::LedgerSummary;

    use super::*;

    #[test]
    fn a_conflict_shows_the_other_ledger_and_the_remedy() {
        let other = LedgerSummary { id: "00ff".into(), index: 9, names: 4, nodes: vec!["db-b".into()] };
        let ledger =
            LedgerView { state: LedgerState::Conflict, conflicts: vec![other], ..LedgerView::new(1) };
        let warning = alert(&ledger).into_string();
        assert!(warning.contains("2 different ledgers") && warning.contains("recover --keep"), "{warning}");
        let section = section(&Ok(ledger)).into_string();
        assert!(section.contains("<code>00ff</code>") && section.contains("<code>db-b</code>"), "{section}");
        assert_eq!(alert(&LedgerView::new(1)).into_string(), "");
    }
}
