//! Surveys: sending a command to all active db nodes, and comparing their reports.

use std::{collections::BTreeMap, time::Duration};

use axum::http::StatusCode;
use dml_core::{NodeId, node::ReplicaReport};
use dml_net_protocol::{problem::Problem, routes::CHANGE_PEER};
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
    /// The reason why some other node has no report.
    pub(super) failure: Option<String>,
}

impl Survey {
    pub(super) async fn run(db: &Db, command: Command) -> Result<Self, Problem> {
        let own = local::perform(db, command.clone()).await?;
        let others = own.replicas.active.iter().map(|member| member.id).filter(|id| *id != db.state.me.id);
        let responses = join_all(others.map(async |id| (id, send(db, id, command.clone()).await))).await;
        let mut survey =
            Self { own: own.replicas.clone(), reports: [(db.state.me.id, own)].into(), failure: None };
        for (id, response) in responses {
            match response {
                Ok(report) => drop(survey.reports.insert(id, report)),
                Err(problem) => survey.failure = Some(problem.detail),
            }
        }
        Ok(survey)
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
    let rpc = RpcRequest::post(CHANGE_PEER, JSON, body.into());
    let unreachable = |why: &dyn std::fmt::Display| Problem::unavailable(format!("cannot reach {to}: {why}"));
    let peer = db.state.message_sender.as_ref().and_then(|sender| sender.peer(to));
    let peer = peer.ok_or_else(|| unreachable(&"it is not active"))?;
    let (status, bytes) = call(&peer, &rpc, COMMAND_TIMEOUT).await.map_err(|error| unreachable(&error))?;
    match (status, serde_json::from_slice::<Problem>(&bytes)) {
        (StatusCode::OK, _) => serde_json::from_slice(&bytes).map_err(|error| unreachable(&error)),
        (StatusCode::CONFLICT, Ok(refusal)) => Err(refusal),
        (_, Ok(problem)) => Err(unreachable(&problem)),
        (_, Err(_)) => Err(unreachable(&status)),
    }
}

/// Joins node IDs for a message.
pub(super) fn list(ids: impl IntoIterator<Item = impl ToString>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
