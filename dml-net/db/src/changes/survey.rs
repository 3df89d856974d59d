//! Surveys: sending a command to all active db nodes, and comparing their reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::http::StatusCode;
use dml_core::{ErrorCode, NodeId, node::ReplicaReport};
use dml_net_protocol::{
    problem::Problem,
    routes::CHANGE_PEER,
    view::{NodeView, Page, Role},
};
use dml_net_transport::rpc::{JSON, RpcRequest, call};
use futures_util::future::join_all;

use super::local::{self, AddressedCommand, Command, NodeReport};
use crate::Db;

/// The idle timeout for another db node to respond to a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// The reports of all nodes that this one considers active, including itself.
pub(super) struct Survey {
    /// This node's view of the cluster, which selected the nodes.
    pub(super) own: ReplicaReport,
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
    /// The nodes that run a version without these commands.
    pub(super) outdated: BTreeSet<NodeId>,
    /// The reason why some other node has no report.
    pub(super) failure: Option<String>,
}

impl Survey {
    pub(super) async fn run(db: &Db, command: Command) -> Result<Self, Problem> {
        let own = local::perform(db, command.clone()).await?;
        let others = own.replicas.active.iter().map(|member| member.id).filter(|id| *id != db.state.me.id);
        let responses = join_all(others.map(async |id| (id, send(db, id, command.clone()).await))).await;
        let mut survey = Self {
            own: own.replicas.clone(),
            reports: [(db.state.me.id, own)].into(),
            outdated: BTreeSet::new(),
            failure: None,
        };
        for (id, response) in responses {
            match response {
                Ok(report) => drop(survey.reports.insert(id, report)),
                Err(problem) if problem.is(ErrorCode::UpgradeIncomplete) => drop(survey.outdated.insert(id)),
                Err(problem) => survey.failure = Some(problem.detail),
            }
        }
        Ok(survey)
    }

    /// Like [`Self::run`], but fails if a node is outdated.
    pub(super) async fn run_on_upgraded(db: &Db, command: Command) -> Result<Self, Problem> {
        let survey = Self::run(db, command).await?;
        match survey.outdated.is_empty() {
            true => Ok(survey),
            false => Err(upgrade_incomplete(list(&survey.outdated))),
        }
    }

    /// Adds reports for the outdated nodes from their node lists, so that the check also holds the rollout that
    /// upgrades them.
    pub(super) async fn add_outdated(&mut self, db: &Db) {
        let lists =
            self.outdated.iter().map(async |id| (*id, request(db, *id, RpcRequest::get("/v1/nodes")).await));
        for (id, response) in join_all(lists).await {
            match response {
                Ok(page) => drop(self.reports.insert(id, report_from_list(&self.own, id, &page))),
                Err(problem) => self.failure = Some(problem.detail),
            }
        }
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &ReplicaReport> {
        self.reports.values().map(|report| &report.replicas)
    }

    pub(super) fn total(&self, count: fn(&ReplicaReport) -> u64) -> u64 {
        self.replicas().map(count).fold(0, u64::saturating_add)
    }

    /// Fails unless all nodes have responded and agree on which are active. Until then, some may count the replicas of
    /// a node that is gone, and a resource may have no owner to report on it.
    pub(super) fn require_agreement(&self) -> Result<(), String> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        match self.reports.iter().find(|(_, report)| report.replicas.active != self.own.active) {
            Some((id, _)) => Err(format!("{id} does not agree yet on which db nodes are active")),
            None => Ok(()),
        }
    }

    /// Fails unless every resource has as many replicas as the active nodes allow.
    pub(super) fn require_repaired(&self) -> Result<(), String> {
        let reason = match self.total(|report| report.under_replicated) {
            0 => return Ok(()),
            1 => "1 resource is under-replicated".into(),
            count => format!("{count} resources are under-replicated"),
        };
        match self.reports.iter().find(|(_, report)| report.replicas.is_disk_full) {
            Some((id, _)) => Err(format!("{reason}, and the disk of {id} is full")),
            None => Err(reason),
        }
    }

    /// Like [`Self::require_repaired`], and the replicas must also have been found equal.
    pub(super) fn require_synchronized(&self) -> Result<(), String> {
        self.require_repaired()?;
        match self.replicas().all(|report| report.is_synchronized) {
            true => Ok(()),
            false => Err("the db nodes are comparing their replicas".into()),
        }
    }
}

/// Has one db node, which may be this one, perform a command.
pub(super) async fn send(db: &Db, to: NodeId, command: Command) -> Result<NodeReport, Problem> {
    if to == db.state.me.id {
        return local::perform(db, command).await;
    }
    let body = serde_json::to_vec(&AddressedCommand { to, command }).expect("commands have string keys");
    request(db, to, RpcRequest::post(CHANGE_PEER, JSON, body.into())).await
}

async fn request<T: serde::de::DeserializeOwned>(db: &Db, to: NodeId, rpc: RpcRequest) -> Result<T, Problem> {
    let unreachable = |why: &dyn std::fmt::Display| Problem::unavailable(format!("cannot reach {to}: {why}"));
    let peer = db.state.message_sender.as_ref().and_then(|sender| sender.peer(to));
    let peer = peer.ok_or_else(|| unreachable(&"it is not active"))?;
    let (status, bytes) = call(&peer, &rpc, COMMAND_TIMEOUT).await.map_err(|error| unreachable(&error))?;
    match (status, serde_json::from_slice::<Problem>(&bytes)) {
        (StatusCode::OK, _) => serde_json::from_slice(&bytes).map_err(|error| unreachable(&error)),
        (StatusCode::NOT_FOUND, _) => Err(upgrade_incomplete(to)),
        (StatusCode::CONFLICT, Ok(refusal)) => Err(refusal),
        (_, Ok(problem)) => Err(unreachable(&problem)),
        (_, Err(_)) => Err(unreachable(&status)),
    }
}

/// Derives an outdated node's report from its list of nodes.
fn report_from_list(own: &ReplicaReport, id: NodeId, nodes: &Page<NodeView>) -> NodeReport {
    let active = nodes.items.iter().filter(|node| node.role == Role::Db && node.active);
    let active: BTreeSet<NodeId> = active.filter_map(|node| node.id.parse().ok()).collect();
    let mut replicas = ReplicaReport::default();
    if active.iter().eq(own.active.iter().map(|member| &member.id)) {
        replicas.active.clone_from(&own.active);
    }
    if let Some(itself) = nodes.items.iter().find(|node| node.id == id.to_string()) {
        replicas.resources = itself.data;
        replicas.under_replicated = itself.under_replicated.unwrap_or(0);
    }
    // That version does not report on its comparisons.
    replicas.is_synchronized = true;
    NodeReport { replicas, has_passed: true, ..NodeReport::default() }
}

fn upgrade_incomplete(nodes: impl std::fmt::Display) -> Problem {
    let detail =
        format!("removing nodes and rebalancing need every db node to be upgraded: upgrade {nodes} first");
    Problem::of(ErrorCode::UpgradeIncomplete, detail)
}

/// Joins node IDs for a message.
pub(super) fn list(ids: impl IntoIterator<Item = impl ToString>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
