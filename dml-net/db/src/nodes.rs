//! A db node's `GET /v1/nodes` handler. It lists all nodes as this node sees them or, on request, as each db
//! node reports itself.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use axum::extract::{Query, State};
use dml_core::{Node, NodeId, node::Request, swim::Health};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    view::{DiskView, NodeList, NodeView, Page},
};
use dml_net_transport::{
    peer::Peer,
    rpc::{RpcRequest, call},
};
use futures_util::future::join_all;
use serde::Deserialize;

use crate::{
    Db,
    membership::{Membership, Neighbor},
};

/// Timeout for another db node to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Query parameters that select the nodes to query.
#[derive(Deserialize)]
pub(super) struct NodesQuery {
    /// If true, report only this node.
    #[serde(default)]
    here: bool,
    /// If true, query each active db node for its own status.
    #[serde(default)]
    each: bool,
    /// If true, leave out the workers. Every worker polls this route, so listing them would take quadratic time.
    #[serde(default)]
    dbs: bool,
}

pub(super) async fn list(
    State(db): State<Db>,
    Query(query): Query<NodesQuery>,
) -> Result<Json<NodeList<NodeView>>, Problem> {
    let stopped = || Problem::unavailable("this db node has stopped");
    let mut items = vec![local_status(&db).await.ok_or_else(stopped)?];
    if !query.here {
        let others = other_members(&db).await.ok_or_else(stopped)?;
        let ids: Vec<_> = others.iter().map(|other| other.member.id).collect();
        let loads =
            db.state.inbox.inspect(move |node| ids.iter().map(|id| node.load(*id)).collect::<Vec<_>>());
        let loads = loads.await.ok_or_else(stopped)?;
        let views = others.iter().zip(loads).map(async |(other, load)| {
            let id = other.member.id;
            let address = Some(other.member.address);
            let view = NodeView::db(&id.to_string(), address, other.health, load, other.age);
            let peer = db.state.message_sender.as_ref().filter(|_| query.each && view.active);
            match peer.and_then(|message_sender| message_sender.peer(id)) {
                Some(peer) => {
                    NodeView { age_ms: view.age_ms, ..remote_status(&peer, &view.id).await.unwrap_or(view) }
                }
                None => view,
            }
        });
        items.extend(join_all(views).await);
    }
    if query.each {
        let heard = db.state.membership.as_ref().map(heard_members).unwrap_or_default();
        let health = db.state.inbox.inspect(move |node| {
            let may_lag = may_lag(node, &heard);
            (
                Vec::from_iter(node.slow_nodes()),
                may_lag || node.may_lack_resources(),
                may_lag || node.may_lack_segments(),
            )
        });
        let (slow, lacks_resources, lacks_segments) = health.await.ok_or_else(stopped)?;
        items[0].lacks_resources = lacks_resources;
        items[0].has_all_logs = lacks_resources && !lacks_segments;
        items.iter_mut().for_each(|item| item.slow_disk = slow.iter().any(|id| id.to_string() == item.id));
    }
    if !query.here && !query.dbs {
        let workers = db.state.inbox.ask(Request::Workers).await;
        items.extend(workers.and_then(NodeView::workers).ok_or_else(stopped)?);
    }
    let has_removals = db.state.membership.as_ref().is_some_and(Membership::has_removals);
    Ok(Json(NodeList { page: Page { items, next_cursor: None }, has_removals }))
}

/// Returns the members that this node has heard from since it started.
fn heard_members(membership: &Membership) -> BTreeSet<NodeId> {
    // Read first, so that the age of a member that was never heard from is at least this.
    let uptime = membership.uptime();
    let heard = membership.nodes().into_iter().filter(|other| other.age < uptime);
    heard.map(|other| other.member.id).collect()
}

/// Returns `true` if at least half of the members have been away since this node started. They may have acknowledged
/// writes while it was down, which no active node knows of.
fn may_lag(node: &Node, heard: &BTreeSet<NodeId>) -> bool {
    let replaced = node.replaced_members();
    let others = Vec::from_iter(node.members().filter(|(member, _)| !replaced.contains(&member.id)));
    let away = others.iter().filter(|(member, is_active)| !is_active && !heard.contains(&member.id));
    2 * away.count() > others.len()
}

/// Returns the other db nodes. In a shared cluster, those include the members that have been away since before this one joined.
async fn other_members(db: &Db) -> Option<Vec<Neighbor>> {
    let Some(membership) = db.state.membership.as_ref().filter(|_| db.is_full_member()) else {
        return Some(db.neighbors());
    };
    let members = db.state.inbox.inspect(|node| Vec::from_iter(node.members())).await?;
    let mut others = db.neighbors();
    for (member, is_active) in members {
        if !is_active && others.iter().all(|other| other.member.id != member.id) {
            others.push(Neighbor { member, health: Health::Failed, age: membership.uptime() });
        }
    }
    others.sort_by_key(|other| other.member.id);
    Some(others)
}

/// Counts a stopped member as failed once another has its address. It is not just restarting, so it needs an alert.
pub(super) fn mark_displaced(nodes: &mut [Neighbor], own: SocketAddr) {
    let active = nodes.iter().filter(|node| node.health.is_active());
    let taken: Vec<SocketAddr> = active.map(|node| node.member.address).chain([own]).collect();
    for node in nodes {
        if node.health == Health::Left && taken.contains(&node.member.address) {
            node.health = Health::Failed;
        }
    }
}

/// Fetches the status that another node reports for itself, unless a third one has taken its address.
async fn remote_status(peer: &Peer, id: &str) -> Option<NodeView> {
    let (_, bytes) = call(peer, &RpcRequest::get("/v1/nodes?here=true"), STATUS_TIMEOUT).await.ok()?;
    serde_json::from_slice::<Page<NodeView>>(&bytes).ok()?.items.pop().filter(|view| view.id == id)
}

/// Returns this node's status, or `None` if it has stopped.
async fn local_status(db: &Db) -> Option<NodeView> {
    let stats = db.state.inbox.inspect(|node| node.stats()).await?;
    let address = db.state.membership.is_some().then_some(db.state.me.address);
    Some(NodeView {
        under_replicated: Some(stats.under_replicated),
        pieces: Some(stats.done.pieces),
        repeated: Some(stats.done.repeated),
        disk: disk(db).await,
        ..NodeView::db(db.id(), address, Health::Active, stats.data, Duration::ZERO)
    })
}

/// Returns this node's disk usage, or `None` if it is unknown.
pub(super) async fn disk(db: &Db) -> Option<DiskView> {
    let space = db.state.blobs.disk_space().await.ok()??;
    Some(DiskView { free: space.free, total: space.total, full: space.free < db.state.keep_free })
}
