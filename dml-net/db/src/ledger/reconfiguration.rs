//! The leader's management of the ledger's members: it invites new nodes, promotes them, and replaces lost or
//! removed ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    NodeId,
    ledger::{Presence, best_tolerance, next_voters, tolerated_failures},
};
use dml_net_protocol::ledger::REQUEST_TIMEOUT;
use openraft::ChangeMembers;
use tokio::time::{Instant, sleep, timeout};

use super::{
    context::{Context, Survey},
    format::{ReplicaHost, ReplicaId},
    replica::Replica,
};

/// The interval between surveys while nothing changes.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks for a change of the active nodes or the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time after which an absent voter is replaced early, if counting it makes the ledger less tolerant of failures.
/// A rollout that gives each node a new disk and address would otherwise wait minutes for each.
const EARLY_REPLACEMENT: Duration = Duration::from_secs(10);

pub(super) async fn run(context: &Context) {
    let mut absent_since = BTreeMap::new();
    let mut last_survey = None;
    let mut was_leader = false;
    loop {
        let replica = context.local.running().await;
        let view = (context.peers.active(), replica.leader());
        let is_due = last_survey
            .as_ref()
            .is_none_or(|(at, seen): &(Instant, _)| *seen != view || at.elapsed() > SURVEY_INTERVAL);
        let is_leader = view.1 == Some(replica.id);
        if std::mem::replace(&mut was_leader, is_leader) != is_leader {
            tracing::info!(ledger = %replica.lineage.id, is_leader, "this node's role in the ledger has changed");
        }
        if !is_leader {
            absent_since.clear();
        }
        if view.1.is_some() && !is_leader {
            context.findings().conflict = None;
        } else if is_due {
            // Without a leader, any replica invites the others, because they may be voters that missed the bootstrap.
            let survey = context.survey().await;
            record_findings(context, &replica, &survey);
            let has_invited = invite_outsiders(context, &replica, &survey).await;
            let has_changed =
                is_leader && change_members(context, &replica, &survey, &mut absent_since).await;
            // Each step enables the next, so follow one up promptly.
            last_survey = (!has_invited && !has_changed).then(|| (Instant::now(), view));
            if has_changed {
                continue;
            }
        }
        drop(replica);
        sleep(POLL_INTERVAL).await;
    }
}

fn record_findings(context: &Context, replica: &Replica, survey: &Survey) {
    let mut others = survey.replicas().filter(|(_, other)| other.lineage.id != replica.lineage.id);
    let conflict = others.find(|(_, other)| !replica.lineage.supersedes(other.lineage.id, other.last));
    let conflict = conflict.map(|(node, other)| (node, other.lineage.id));
    let unwritable = survey.statuses().filter(|(_, status)| !status.is_writable).map(|(node, _)| node);
    let mut findings = context.findings();
    if let (Some((node, other)), None) = (conflict, findings.conflict) {
        tracing::error!(own = %replica.lineage.id, %other, %node, "two ledgers have met: run `dml cluster recover --keep LEDGER`");
    }
    findings.conflict = conflict;
    let excused: BTreeSet<NodeId> = unwritable.collect();
    for node in excused.difference(&findings.excused) {
        tracing::warn!(%node, "writes to the ledger do not wait for a db node that is slow or full");
    }
    findings.excused = excused;
}

/// Sends the state to the nodes that have no ledger or a superseded one. Returns `true` if all of them took it.
async fn invite_outsiders(context: &Context, replica: &Replica, survey: &Survey) -> bool {
    let outsiders = survey.statuses().filter(|(_, status)| {
        let other = status.replica.as_ref();
        status.is_writable
            && !status.is_leaving
            && other.is_none_or(|other| replica.lineage.supersedes(other.lineage.id, other.last))
    });
    let outsiders: Vec<NodeId> = outsiders.map(|(node, _)| node).collect();
    if outsiders.is_empty() || context.findings().conflict.is_some() {
        return false;
    }
    let snapshot = replica.machine.read().clone();
    context.invite(outsiders, &snapshot, false).await.is_empty()
}

