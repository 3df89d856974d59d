//! The ledger's state in `dml cluster`, and `dml cluster recover`.

use dml_net::view::{LedgerMember, LedgerState, LedgerView};

use crate::cli::{
    connect::Session,
    console::{count, counted, size},
    error::CliError,
    progress,
};

pub(crate) async fn recover(session: &Session<'_>, keep: Option<&str>) -> Result<(), CliError> {
    let spinner = progress::spinner(session.console, "recovering the ledger".into());
    let ledger = session.client.recover_ledger(keep).await?;
    drop(spinner);
    session.console.show(&ledger, || describe(&ledger))?;
    if ledger.state == LedgerState::Ready {
        return Ok(());
    }
    Err(CliError::failed("the ledger is not ready yet").hint("check `dml cluster` and the db nodes' logs"))
}

/// Returns a summary of the ledger, with the remedy if it does not work.
pub(crate) fn describe(ledger: &LedgerView) -> String {
    let Some(id) = &ledger.id else {
        return "ledger: unused; the first file or registered model creates it".into();
    };
    let usage =
        format!("{}, {} of {}", counted(ledger.names, "name"), size(ledger.bytes), size(ledger.quota));
    let mut lines =
        vec![format!("ledger {id}: {}, index {}, {usage}", ledger.state.name(), count(ledger.index))];
    let label = |member: &LedgerMember| match member.index {
        _ if ledger.leader.as_ref() == Some(&member.node) => format!("{} (leader)", member.node),
        Some(_) => member.node.clone(),
        None => format!("{} (unreachable)", member.node),
    };
    for (role, is_voter) in [("voters", true), ("learners", false)] {
        let members: Vec<String> =
            ledger.members.iter().filter(|member| member.is_voter == is_voter).map(label).collect();
        if !members.is_empty() {
            lines.push(format!("  {role}: {}", members.join(", ")));
        }
    }
    for other in &ledger.conflicts {
        let names = counted(other.names, "name");
        lines.push(format!(
            "ledger {}: index {}, {names}\n  nodes: {}",
            other.id,
            count(other.index),
            other.nodes.join(", ")
        ));
    }
    if ledger.state == LedgerState::Conflict {
        lines.push("Files and registered models cannot be changed until `dml cluster recover --keep LEDGER` discards one.".into());
    } else if ledger.state == LedgerState::NoQuorum {
        lines.push("Files and the registry need a majority of the voters: restart or reconnect them.".into());
        lines.push(
            "A machine that has moved returns with `dml up`, or with `dml join` and a new invitation.".into(),
        );
        lines.push("Only if they are lost for good, run `dml cluster recover`.".into());
    }
    lines.join("\n")
}
