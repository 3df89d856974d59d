//! `dml explain`: shows a resource's replicas, owner and leases, and why it is waiting.

use std::time::Duration;

use comfy_table::Cell;
use dml_core::training::State;
use dml_net::view::{HolderView, LeaseView, NodeView, Role, RoutingView};
use serde_json::json;

use crate::{
    connect::Session,
    console::{Console, counted, right_aligned},
    error::CliError,
};

pub(crate) async fn run(session: &Session<'_>, name_or_id: &str) -> Result<(), CliError> {
    let routing = session.client.routing(name_or_id).await?;
    let nodes = session.client.nodes().await?;
    let status = status(session, &routing, &nodes).await;
    session.console.show(&json!({ "routing": routing, "standing": status }), || {
        let mut lines = vec![format!("{name_or_id} is {}", routing.id)];
        if routing.root != routing.id {
            lines.push(format!("part of {}, which is replicated as a unit", routing.root));
        }
        lines.push(status.clone());
        lines.push(replication_summary(&routing));
        lines.push(holder_table(session.console, &routing));
        if !routing.leases.is_empty() {
            lines.push(lease_table(session.console, &routing.leases));
        }
        lines.join("\n\n")
    })
}

/// Describes the resource's status in a sentence.
async fn status(session: &Session<'_>, routing: &RoutingView, nodes: &[NodeView]) -> String {
    let id = routing.root.to_string();
    let (noun, state, progress) = if let Ok(training) = session.client.training(&id).await {
        ("training", training.state, training.progress)
    } else if let Ok(study) = session.client.study(&id, Duration::ZERO).await {
        ("study", study.state, study.progress)
    } else if let Ok(prediction) = session.client.prediction(&id, 0).await {
        ("prediction", prediction.state, prediction.progress)
    } else if routing.holders.iter().any(|holder| holder.deleted) {
        return "It was deleted; only its tombstone remains.".into();
    } else {
        return "It is a dataset, which is immutable and has no work to schedule.".into();
    };
    match state {
        State::Succeeded => format!("The {noun} is done."),
        State::Failed => format!("The {noun} has failed: `dml {noun} show` gives the reason."),
        State::Cancelled => format!("The {noun} was cancelled: create it again to resume it."),
        State::Queued | State::Running => {
            format!("The {noun} is {:.0} % done. {}", progress * 100.0, wait_reason(routing, nodes))
        }
    }
}

/// Explains why the resource is not finished.
fn wait_reason(routing: &RoutingView, nodes: &[NodeView]) -> String {
    if routing.owner.is_none() {
        return "No replica is reachable: it will resume when one is back.".into();
    }
    let workers: Vec<&NodeView> =
        nodes.iter().filter(|node| node.role == Role::Worker && node.active).collect();
    let slots: u32 = workers.iter().map(|worker| worker.slots).sum();
    let busy: u32 = workers.iter().map(|worker| worker.busy).sum();
    match routing.leases.len() as u64 {
        0 if workers.is_empty() => "It is waiting for a worker: none is active.".into(),
        0 if busy >= slots => {
            format!("It is waiting for a free slot: all {} are busy.", counted(slots.into(), "slot"))
        }
        0 => "Its next work units are about to be assigned.".into(),
        leased => format!("Workers are running {}.", counted(leased, "work unit")),
    }
}

fn replication_summary(routing: &RoutingView) -> String {
    let RoutingView { copies, factor, .. } = routing;
    let owner = match &routing.owner {
        Some(owner) => format!("{owner} owns it, as the active holder with the lowest address."),
        None => "It has no owner: no holder is active.".into(),
    };
    let copies = match copies >= factor {
        true => format!(
            "It is stored on {}; the replication factor is {factor}.",
            counted((*copies).into(), "node")
        ),
        false => format!(
            "It is stored on only {}; the replication factor is {factor}. Replicas will be added when more nodes are available.",
            counted((*copies).into(), "node")
        ),
    };
    format!("{owner} {copies}")
}

fn holder_table(console: &Console, routing: &RoutingView) -> String {
    let mut table = console.table(&["holder", "address", "state", ""]);
    for holder in &routing.holders {
        let HolderView { node, address, active, deleted } = holder;
        let role = if routing.owner.as_ref() == Some(node) { "owner" } else { "" };
        table.add_row(vec![
            Cell::new(node),
            Cell::new(address.as_deref().unwrap_or("")),
            Cell::new(if *active { "active" } else { "inactive" }),
            Cell::new(if *deleted { "deleted" } else { role }),
        ]);
    }
    table.trim_fmt()
}

fn lease_table(console: &Console, leases: &[LeaseView]) -> String {
    let mut table = console.table(&["worker", "job", "round", "unit", "lease expires"]);
    for lease in leases {
        table.add_row(vec![
            Cell::new(&lease.worker),
            Cell::new(lease.job.short()),
            right_aligned(lease.round),
            right_aligned(lease.unit.map_or("reduce".into(), |unit| unit.to_string())),
            right_aligned(format!("in {:.0} s", lease.left_ms as f64 / 1000.0)),
        ]);
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use dml_core::Digest;

    use super::*;

    #[test]
    fn wait_reasons_are_explained() {
        let node = |role, slots, busy, active| {
            let node = NodeView::db("n", None, dml_core::swim::Health::Active, 0, Duration::ZERO);
            NodeView { role, slots, busy, active, ..node }
        };
        let lease =
            LeaseView { job: Digest::of(b"job"), round: 0, unit: None, worker: "w".into(), left_ms: 9 };
        let reason = |owner: Option<&str>, leases: &[LeaseView], nodes: &[NodeView]| {
            let id = Digest::of(b"training");
            let owner = owner.map(Into::into);
            let leases = leases.to_vec();
            wait_reason(
                &RoutingView { id, root: id, owner, copies: 1, factor: 1, holders: Vec::new(), leases },
                nodes,
            )
        };
        let db = node(Role::Db, 0, 0, true);
        let gone = node(Role::Worker, 4, 0, false);
        let worker = |busy| node(Role::Worker, 2, busy, true);
        for (actual, expected) in [
            (reason(None, &[], &[worker(0)]), "No replica is reachable"),
            (reason(Some("n"), &[], &[db.clone(), gone]), "waiting for a worker: none is active"),
            (
                reason(Some("n"), &[], &[db, worker(2), worker(2)]),
                "waiting for a free slot: all 4 slots are busy",
            ),
            (reason(Some("n"), &[], &[worker(1)]), "about to be assigned"),
            (reason(Some("n"), &[lease], &[worker(1)]), "Workers are running 1 work unit"),
        ] {
            assert!(actual.contains(expected), "{actual}");
        }
    }
}