/// Makes the next change of the members, if one is needed. Returns `true` if it was committed.
async fn change_members(
    context: &Context,
    replica: &Replica,
    survey: &Survey,
    absent_since: &mut BTreeMap<ReplicaId, Instant>,
) -> bool {
    let replaced = context.host.replaced_members().await;
    let members = replica.members();
    let present = survey.statuses().filter(|(_, status)| {
        status.replica.as_ref().is_some_and(|other| other.lineage.id == replica.lineage.id)
    });
    let present: BTreeMap<ReplicaId, NodeId> =
        present.map(|(node, status)| (status.identity.replica, node)).collect();
    absent_since.retain(|id, _| members.hosts.contains_key(id) && !present.contains_key(id));

    let progress = replica.raft.metrics().borrow().replication.clone().unwrap_or_default();
    let applied =
        survey.0.get(&context.peers.me.id).and_then(|own| Some(own.as_ref().ok()?.replica.as_ref()?.applied));
    let voters = members.voters.last().cloned().unwrap_or_default();
    let count_present =
        |voters: &BTreeSet<ReplicaId>| voters.iter().filter(|id| present.contains_key(id)).count();
    let is_weakened =
        tolerated_failures(voters.len(), count_present(&voters)) < best_tolerance(present.len());
    let mut replace_after = context.options.replace_after;
    if is_weakened {
        replace_after = replace_after.min(EARLY_REPLACEMENT);
    }
    let is_leaving = |node: NodeId| {
        context.peers.is_removed(node) || matches!(survey.0.get(&node), Some(Ok(status)) if status.is_leaving)
    };
    let mut presence = BTreeMap::new();
    for (id, host) in &members.hosts {
        let state = if is_leaving(*host) {
            Presence::Removed
        } else if present.contains_key(id) {
            let matched = progress.get(id).copied().flatten().map(|matched| matched.index);
            if matched.is_some() && matched >= applied { Presence::Ready } else { Presence::Unready }
        } else {
            // Another replica on the same node means that this one's disk is gone.
            let is_replaced = present.values().any(|node| node == host) || replaced.contains(host);
            let absence = absent_since.entry(*id).or_insert_with(Instant::now).elapsed();
            if is_replaced || absence > replace_after { Presence::Lost } else { Presence::Unready }
        };
        presence.insert(*id, state);
    }

    // Without a leaving voter, the others may have no majority yet.
    let next = Some(next_voters(&voters, &presence)).filter(|next| 2 * count_present(next) > next.len());
    let next = next.unwrap_or_else(|| voters.clone());
    let joining = present.iter().filter(|(id, node)| !members.hosts.contains_key(id) && !is_leaving(**node));
    let joining: BTreeMap<_, _> = joining.map(|(id, node)| (*id, ReplicaHost(*node))).collect();
    let is_gone = |state: &Presence| matches!(state, Presence::Lost | Presence::Removed);
    let lost = presence.iter().filter(|(id, state)| is_gone(state) && !members.is_voter(**id));
    let lost: BTreeSet<ReplicaId> = lost.map(|(id, _)| *id).collect();
    let change = if !joining.is_empty() {
        ChangeMembers::AddNodes(joining)
    } else if next != voters || members.voters.len() > 1 {
        // Two sets of voters remain if a leader failed in the middle of a change.
        ChangeMembers::ReplaceAllVoters(next)
    } else if !lost.is_empty() {
        ChangeMembers::RemoveNodes(lost)
    } else {
        return false;
    };
    if !members.has_majority(|id, _| present.contains_key(&id)) {
        return false;
    }
    // Former voters do not stay on as learners. A leader that did would keep the others from electing a new one.
    let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, replica.raft.change_membership(change, false)).await else {
        return false;
    };
    let members = replica.machine.read().members.clone();
    let voters = members.voters.last().map_or(0, BTreeSet::len);
    tracing::info!(voters, learners = members.hosts.len() - voters, "changed the ledger's members");
    true
}

/// Returns `true` if there is no ledger, or if a majority of its voters has a configuration without this node.
pub(super) async fn has_left(context: &Context) -> bool {
    let survey = context.survey().await;
    let Some((_, latest)) = survey.most_recent(None) else { return survey.require_complete().is_ok() };
    let me = context.peers.me.id;
    !latest.members.hosts.values().any(|host| *host == me)
        && latest.members.has_majority(|_, host| {
            survey.replicas().any(|(node, replica)| node == host && replica.members == latest.members)
        })
}
