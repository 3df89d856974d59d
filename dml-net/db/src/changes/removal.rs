//! The coordination of a removal: an active node is drained, and a dead one is forgotten.

use std::{collections::BTreeMap, net::SocketAddr};

use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
};
use dml_core::{ErrorCode, Node, NodeId, node::RemovalError};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    routes::REMOVE_NODE,
    view::{ChangeState, ChangeView, LedgerState, NewRemoval},
};

use super::{
    check::require_quorum,
    local::{Command, stopped},
    survey::{Survey, list, send},
};
use crate::{Db, authorization::authorize_change};

pub(super) async fn remove(
    State(db): State<Db>,
    headers: HeaderMap,
    Json(request): Json<NewRemoval>,
) -> Result<Json<ChangeView>, Problem> {
    authorize_change(&db, &headers, REMOVE_NODE).await?;
    let (id, is_removed) = resolve(&db, &request.node).await?;
    let survey = Survey::run_on_upgraded(&db, Command::Report).await?;
    let is_active = survey.own.active.iter().any(|member| member.id == id);
    let view = match (request.cancel, is_removed) {
        (true, true) => {
            return Err(refused(format!("{id} has already been removed, which cannot be undone")));
        }
        (true, false) => {
            if is_active {
                send(&db, id, Command::CancelDrain).await?;
            }
            ChangeView::new(ChangeState::Cancelled)
        }
        (false, true) => forget(&db, id).await?,
        (false, false) if is_active => drain(&db, id).await?,
        (false, false) => match hold_back(&db, id, request.force).await? {
            Some(reason) => ChangeView::waiting(reason),
            None => forget(&db, id).await?,
        },
    };
    Ok(Json(literal!(ChangeView { node: Some(id.to_string()), ..view })))
}

/// Returns the ID of the node with this ID or address, and `true` if it has already been removed.
async fn resolve(db: &Db, text: &str) -> Result<(NodeId, bool), Problem> {
    let me = db.state.me;
    let id = text.parse::<NodeId>().ok();
    let lookup = move |node: &Node| {
        let members: Vec<_> = node.members().map(|(member, _)| member).collect();
        (members, node.removed().contains(&me.id), id.filter(|id| node.removed().contains(id)))
    };
    let (members, has_left, removed) = db.state.inbox.inspect(lookup).await.ok_or_else(stopped)?;
    if has_left {
        return Err(Problem::unavailable("this db node has left the cluster"));
    }
    if let Some(id) = removed {
        return Ok((id, true));
    }
    let known = members.into_iter().chain(db.neighbors().into_iter().map(|node| node.member)).chain([me]);
    let known: BTreeMap<NodeId, SocketAddr> = known.map(|member| (member.id, member.address)).collect();
    let address = text.split_once("://").map_or(text, |(_, address)| address).parse().ok();
    let matches = known.into_iter().filter(|(other, at)| Some(*other) == id || Some(*at) == address);
    match matches.map(|(id, _)| id).collect::<Vec<_>>()[..] {
        [id] => Ok((id, false)),
        [] => {
            let shown: String = text.chars().take(64).collect();
            let detail =
                format!("there is no db node '{shown}': give an ID or an address that `dml cluster` lists");
            Err(Problem::of(ErrorCode::UnknownNode, detail))
        }
        ref several => {
            let detail =
                format!("several db nodes have had the address {text}: choose one of {}", list(several));
            Err(Problem::of(ErrorCode::AmbiguousId, detail))
        }
    }
}

/// Starts or continues the drain of an active node, which leaves by itself at the end.
async fn drain(db: &Db, id: NodeId) -> Result<ChangeView, Problem> {
    let report = match send(db, id, Command::Drain).await {
        Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE => {
            return Ok(ChangeView::waiting(problem.detail));
        }
        report => report?,
    };
    let replicas = report.replicas;
    match report.objection {
        Some(objection) if replicas.is_draining => {
            let reason = format!("{objection}: add a db node, or cancel the removal");
            Ok(literal!(ChangeView { replicas_left: replicas.handoffs, ..ChangeView::waiting(reason) }))
        }
        Some(objection) => Err(refused(format!(
            "cannot remove {id}: {objection}; add a db node first, or restart or remove those that are down"
        ))),
        None if replicas.handoffs > 0 => Ok(ChangeView::moving(replicas.handoffs, replicas.handoff_bytes)),
        None => {
            let reason = require_quorum(&db.state.ledger.view().await).err();
            Ok(ChangeView::waiting(reason.unwrap_or_else(|| format!("{id} is drained, and is leaving"))))
        }
    }
}

/// Returns the reason to wait before an inactive node is forgotten, or an error if forgetting it is unsafe.
async fn hold_back(db: &Db, id: NodeId, force: bool) -> Result<Option<String>, Problem> {
    let survey = Survey::run_on_upgraded(db, Command::CheckForget(id)).await?;
    // Even `force` must not cut off a node that others can still reach.
    if let Err(reason) = survey.require_agreement() {
        return Ok(Some(reason));
    }
    if force {
        return Ok(None);
    }
    let objections = || survey.reports.values().filter_map(|report| report.objection.as_ref());
    // One node that knows what the dead node held is enough.
    let is_decisive = |objection: &&RemovalError| {
        !matches!(objection, RemovalError::UnknownReplicas(_)) || objections().count() == survey.reports.len()
    };
    if let Some(objection) = objections().find(is_decisive) {
        return Err(refused(format!(
            "cannot remove {id}: {objection}; restart or replace it first, or use --force if its disk is lost for good"
        )));
    }
    let ledger = db.state.ledger.view().await;
    Ok(survey.require_repaired().and_then(|()| require_quorum(&ledger)).err())
}

/// Has every active node forget a node, and waits for the ledger's leader to remove it from the members.
async fn forget(db: &Db, id: NodeId) -> Result<ChangeView, Problem> {
    if let Some(failure) = Survey::run_on_upgraded(db, Command::Forget(id)).await?.failure {
        return Ok(ChangeView::waiting(failure));
    }
    // A ledger without a majority cannot change. It removes the node when it has one again, or is recovered.
    let ledger = db.state.ledger.view().await;
    if ledger.state == LedgerState::Ready && ledger.members.iter().any(|member| member.node == id.to_string())
    {
        return Ok(ChangeView::waiting(format!("the ledger is removing {id} from its members")));
    }
    Ok(ChangeView::new(ChangeState::Done))
}

fn refused(detail: String) -> Problem {
    Problem::of(ErrorCode::RemovalRefused, detail)
}
