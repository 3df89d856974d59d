//! The commands that a db node performs for the coordinator of a change, and the last steps of its own drain.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use axum::extract::{DefaultBodyLimit, State};
use dml_core::{
    ErrorCode, Node, NodeId,
    node::{Inventory, RemovalError, ReplicaMove, ReplicaReport},
};
use dml_net_protocol::{json::Json, problem::Problem, routes::REVOKED};
use dml_net_transport::rpc::{RpcRequest, call};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{Db, DbState, nodes};

/// The time for which a report is reused.
const REPORT_TTL: Duration = Duration::from_millis(500);

/// The interval at which a draining node checks whether it can leave.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout for another db node to list its revocations.
const REVOCATIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum size of a command, which fits a node's part of the largest plan.
const MAX_COMMAND_BYTES: usize = 64 << 20;

/// A command and its intended receiver. Another node may have taken over that node's address.
#[derive(Serialize, Deserialize)]
pub(super) struct AddressedCommand {
    pub(super) to: NodeId,
    pub(super) command: Command,
}

/// A command for one db node. All of them are idempotent, and are answered with a [`NodeReport`].
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Command {
    Report,
    /// Include the inventory in the report.
    Inventory,
    Move(Vec<ReplicaMove>),
    CancelMoves,
    /// Start to drain, or report the objection.
    Drain,
    CancelDrain,
    /// Report the objection to forgetting this node, if there is one.
    CheckForget(NodeId),
    Forget(NodeId),
}

/// A db node's state after a command.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct NodeReport {
    pub(super) replicas: ReplicaReport,
    /// Set if `/replicatedz` has passed on the node.
    pub(super) has_passed: bool,
    pub(super) objection: Option<RemovalError>,
    pub(super) inventory: Option<Inventory>,
}

pub(super) fn body_limit() -> DefaultBodyLimit {
    DefaultBodyLimit::max(MAX_COMMAND_BYTES)
}

pub(super) async fn receive(
    State(db): State<Db>,
    Json(AddressedCommand { to, command }): Json<AddressedCommand>,
) -> Result<Json<NodeReport>, Problem> {
    if to != db.state.me.id {
        return Err(Problem::unavailable(format!("{} has taken over its address", db.id())));
    }
    perform(&db, command).await.map(Json)
}

pub(super) async fn perform(db: &Db, command: Command) -> Result<NodeReport, Problem> {
    let tracker = &db.state.changes;
    if matches!(command, Command::Drain) && tracker.is_embedded.load(Ordering::Relaxed) {
        let detail =
            format!("{} runs in one process with the rest of its cluster: lower --dbs instead", db.id());
        return Err(Problem::of(ErrorCode::RemovalRefused, detail));
    }
    let has_passed = tracker.has_passed.load(Ordering::Relaxed);
    let mut recent = tracker.recent_report.lock().await;
    if let (Command::Report, Some((at, replicas))) = (&command, &*recent)
        && at.elapsed() < REPORT_TTL
    {
        return Ok(NodeReport { replicas: replicas.clone(), has_passed, ..NodeReport::default() });
    }
    let state = Arc::downgrade(&db.state);
    let may_shrink = tracker.is_full_member.load(Ordering::Relaxed);
    let report = db.state.inbox.command(move |node| {
        if may_shrink {
            node.allow_shrinking();
        }
        let was_draining = node.is_draining();
        let report = apply(node, command);
        // This is done here because the caller may be cancelled before it sees the report.
        if node.is_draining() && !was_draining {
            tracing::info!("draining this db node");
            tokio::spawn(complete_drain(state));
        }
        report
    });
    let mut report = NodeReport { has_passed, ..report.await.ok_or_else(stopped)? };
    *recent = Some((Instant::now(), report.replicas.clone()));
    drop(recent);
    if let Some(inventory) = &mut report.inventory
        && let Some(disk) = nodes::disk(db).await
    {
        inventory.free = disk.free.saturating_sub(db.state.keep_free);
    }
    Ok(report)
}

fn apply(node: &mut Node, command: Command) -> NodeReport {
    let mut report = NodeReport::default();
    match command {
        Command::Report => {}
        Command::Inventory => report.inventory = Some(node.inventory()),
        Command::Move(moves) => node.start_moves(moves),
        Command::CancelMoves => node.cancel_moves(),
        Command::Drain => report.objection = node.start_drain().err(),
        Command::CancelDrain => node.cancel_drain(),
        Command::CheckForget(id) => report.objection = node.check_forget(id).err(),
        Command::Forget(id) => node.forget([id]),
    }
    NodeReport { replicas: node.replica_report(), ..report }
}

/// Waits until this node is drained, ends its membership in the ledger, and leaves. Ends if the drain is cancelled.
///
/// The ledger goes last, because a node that is not a member cannot serve the ledger's requests.
async fn complete_drain(state: Weak<DbState>) {
    let Some(lock) = state.upgrade().map(|state| state.changes.drain.clone()) else { return };
    let _only_task = lock.lock().await;
    while let Some(state) = state.upgrade() {
        let progress =
            |node: &Node| node.is_draining().then(|| node.is_drained() && node.check_drain().is_ok());
        let can_leave = state.inbox.inspect(progress).await.flatten();
        state.ledger.set_leaving(can_leave == Some(true));
        let Some(can_leave) = can_leave else { return };
        if can_leave && state.ledger.has_left().await {
            state.inbox.command(Node::leave).await;
        }
        fetch_revocations(&state).await;
        drop(state);
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Copies the other nodes' revocations, because a draining node receives no new records.
async fn fetch_revocations(state: &DbState) {
    let Some((identity, sender)) = state.identity.as_ref().zip(state.message_sender.as_ref()) else { return };
    let lists = sender.active().into_iter().map(async |id| {
        let (_, bytes) =
            call(&sender.peer(id)?, &RpcRequest::get(REVOKED), REVOCATIONS_TIMEOUT).await.ok()?;
        serde_json::from_slice::<Vec<String>>(&bytes).ok()
    });
    identity.revoked().extend(join_all(lists).await.into_iter().flatten().flatten());
}

pub(super) fn stopped() -> Problem {
    Problem::unavailable("this db node has stopped")
}
