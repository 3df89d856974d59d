//! Checks of cluster state, made by querying the nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Error,
    net::SocketAddr,
    time::{Duration, Instant},
};

use dml_core::{
    Digest, RecordKind,
    node::{Call, Request, Response, Route},
};
use dml_net::view::{LeaseView, ModelView, NodeView, Page, Role, RoutingView};

use super::http;

/// Polls `check` until it succeeds and returns the elapsed time. Panics if it still fails after `limit`.
#[track_caller]
pub(crate) fn until(limit: Duration, what: &str, mut check: impl FnMut() -> Result<(), String>) -> Duration {
    let start = Instant::now();
    loop {
        let asked = start.elapsed();
        match check() {
            Ok(()) => return start.elapsed(),
            Err(why) => assert!(asked < limit, "not within {limit:?}: {what}: {why}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sends a request to a db node's state machine.
pub(crate) fn ask(db: SocketAddr, request: &Request) -> Result<Response, String> {
    let body = serde_json::to_vec(&Call::of_cluster(request.clone())).unwrap();
    http::post(db, "/v1/ask", &body).map_err(|error| format!("{db}: {error}"))
}

/// Returns the cluster's nodes as seen by `node`.
pub(crate) fn nodes(node: SocketAddr) -> Result<Vec<NodeView>, Error> {
    http::get::<Page<NodeView>>(node, "/v1/nodes").map(|page| page.items)
}

/// Checks that each of these db nodes considers exactly these nodes active, under their current IDs.
pub(crate) fn membership_converged(dbs: &[SocketAddr]) -> Result<(), String> {
    let mut expected = BTreeSet::new();
    let mut seen = Vec::new();
    for db in dbs {
        let nodes = nodes(*db).map_err(|error| format!("{db}: {error}"))?;
        // Each node lists itself first.
        expected.insert((nodes[0].id.clone(), db.to_string()));
        let active = nodes.into_iter().filter(|node| node.role == Role::Db && node.active);
        seen.push(active.map(|node| (node.id, node.address.unwrap_or_default())).collect::<BTreeSet<_>>());
    }
    match dbs.iter().zip(seen).find(|(_, active)| *active != expected) {
        Some((db, active)) => Err(format!("{db} considers {active:?} active, expected {expected:?}")),
        None => Ok(()),
    }
}

/// Returns a resource's routing information as reported by a worker.
pub(crate) fn routing(worker: SocketAddr, name: &str) -> Result<RoutingView, String> {
    http::get(worker, &format!("/v1/routing/{name}")).map_err(|error| format!("{worker}: {error}"))
}

/// Returns whether the work of a lease is finished, according to a db node.
pub(crate) fn is_done(db: SocketAddr, root: Digest, lease: &LeaseView) -> Result<bool, String> {
    let Response::Family { entries, .. } = ask(db, &Request::Watch { id: root, seen: 0, wait_ms: 0 })? else {
        return Err(format!("{db} does not find {root}"));
    };
    let job = entries.iter().find(|entry| entry.id == lease.job).and_then(|entry| entry.record.job());
    let Some(job) = job else { return Err(format!("{db} does not find the job {}", lease.job)) };
    let unit_done = lease.unit.is_some_and(|unit| job.progress.units.contains_key(&unit));
    Ok(job.is_finished() || job.progress.round > lease.round || unit_done)
}

/// Checks that every active holder of a dataset, according to a db node, has all its chunks intact.
pub(crate) fn verify_replicas(db: SocketAddr, id: Digest) -> Result<(), String> {
    let Response::Family { entries, .. } = ask(db, &Request::Watch { id, seen: 0, wait_ms: 0 })? else {
        return Err(format!("{db} does not find {id}"));
    };
    let Some(dataset) = entries[0].record.dataset() else {
        return Err(format!("{id} is not a dataset"));
    };
    for holder in route(db, id)?.holders.iter().filter(|holder| holder.active) {
        let address = holder.address.ok_or_else(|| format!("the address of {} is unknown", holder.node))?;
        for chunk in &dataset.chunks {
            let path = format!("/v1/blobs/{}?here=true", chunk.digest);
            let response = http::send(address, "GET", &path, "text/plain", &[], Duration::from_secs(5));
            let (status, bytes) = response.map_err(|error| format!("{address}: {error}"))?;
            if status != 200 || Digest::of(&bytes) != chunk.digest {
                return Err(format!(
                    "{address} is listed as a holder of {id} but lacks chunk {}: {status}",
                    chunk.digest
                ));
            }
        }
    }
    Ok(())
}

/// Downloads every model, verifies its digest and returns the number of models.
pub(crate) fn verify_models(worker: SocketAddr) -> Result<usize, String> {
    let failed = |error: Error| format!("{worker}: {error}");
    let models: Page<ModelView> = http::get(worker, "/v1/models?limit=1000").map_err(failed)?;
    for model in &models.items {
        let path = format!("/v1/models/{}/download?format=native", model.id);
        let response = http::send(worker, "GET", &path, "text/plain", &[], Duration::from_secs(5));
        let (status, bytes) = response.map_err(failed)?;
        if Digest::of(&bytes) != model.digest {
            return Err(format!("{status}: model {} does not match its digest", model.name));
        }
    }
    Ok(models.items.len())
}

fn route(db: SocketAddr, id: Digest) -> Result<Route, String> {
    let response = ask(db, &Request::Route { id })?;
    let Response::Route(route) = response else {
        return Err(format!("{db} has no route to {id}: {response:?}"));
    };
    Ok(route)
}

/// Returns the number of active replicas of a resource, according to a db node.
pub(crate) fn replica_count(db: SocketAddr, id: Digest) -> Result<usize, String> {
    Ok(route(db, id)?.holders.iter().filter(|holder| holder.active).count())
}

/// Waits until each resource has `wanted` replicas, according to a db node. A resource that has reached the
/// count is not checked again.
#[track_caller]
pub(crate) fn until_replicated(
    limit: Duration,
    db: SocketAddr,
    ids: impl IntoIterator<Item = Digest>,
    wanted: usize,
) -> Duration {
    let mut open: Vec<Digest> = ids.into_iter().collect();
    until(limit, &format!("{wanted} replicas of everything"), || {
        while let Some(id) = open.last() {
            match replica_count(db, *id)? {
                enough if enough >= wanted => open.pop(),
                few => {
                    return Err(format!(
                        "{few} replicas of {id}, and {} more resources to check",
                        open.len() - 1
                    ));
                }
            };
        }
        Ok(())
    })
}

/// Returns the IDs of all records of one kind that a db node knows.
pub(crate) fn all_ids(db: SocketAddr, kind: RecordKind) -> Result<BTreeSet<Digest>, String> {
    let mut ids = BTreeSet::new();
    let mut after = None;
    loop {
        let page = ask(db, &Request::List { kind, after, limit: 1000, search: None })?;
        let Response::Page { entries, next, .. } = page else { return Err(format!("{db}: {page:?}")) };
        ids.extend(entries.into_iter().map(|entry| entry.id));
        after = next;
        if after.is_none() {
            return Ok(ids);
        }
    }
}

/// Checks that the db nodes know the same records of these kinds, with the same owners and holders.
pub(crate) fn agree(dbs: &[SocketAddr], kinds: &[RecordKind]) -> Result<(), String> {
    let known = |db: SocketAddr| -> Result<_, String> {
        let mut routes = BTreeMap::new();
        for kind in kinds {
            for id in all_ids(db, *kind)? {
                let route = route(db, id)?;
                // Ignore inactive holders: a node that joined later need not know a permanently removed one.
                let holders = route.holders.iter().filter(|holder| holder.active).map(|holder| holder.node);
                routes.insert((kind, id), (route.owner, holders.collect::<BTreeSet<_>>()));
            }
        }
        Ok(routes)
    };
    let first = known(dbs[0])?;
    for db in &dbs[1..] {
        let other = known(*db)?;
        for (what, expected_route) in &first {
            if other.get(what) != Some(expected_route) {
                return Err(format!(
                    "{what:?}: {expected_route:?} at {}, {:?} at {db}",
                    dbs[0],
                    other.get(what)
                ));
            }
        }
        if other.len() != first.len() {
            return Err(format!("{} records at {}, {} at {db}", first.len(), dbs[0], other.len()));
        }
    }
    Ok(())
}
