//! `/v1/nodes`, `/v1/routing` and readiness.

use std::{net::SocketAddr, time::Duration};

use axum::extract::{Path, State};
use dml_core::{
    Digest, Kind,
    node::{Request, Response},
    swim::Health,
};

use super::{
    extract::check_name,
    lookup::{db_request, is_disconnected, resolve_id, unexpected_response, unreachable_hint},
    state::ApiState,
};
use crate::protocol::{
    json::Json,
    problem::Problem,
    view::{HolderView, LeaseView, NodeView, Page, RoutingView},
};

/// The cluster as this worker sees it: what a db node says, or, while none answers, which ones were known.
pub(super) async fn list(State(api): State<ApiState>) -> Json<Page<NodeView>> {
    let items = match api.worker.link.cluster().await {
        Ok(items) => items,
        Err(_) => known(&api),
    };
    Json(Page { items, next_cursor: None })
}

fn known(api: &ApiState) -> Vec<NodeView> {
    let view =
        |(n, (id, address, active, age)): (usize, (Option<String>, Option<String>, bool, Duration))| {
            let place: Option<SocketAddr> =
                address.as_deref().and_then(|address| address.trim_start_matches("http://").parse().ok());
            let name = id.or(address).unwrap_or_else(|| format!("db-{n}"));
            NodeView::db(&name, place, if active { Health::Active } else { Health::Failed }, 0, age)
        };
    api.worker.link.nodes().into_iter().enumerate().map(view).collect()
}

/// Where something is, who owns it, and who works on it.
pub(super) async fn route(
    State(api): State<ApiState>,
    Path(text): Path<String>,
) -> Result<Json<RoutingView>, Problem> {
    let id = named(&api, &text).await?;
    let Response::Route(route) = db_request(&api, Request::Route { id }).await? else {
        return Err(unexpected_response());
    };
    let leases = match db_request(&api, Request::Leases { id: route.root }).await {
        Ok(Response::Leases(leases)) => leases,
        Ok(_) => return Err(unexpected_response()),
        // Where it is can be told although its owner does not answer.
        Err(_) => Vec::new(),
    };
    let of_it = |slot: &dml_core::lease::Slot| id == route.root || slot.job == id;
    Ok(Json(RoutingView {
        id,
        root: route.root,
        owner: route.owner.map(|owner| owner.to_string()),
        copies: route.holders.iter().filter(|holder| holder.active).count() as u32,
        factor: route.factor,
        holders: route.holders.into_iter().map(HolderView::new).collect(),
        leases: leases.into_iter().filter(|lease| of_it(&lease.slot)).map(LeaseView::new).collect(),
    }))
}

/// The id of anything that a user named: an id is taken as it is, also that of a job.
async fn named(api: &ApiState, text: &str) -> Result<Digest, Problem> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    // A model is called after its training: TRAINING/MODEL.
    for name in text.splitn(2, '/') {
        check_name(name)?;
    }
    // While a db node is slow to answer, what is not found of one kind may be there; of another it may be at hand.
    let mut unsure = None;
    for kind in [Kind::Training, Kind::Study, Kind::Dataset, Kind::Model, Kind::Prediction] {
        match resolve_id(api, kind, text).await {
            Err(problem) if problem.status == 404 => {}
            Err(problem) if problem.status == 503 && !is_disconnected(api) => unsure = Some(problem),
            found => return found,
        }
    }
    let kinds = "training, study, dataset, model or prediction";
    let nowhere = || Problem::not_found(format!("there is no {kinds} '{text}'{}", unreachable_hint(api)));
    Err(unsure.unwrap_or_else(nowhere))
}

/// Ready: a db node answers, and this worker is not about to end.
pub(super) async fn ready(State(api): State<ApiState>) -> Result<&'static str, Problem> {
    if api.worker.is_stopping() {
        return Err(Problem::unavailable("this worker is about to end"));
    }
    db_request(&api, Request::Workers).await.map(|_| "ready\n")
}
