//! The check that holds a rollout until nothing is under-replicated.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use axum::extract::{Query, State};
use dml_core::{
    NodeId,
    ledger::{best_tolerance, tolerated_failures},
};
use dml_net_protocol::{
    VERSION,
    json::Json,
    problem::Problem,
    view::{LedgerState, LedgerView, ReplicationView},
};
use dml_net_transport::discovery::Discovered;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use super::{
    local::{Command, stopped},
    survey::{Survey, list},
};
use crate::Db;

/// The time for which discovery must find no other node before this one concludes that there is none. It covers two
/// DNS lookups, and two attempts of other nodes to reach a node that they have lost.
const DISCOVERY_GRACE: Duration = Duration::from_secs(15);

/// The time that the ledger's replicas get to apply the entries that were in flight during a survey.
const CATCH_UP_DELAY: Duration = Duration::from_millis(300);

/// The time limit of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
pub(super) struct ProbeQuery {
    /// If true, the probe keeps passing once it has passed.
    #[serde(default)]
    once: bool,
}

pub(super) async fn probe(
    State(db): State<Db>,
    Query(query): Query<ProbeQuery>,
) -> Result<&'static str, Problem> {
    let has_passed = &db.state.changes.has_passed;
    if query.once && has_passed.load(Ordering::Relaxed) {
        return Ok("replicated\n");
    }
    let timed_out = |_| Problem::unavailable("the db nodes did not report their replicas in time");
    let (survey, verdict) = timeout(PROBE_TIMEOUT, evaluate(&db)).await.map_err(timed_out)??;
    if !(query.once && is_first_to_start(&db, &survey) || awaits_only_upgrades(&db, &survey)) {
        verdict.map_err(Problem::unavailable)?;
    }
    has_passed.store(true, Ordering::Relaxed);
    Ok("replicated\n")
}

pub(super) async fn show(State(db): State<Db>) -> Result<Json<ReplicationView>, Problem> {
    let (survey, verdict) = evaluate(&db).await?;
    Ok(Json(ReplicationView {
        is_replicated: verdict.is_ok(),
        waiting_for: verdict.err(),
        active_nodes: survey.own.active.len(),
        under_replicated: survey.total(|report| report.under_replicated),
        replicas_left: survey.total(|report| report.handoffs),
    }))
}

/// Surveys the cluster, and returns the first reason to hold a rollout as an error.
async fn evaluate(db: &Db) -> Result<(Survey, Result<(), String>), Problem> {
    if *db.state.leaving.borrow() {
        return Err(Problem::unavailable("this db node is shutting down"));
    }
    let (survey, ledger) = tokio::join!(Survey::run(db, Command::Report), settled_ledger(db));
    let survey = survey?;
    let verdict = require_peers(db, &survey)
        .await?
        .and_then(|()| survey.require_agreement())
        .and_then(|()| require_members(&survey))
        .and_then(|()| survey.require_synchronized())
        .and_then(|()| require_ledger(&ledger, &survey));
    Ok((survey, verdict))
}

/// Returns what discovery has found, and `true` if it has found no other node for the whole grace period.
fn discovered(db: &Db) -> (Discovered, bool) {
    let Some(membership) = &db.state.membership else { return (Discovered::default(), true) };
    let discovered = membership.discovered();
    let mut discovered_at = db.state.changes.discovered_at.lock().expect("lock poisoned");
    if discovered.others > 0 {
        *discovered_at = Instant::now();
    }
    (discovered, discovered_at.elapsed() >= DISCOVERY_GRACE)
}

/// Returns `true` if some node has to pass the check before the nodes can find each other.
///
/// Swarm lists a task in DNS only once it is healthy. During a rollout the other tasks are listed, so an empty answer
/// means that the whole cluster is starting.
fn is_first_to_start(db: &Db, survey: &Survey) -> bool {
    let (discovered, is_alone) = discovered(db);
    discovered.is_unresolved
        && is_alone
        && survey.failure.is_none()
        && !survey.reports.values().any(|report| report.has_passed)
}

