//! Health checks of workers.
//!
//! A killed worker cannot report its failure. If it refuses connections or stops responding, its leases are
//! released immediately instead of when they expire. Only a worker that has responded before can be declared
//! dead: one that is unreachable from this node is left to lease expiry. So is one whose probes fail while
//! this node is starved of CPU, because the fault may be local.

use std::{collections::BTreeMap, net::SocketAddr, pin::pin, sync::Weak, time::Duration};

use axum::body::Body;
use dml_core::node::{self, WorkerInfo};
use dml_net_transport::{
    discovery::address_cache::is_valid_node_address,
    peer::{Dialer, Peer},
    rpc::RpcError,
};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, timeout_at},
};

use crate::DbState;

/// Interval between probes of a worker.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for a probe, not counting the time for which this node is stalled.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of timers into which the timeout is divided. One that is late by its own length reveals a stall.
const TIMEOUT_SLICES: u32 = 10;

/// Maximum size of the response, in bytes.
const MAX_RESPONSE_BYTES: usize = 4096;

/// Number of consecutive failed probes after which a worker is declared dead.
const MAX_FAILURES: u32 = 3;

/// A worker that has been out of contact this long is not probed: it has no leases left, or now uses another
/// db node.
const MAX_AGE_MS: u64 = 60_000;

/// A worker that has responded to a probe, and the number of failed probes since.
struct ProbedWorker {
    address: SocketAddr,
    failures: u32,
}

/// The outcome of one probe.
struct ProbeOutcome {
    /// True if the worker reports that it is healthy.
    response: Result<bool, RpcError>,
    /// True if this node stalled during the probe.
    has_stalled: bool,
}

/// Probes workers until the node is dropped.
pub(super) async fn run(state: Weak<DbState>, dial: Dialer) {
    let mut probed: BTreeMap<String, ProbedWorker> = BTreeMap::new();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(state) = state.upgrade() else { return };
        let Some(workers) = state.inbox.inspect(|node| node.workers()).await else { return };
        let is_current = |worker: &WorkerInfo| worker.age_ms < MAX_AGE_MS && worker.health.is_active();
        let current = workers.into_iter().filter(is_current);
        let current: Vec<WorkerInfo> =
            current.filter(|worker| worker.address.is_some_and(is_valid_node_address)).collect();
        probed.retain(|name, _| current.iter().any(|worker| worker.worker == *name));
        let mut probes = JoinSet::new();
        for worker in current {
            let Some(address) = worker.address else { continue };
            let peer = dial.peer(address);
            probes.spawn(async move { (worker.worker, address, probe(&peer).await) });
        }
        while let Some(Ok((worker, address, outcome))) = probes.join_next().await {
            if is_dead(&mut probed, &worker, address, outcome) {
                tracing::warn!(%worker, %address, "worker stopped responding; reassigning its work");
                probed.remove(&worker);
                state.inbox.ask(node::Request::Leave { worker, dead: true }).await;
            }
        }
    }
}

/// Probes a worker, and watches for stalls of this node in the meantime.
async fn probe(peer: &Peer) -> ProbeOutcome {
    let slice = PROBE_TIMEOUT / TIMEOUT_SLICES;
    let mut check = pin!(check_health(peer));
    let mut has_stalled = false;
    for _ in 0..TIMEOUT_SLICES {
        let deadline = Instant::now() + slice;
        let response = timeout_at(deadline, &mut check).await;
        has_stalled |= Instant::now() > deadline + slice;
        if let Ok(response) = response {
            return ProbeOutcome { response, has_stalled };
        }
    }
    ProbeOutcome { response: Err(RpcError::TimedOut(PROBE_TIMEOUT)), has_stalled }
}

/// Returns true if the worker reports that it is healthy.
async fn check_health(peer: &Peer) -> Result<bool, RpcError> {
    let request = Request::get("/healthz").body(Body::empty()).expect("valid request");
    let response = peer.call(request).await?;
    let is_success = response.status().is_success();
    // Read the body so that the connection can be reused, but limit it, since a health response is short.
    let _ = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    Ok(is_success)
}

/// Records the outcome of a probe. Returns true if the worker should be declared dead.
fn is_dead(
    probed: &mut BTreeMap<String, ProbedWorker>,
    worker: &str,
    address: SocketAddr,
    outcome: ProbeOutcome,
) -> bool {
    if let Ok(is_healthy) = outcome.response {
        if is_healthy {
            probed.insert(worker.into(), ProbedWorker { address, failures: 0 });
        }
        return false;
    }
    let Some(known) = probed.get_mut(worker).filter(|known| known.address == address) else { return false };
    // A stall may have hit the worker too, if both run on one machine, so the count starts again.
    known.failures = if outcome.has_stalled { 0 } else { known.failures + 1 };
    let refused = matches!(&outcome.response, Err(RpcError::Peer(error)) if error.is_refused());
    refused || known.failures >= MAX_FAILURES
}

#[cfg(test)]
mod tests {
    use dml_net_transport::peer::PeerError;

    use super::*;

    #[test]
    fn only_a_worker_that_has_responded_can_be_declared_dead() {
        let mut probed = BTreeMap::new();
        let at = SocketAddr::from(([127, 0, 0, 1], 7300));
        let on_time = |response| ProbeOutcome { response, has_stalled: false };
        let refused = || on_time(Err(RpcError::Peer(PeerError::Refused { address: at.to_string() })));
        let timed_out = || on_time(Err(RpcError::TimedOut(PROBE_TIMEOUT)));
        assert!(!is_dead(&mut probed, "w", at, refused()), "perhaps it is only unreachable from here");
        assert!(!is_dead(&mut probed, "w", at, on_time(Ok(true))));
        assert!(is_dead(&mut probed, "w", at, refused()));
        assert!(!is_dead(&mut probed, "w", SocketAddr::from(([127, 0, 0, 1], 9)), refused()), "it has moved");
        assert!(!is_dead(&mut probed, "w", at, on_time(Ok(true))));
        assert_eq!([(); 3].map(|()| is_dead(&mut probed, "w", at, timed_out())), [false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn probes_that_fail_during_a_stall_do_not_count() {
        let at = SocketAddr::from(([127, 0, 0, 1], 7300));
        let silent = Peer::router(axum::Router::new().fallback(std::future::pending::<()>));
        let mut probed = BTreeMap::from([("w".into(), ProbedWorker { address: at, failures: 0 })]);
        let mut verdicts = Vec::new();
        for stall_ms in [0, 0, 5_000, 300, 300, 0, 0, 0] {
            let stall = tokio::time::advance(Duration::from_millis(stall_ms));
            let (outcome, ()) = tokio::join!(biased; probe(&silent), stall);
            verdicts.push(is_dead(&mut probed, "w", at, outcome));
        }
        assert_eq!(verdicts, [false, false, false, false, false, false, false, true]);
        let response = Err(RpcError::Peer(PeerError::Refused { address: at.to_string() }));
        probed.insert("w".into(), ProbedWorker { address: at, failures: 0 });
        let refused = ProbeOutcome { response, has_stalled: true };
        assert!(is_dead(&mut probed, "w", at, refused), "a stall cannot cause a refusal");
    }
}
