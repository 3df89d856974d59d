//! A replica's periodic work: elections, log compaction, epochs and the collection of content.

use std::{sync::Arc, time::Duration};

use dml_core::{Digest, ledger::FORMAT};
use dml_net_protocol::{clock::cluster_time, ledger::REQUEST_TIMEOUT};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::{context::Context, message::ReplicaRequest, replica::Replica, requests::ask_leader};

const TICK: Duration = Duration::from_millis(250);

/// The size of the log below which it is not compacted.
const MIN_COMPACTED_BYTES: u64 = 1 << 20;

/// The interval between scans for garbage when the ledger has not changed, since a node may come to own more content.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// The number of content records that are deleted concurrently.
const CONCURRENT_DELETIONS: usize = 32;

/// Allows elections only while a majority of the voters is active, and is not known to follow the leader.
///
/// openraft has no pre-vote. Without this, a replica in a minority would keep raising its term, and depose a healthy
/// leader when it returns. Nor can it transfer leadership, so a leader with a slow disk falls silent until it is replaced.
pub(super) async fn guard_elections(context: &Context) {
    loop {
        let replica = context.local.running().await;
        let has_majority = replica.has_majority_on(&context.peers.active());
        let may_lead = !context.yields_leadership(&replica);
        let may_campaign = has_majority && may_lead && !misses_a_working_leader(&replica).await;
        replica.raft.runtime_config().elect(may_campaign);
        replica.raft.runtime_config().heartbeat(may_lead);
        drop(replica);
        let since = context.findings().minority_since.unwrap_or_else(Instant::now);
        context.findings().minority_since = (!has_majority).then_some(since);
        sleep(TICK).await;
    }
}

/// Returns `true` if the leader's messages do not reach this replica, although a majority has just confirmed the leader.
async fn misses_a_working_leader(replica: &Replica) -> bool {
    let Some(leader) = replica.silent_leader() else { return false };
    matches!(timeout(TICK, ask_leader::<u64>(replica, leader, ReplicaRequest::ReadIndex)).await, Ok(Ok(_)))
}

/// Waits for the cluster to be isolated, which is permanent, and records that for the schedulers of steps and tasks.
pub(super) async fn await_isolation(context: &Context) {
    drop(context.local.running().await);
    while !context.host.is_isolated().await {
        sleep(4 * TICK).await;
    }
    context.findings().is_isolated = true;
}

/// Takes a snapshot when the log has outgrown the state, so that the cost per command stays constant. Also stores how
/// far the log is applied, and restarts a replica that has failed.
pub(super) async fn compact(context: &Context) {
    let mut saved = None;
    loop {
        sleep(4 * TICK).await;
        let replica = context.local.running().await;
        let metrics = replica.raft.metrics().borrow().clone();
        if let Err(error) = metrics.running_state {
            // A replica that was stopped on purpose has a successor by now.
            if Arc::ptr_eq(&replica, &context.local.running().await) {
                let restarted = context.local.restart().await.is_ok();
                tracing::error!(%error, restarted, "the ledger's replica has failed");
            }
            continue;
        }
        let (applied, state_bytes) = {
            let state = replica.machine.read();
            (state.position, state.ledger.bytes())
        };
        let stored = replica.disk.snapshot_index().min(applied.index);
        if replica.log.bytes(stored..applied.index) > state_bytes.max(MIN_COMPACTED_BYTES) {
            // This fails only if the replica has stopped.
            let _ = replica.raft.trigger().snapshot().await;
        }
        if saved != Some(applied) && replica.disk.save_applied(applied).await.is_ok() {
            saved = Some(applied);
        }
    }
}

/// Ends epochs while this node is the leader, and deletes the content that no version will ever refer to.
pub(super) async fn collect(context: &Context) {
    let mut last_scan = None;
    let mut ended_epoch = None;
    loop {
        let replica = context.local.running().await;
        let ends_epoch = is_epoch_over(context, &replica, ended_epoch);
        // Any batch raises a ledger that was stored in an earlier format, and reads should not have to wait for a write.
        let is_outdated =
            replica.leader() == Some(replica.id) && replica.machine.read().ledger.level() < FORMAT;
        if ends_epoch || is_outdated {
            let mut batch = context.batch(Vec::new());
            batch.ends_epoch = ends_epoch;
            ended_epoch = ends_epoch.then(Instant::now).or(ended_epoch);
            // If this fails, the epoch lasts longer.
            let _ = timeout(REQUEST_TIMEOUT, replica.raft.client_write(batch)).await;
        }
        let version = replica.machine.read().ledger.garbage_version();
        if last_scan.is_none_or(|(at, seen): (Instant, _)| seen != version || at.elapsed() > SCAN_INTERVAL) {
            last_scan = Some((Instant::now(), version));
            delete_garbage(context, &replica).await;
        }
        drop(replica);
        sleep(4 * TICK).await;
    }
}

/// Returns `true` if this node should end the epoch. The wall clock serves processes that never run for a whole epoch,
/// and `last_ended` limits the effect of a wrong one, which can only make a slow upload fail.
fn is_epoch_over(context: &Context, replica: &Replica, last_ended: Option<Instant>) -> bool {
    let started = Duration::from_millis(replica.machine.read().ledger.epoch_started_ms());
    replica.leader() == Some(replica.id)
        && replica.is_caught_up()
        && cluster_time().abs_diff(started) > context.options.epoch
        && last_ended.is_none_or(|at| at.elapsed() > context.options.epoch)
}

async fn delete_garbage(context: &Context, replica: &Replica) {
    let contents = context.host.owned_contents().await;
    let garbage: Vec<Digest> = {
        let state = replica.machine.read();
        contents
            .into_iter()
            .filter(|(id, stamp)| state.ledger.is_garbage(id, *stamp))
            .map(|(id, _)| id)
            .collect()
    };
    if garbage.is_empty() {
        return;
    }
    // A recovered ledger and its predecessor use the same stamps, so either could delete the other's content.
    let survey = context.survey().await;
    if survey.require_complete().is_ok()
        && survey.replicas().all(|(_, other)| other.lineage.id == replica.lineage.id)
    {
        tracing::debug!(count = garbage.len(), "deleting content that has no name");
        stream::iter(garbage).for_each_concurrent(CONCURRENT_DELETIONS, |id| context.host.delete(id)).await;
    }
}
