//! `dml status`: shows a resource's replicas, owner and leases, and why it is waiting.

use std::time::Duration;

use comfy_table::Cell;
use dml_core::{Requirements, WorkerResources, training::State};
use dml_net::{
    ClientError,
    view::{HolderView, LeaseView, NodeView, Role, RoutingView},
};
use serde_json::json;

use crate::cli::{
    connect::{Session, quote},
    console::{Console, counted, right_aligned, size},
    error::CliError,
};

pub(crate) async fn run(session: &Session<'_>, name_or_id: &str) -> Result<(), CliError> {
    let hint = explanation_hint(session, name_or_id).await;
    let routing = match (session.client.routing(name_or_id).await, &hint) {
        (Err(ClientError::Problem(problem)), Some(hint)) if problem.status < 500 => {
            let status = "It is a registered model, which has no work to schedule.";
            let document = json!({ "routing": null, "standing": status });
            return session.console.show(&document, || format!("{status}\n\n{hint}"));
        }
        (routing, _) => routing?,
    };
    let nodes = session.client.nodes().await?;
    let status = status(session, &routing, &nodes).await;
    session.console.show(&json!({ "routing": routing, "standing": status }), || {
        let mut lines = vec![format!("{name_or_id} is {}", routing.id)];
        if routing.root != routing.id {
            lines.push(format!("part of {}, which is replicated as a unit", routing.root));
        }
        lines.push(status.clone());
        lines.extend(hint);
        lines.push(replication_summary(&routing));
        lines.push(holder_table(session.console, &routing));
        if !routing.leases.is_empty() {
            lines.push(lease_table(session.console, &routing.leases));
        }
        lines.join("\n\n")
    })
}

/// Returns the commands that explain a model's predictions, if the text names a model or a training that has one.
async fn explanation_hint(session: &Session<'_>, name_or_id: &str) -> Option<String> {
    session.client.model(name_or_id).await.ok()?;
    let dml = session.connection.command_prefix();
    let model = quote(name_or_id);
    Some(format!(
        "To explain the model itself:\n  each feature's contribution to each prediction:\n    \
         {dml} predict {model} NEW.csv --explain\n  feature importance:\n    {dml} model show {model}"
    ))
}

/// Describes the resource's status in a sentence.
async fn status(session: &Session<'_>, routing: &RoutingView, nodes: &[NodeView]) -> String {
    let id = routing.root.to_string();
    let (noun, state, progress) = if let Ok(training) = session.client.get_training(&id).await {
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
    let unmet = routing.waiting.iter().find_map(|class| unmet_requirement(class, &workers));
    match (routing.leases.len() as u64, unmet) {
        (0, _) if workers.is_empty() => "It is waiting for a worker: none is active.".into(),
        (0, Some(unmet)) => format!("It is waiting for {unmet}."),
        (0, None) if busy >= slots => {
            format!("It is waiting for a free slot: all {} are busy.", counted(slots.into(), "slot"))
        }
        (0, None) => "Its next work units are about to be assigned.".into(),
        (leased, None) => format!("Workers are running {}.", counted(leased, "work unit")),
        (leased, Some(unmet)) => {
            format!(
                "Workers are running {}, and another job is waiting for {unmet}.",
                counted(leased, "work unit")
            )
        }
    }
}

/// Describes the first requirement of `class` that keeps every worker from starting a work unit now.
fn unmet_requirement(class: &Requirements, workers: &[&NodeView]) -> Option<String> {
    if class.is_default() {
        return None;
    }
    let labels = class.labels.iter().cloned().collect::<Vec<_>>().join(",");
    let slots = counted(class.slots.into(), "slot");
    let memory = size(class.memory);
    let mut suitable: Vec<&WorkerResources> =
        workers.iter().filter_map(|worker| worker.resources.as_ref()).collect();
    suitable.retain(|worker| class.labels.is_subset(&worker.labels));
    let Some(most_slots) = suitable.iter().map(|worker| worker.slots).max() else {
        return Some(match labels.is_empty() {
            true => "a worker: start one with `worker`".into(),
            false => format!("a worker with the labels {labels}: start one with `worker --label {labels}`"),
        });
    };
    suitable.retain(|worker| class.slots <= worker.slots);
    let Some(most_memory) = suitable.iter().map(|worker| worker.memory).max() else {
        return Some(format!("a worker with {slots}: the largest has {most_slots}"));
    };
    suitable.retain(|worker| class.memory <= worker.memory);
    let Some(most_free) = suitable.iter().map(|worker| worker.free_memory).max() else {
        return Some(format!("a worker with {memory} for work units: the largest has {}", size(most_memory)));
    };
    suitable.retain(|worker| class.memory <= worker.free_memory);
    match suitable.iter().map(|worker| worker.slots.saturating_sub(worker.busy)).max() {
        None => Some(format!("{memory} of free memory: no worker has more than {} free", size(most_free))),
        Some(free) if free < class.slots => {
            Some(format!("{slots} on a suitable worker: none has more than {free} free"))
        }
        Some(_) => None,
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
    table.to_string()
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
    table.to_string()
}

#[cfg(test)]
mod tests {
    use dml_core::Digest;
    use dml_net::view::NodeView;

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
            let (holders, waiting) = (Vec::new(), Vec::new());
            wait_reason(
                &RoutingView { id, root: id, owner, copies: 1, factor: 1, holders, leases, waiting },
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

    #[test]
    fn the_first_unmet_requirement_is_named() {
        let mut resources = WorkerResources::default();
        resources.labels.insert("ssd".into());
        resources.slots = 4;
        resources.busy = 2;
        resources.memory = 4 << 30;
        resources.free_memory = 1 << 30;
        let mut worker = NodeView::db("n", None, dml_core::swim::Health::Active, 0, Duration::ZERO);
        worker.resources = Some(resources);
        for (label, slots, gibibytes, expected) in [
            ("gpu", 9, 9, Some("a worker with the labels gpu: start one with `worker --label gpu`")),
            ("ssd", 9, 9, Some("a worker with 9 slots: the largest has 4")),
            ("ssd", 3, 9, Some("a worker with 9.0 GiB for work units: the largest has 4.0 GiB")),
            ("ssd", 3, 2, Some("2.0 GiB of free memory: no worker has more than 1.0 GiB free")),
            ("ssd", 3, 1, Some("3 slots on a suitable worker: none has more than 2 free")),
            ("ssd", 2, 1, None),
        ] {
            let mut class = Requirements::default();
            class.labels.insert(label.into());
            class.slots = slots;
            class.memory = gibibytes << 30;
            assert_eq!(unmet_requirement(&class, &[&worker]).as_deref(), expected);
        }
    }
}