/// Returns `true` if all missing members are running an earlier release. They can return only if the rollout goes on.
///
/// An empty replacement knows no members, so it still holds the rollout: it can get no replicas from them.
fn awaits_only_upgrades(db: &Db, survey: &Survey) -> bool {
    let mut outdated = db.mismatches();
    outdated.retain(|mismatch| mismatch.protocol < VERSION);
    let is_outdated = |id: &NodeId| outdated.iter().any(|mismatch| mismatch.node == id.to_string());
    !survey.own.missing.is_empty()
        && survey.own.missing.iter().all(is_outdated)
        && survey.require_agreement().is_ok()
        && survey.require_synchronized().is_ok()
}

/// Holds a node that may be an empty replacement and has not found the rest of its cluster yet.
pub(super) async fn require_peers(db: &Db, survey: &Survey) -> Result<Result<(), String>, Problem> {
    let (discovered, is_alone) = discovered(db);
    let has_met =
        db.state.inbox.inspect(|node| node.members().next().is_some() || !node.removed().is_empty());
    if !has_met.await.ok_or_else(stopped)? && !is_alone {
        return Ok(Err(format!("{} has not met another db node yet", db.id())));
    }
    // Several empty replacements may have met only each other.
    let active = survey.own.active.len();
    let is_empty = survey.total(|report| report.resources) == 0;
    if is_empty && active < survey.own.factor as usize && active <= discovered.others {
        return Ok(Err(format!(
            "{} has met only {} of the db nodes that it is to join",
            db.id(),
            active - 1
        )));
    }
    Ok(Ok(()))
}

/// Fails if replicas cannot be restored without a missing node, or if a node is being removed.
fn require_members(survey: &Survey) -> Result<(), String> {
    let missing: BTreeSet<NodeId> =
        survey.replicas().flat_map(|report| report.missing.iter().copied()).collect();
    let remedy = || format!("restart or replace {}, or see `dml cluster remove --help`", list(&missing));
    let active = survey.own.active.len();
    // A node that has restarted alone does not know what the others hold, whatever the factor.
    let wanted = survey.own.factor.max(2) as usize;
    if !missing.is_empty() && active < wanted {
        return Err(format!("only {active} of {wanted} db nodes are active: {}", remedy()));
    }
    if let Some(count) = survey.replicas().map(|report| report.unreachable).max().filter(|count| *count > 0) {
        return Err(format!("inactive db nodes hold the only replicas of {count} resources: {}", remedy()));
    }
    match survey.reports.iter().find(|(_, report)| report.replicas.is_draining) {
        Some((id, _)) => Err(format!("{id} is being removed")),
        None => Ok(()),
    }
}

/// Returns the ledger's state, with `index` as a recent index that every replica should have reached by now.
async fn settled_ledger(db: &Db) -> LedgerView {
    let first = db.state.ledger.view().await;
    if first.members.iter().all(|member| member.index.is_none_or(|index| index >= first.index)) {
        return first;
    }
    sleep(CATCH_UP_DELAY).await;
    LedgerView { index: first.index, ..db.state.ledger.view().await }
}

/// Fails unless the ledger, if there is one, has a leader and a majority.
pub(super) fn require_quorum(ledger: &LedgerView) -> Result<(), String> {
    match ledger.state {
        LedgerState::Unused | LedgerState::Ready => Ok(()),
        LedgerState::Conflict => Err("there are two ledgers: see `dml cluster`".into()),
        LedgerState::NoQuorum | _ => Err("the ledger has no leader or no majority: see `dml cluster`".into()),
    }
}

/// Fails unless every node has the ledger, and it survives as many failures as the active nodes allow.
fn require_ledger(ledger: &LedgerView, survey: &Survey) -> Result<(), String> {
    require_quorum(ledger)?;
    if ledger.state == LedgerState::Unused {
        return Ok(());
    }
    for id in survey.reports.keys() {
        let mut replicas = ledger.members.iter().filter(|member| member.node == id.to_string());
        if !replicas.any(|member| member.index >= Some(ledger.index)) {
            return Err(format!("{id} is catching up with the ledger"));
        }
    }
    let voters = || ledger.members.iter().filter(|member| member.is_voter);
    let present_voters = voters().filter(|member| member.index.is_some()).count();
    let present = ledger.members.iter().filter(|member| member.index.is_some()).count();
    match tolerated_failures(voters().count(), present_voters) < best_tolerance(present) {
        true => Err("the ledger is replacing its voters".into()),
        false => Ok(()),
    }
}
