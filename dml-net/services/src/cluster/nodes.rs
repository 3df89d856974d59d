//! The nodes of the cluster, the placement of resources, and readiness.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use dml_core::{
    Digest, Job, Parent, RecordKind, Requirements, Scope,
    node::{RecordEntry, Request, Response},
    swim::Health,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{HolderView, LeaseView, MachinesView, NodeView, Page, RoutingView},
};

use super::Cluster;
use crate::{
    Context, Requester,
    lookup::{
        check_name, db_request, fetch_family, is_disconnected, resolve_id, unexpected_response,
        unreachable_hint, without_owner,
    },
};

#[compile_once]
impl Cluster<'_> {
    /// Lists the nodes as reported by a db node or, if none responds, the db nodes that this worker knows.
    pub async fn nodes(&self, user: &Requester) -> Result<Page<NodeView>, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let items = match cx.worker.link.cluster().await {
            Ok(items) => items,
            Err(_) => known_db_nodes(&cx),
        };
        Ok(Page { items, next_cursor: None })
    }

    /// Lists the machines that have shared or joined the cluster.
    pub async fn machines(&self, user: &Requester) -> Result<MachinesView, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        Ok(cx.worker.link.machines().await?)
    }

    /// Returns a resource's replicas, owner and leases.
    pub async fn routing(&self, user: &Requester, id_or_name: &str) -> Result<RoutingView, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let id = resolve_any_id(&cx, id_or_name).await?;
        let Response::Route(route) = db_request(&cx, Request::Route { id }).await? else {
            return Err(unexpected_response());
        };
        let (leases, waiting) = tokio::join!(
            db_request(&cx, Request::Leases { id: route.root }),
            waiting_classes(&cx, route.root)
        );
        let waiting = waiting.unwrap_or_default();
        let leases = match leases {
            Ok(Response::Leases(leases)) => leases,
            Ok(_) => return Err(unexpected_response()),
            // The replicas can be reported even if the owner does not respond.
            Err(_) => Vec::new(),
        };
        let is_relevant = |slot: &dml_core::lease::Slot| id == route.root || slot.job == id;
        Ok(RoutingView {
            id,
            root: route.root,
            owner: route.owner.map(|owner| owner.to_string()),
            copies: route.holders.iter().filter(|holder| holder.active).count() as u32,
            factor: route.factor,
            holders: route.holders.into_iter().map(HolderView::new).collect(),
            leases: leases.into_iter().filter(|lease| is_relevant(&lease.slot)).map(LeaseView::new).collect(),
            waiting,
        })
    }

    /// Reports readiness: a db node responds and this worker is not shutting down.
    pub async fn check_ready(&self, user: &Requester) -> Result<(), Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        if cx.worker.is_stopping() {
            return Err(Problem::unavailable("this worker is shutting down"));
        }
        match tokio::time::timeout(READINESS_TIMEOUT, db_request(&cx, Request::Workers)).await {
            Ok(response) => response.map(drop),
            Err(_) => Err(Problem::unavailable("no db node responded in time")),
        }
    }
}

fn known_db_nodes(cx: &Context) -> Vec<NodeView> {
    let view =
        |(n, (id, address, active, age)): (usize, (Option<String>, Option<String>, bool, Duration))| {
            let socket_addr: Option<SocketAddr> =
                address.as_deref().and_then(|address| address.trim_start_matches("http://").parse().ok());
            let name = id.or(address).unwrap_or_else(|| format!("db-{n}"));
            NodeView::db(&name, socket_addr, if active { Health::Active } else { Health::Failed }, 0, age)
        };
    cx.worker.link.nodes().into_iter().enumerate().map(view).collect()
}

/// Returns the distinct requirements of a resource's jobs that are needed and have no lease.
async fn waiting_classes(cx: &Context, root: Digest) -> Option<Vec<Requirements>> {
    let entries = fetch_family(cx, root).await.ok()?;
    let record = &entries.first()?.record;
    let requirements = record.names.metadata().requirements();
    let jobs: BTreeMap<Digest, &Job> =
        entries.iter().filter_map(|entry| Some((entry.id, entry.record.job()?))).collect();
    let parent = Parent::of(record.body.as_ref()?);
    let needed =
        parent.map(|parent| parent.needed_jobs(root, jobs.keys().copied(), |id| jobs.get(id).copied()));
    let is_waiting = |entry: &&RecordEntry| {
        entry.leased == 0 && needed.as_ref().is_none_or(|needed| needed.contains(&entry.id))
    };
    let waiting =
        entries.iter().filter(is_waiting).filter_map(|entry| entry.record.job()).filter(|job| job.is_open());
    let classes: BTreeSet<Requirements> = waiting.map(|job| requirements.of_job(&job.spec.role)).collect();
    Some(classes.into_iter().collect())
}

/// Resolves a name or ID prefix of any resource kind. A full ID, including a job's, is returned unchecked.
pub(super) async fn resolve_any_id(cx: &Context, id_or_name: &str) -> Result<Digest, Problem> {
    if let Ok(id) = id_or_name.parse() {
        return Ok(id);
    }
    // A model's name has the form TRAINING/MODEL.
    for name in without_owner(id_or_name).splitn(2, '/') {
        check_name(name)?;
    }
    // A slow db node makes the lookup for one kind inconclusive, but another kind may still match. Report the
    // 503 only if none does.
    let mut inconclusive = None;
    for kind in [
        RecordKind::Training,
        RecordKind::Study,
        RecordKind::Dataset,
        RecordKind::Model,
        RecordKind::Prediction,
    ] {
        match resolve_id(cx, kind, id_or_name).await {
            Err(problem) if problem.status == 404 => {}
            Err(problem) if problem.status == 503 && !is_disconnected(cx) => inconclusive = Some(problem),
            found => return found,
        }
    }
    let kinds = "training, study, dataset, model or prediction";
    let not_found =
        || Problem::not_found(format!("there is no {kinds} '{id_or_name}'{}", unreachable_hint(cx)));
    Err(inconclusive.unwrap_or_else(not_found))
}

/// Time limit of the readiness check. Each db node that drops packets delays the check by seconds, and a client takes a
/// worker for dead if its probe has no response within 5 s.
const READINESS_TIMEOUT: Duration = Duration::from_secs(4);
