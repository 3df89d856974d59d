//! Health checks of workers.
//!
//! A killed worker cannot report its failure. If it refuses connections or stops responding, its leases are
//! released immediately instead of when they expire. Only a worker that has responded before can be declared
//! dead: one that is unreachable from this node is left to lease expiry. So is one whose probes fail while
//! this node is starved of CPU or the cluster is congested, because the fault may not be the worker's.
//!
//! A node makes a bounded number of probes per second. Workers that have been silent the longest go first.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    pin::pin,
    sync::Weak,
    time::Duration,
};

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

use crate::{DbState, worker_lag::WorkerLag};

/// Interval between rounds of probes.
const INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of probes in a round.
const MAX_PROBES: usize = 32;

/// Timeout for a probe, not counting the time for which this node is stalled.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of timers into which the timeout is divided. One that is late by its own length reveals a stall.
const TIMEOUT_SLICES: u32 = 10;

/// Maximum size of the response, in bytes.
const MAX_RESPONSE_BYTES: usize = 4096;

/// Number of consecutive failed probes after which a worker is declared dead.
const MAX_FAILURES: u32 = 3;

/// The same number when many workers fail together, which suggests overload rather than crashes. It grows to this limit
/// with the number of those workers.
const MAX_CORRELATED_FAILURES: u32 = 15;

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
    /// True if this node stalled, or the cluster was congested, during the probe.
    has_stalled: bool,
}

/// Probes workers until the node is dropped.
pub(super) async fn run(state: Weak<DbState>, dial: Dialer) {
    let mut probed: BTreeMap<String, ProbedWorker> = BTreeMap::new();
    let mut probed_at = BTreeMap::new();
    let mut lag = WorkerLag::default();
    let mut missed = BTreeSet::<String>::new();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(state) = state.upgrade() else { return };
        // Unlike an inspection, a command sees the current time, to which the workers' ages refer.
        let Some(workers) = state.inbox.command(|node| node.workers()).await else { return };
        state.admission.set_workers_lagging(lag.update(&workers, |worker| missed.contains(worker)));
        missed.clear();
        let mut probes = JoinSet::new();
        for (worker, address) in choose_targets(workers, &mut probed, &mut probed_at) {
            let peer = dial.peer(address);
            probes.spawn(async move { (worker, address, probe(&peer).await) });
        }
        while let Some(Ok((worker, address, mut outcome))) = probes.join_next().await {
            if matches!(outcome.response, Err(RpcError::TimedOut(_))) && probed.contains_key(&worker) {
                missed.insert(worker.clone());
            }
            outcome.has_stalled |= state.admission.may_miss_workers();
            if is_dead(&mut probed, &worker, address, outcome) {
                tracing::warn!(%worker, %address, "worker stopped responding; reassigning its work");
                probed.remove(&worker);
                state.inbox.ask(node::Request::Leave { worker, dead: true }).await;
            }
        }
    }
}

/// Chooses the workers for a round of probes: suspects, then new ones, then by the time since their last probe or request.
fn choose_targets(
    workers: Vec<WorkerInfo>,
    probed: &mut BTreeMap<String, ProbedWorker>,
    probed_at: &mut BTreeMap<String, Instant>,
) -> Vec<(String, SocketAddr)> {
    let now = Instant::now();
    let mut current = BTreeMap::new();
    for WorkerInfo { worker, address, age_ms, health, .. } in workers {
        if let Some(address) = address
            && is_valid_node_address(address)
            && age_ms < MAX_AGE_MS
            && health.is_active()
        {
            current.insert(worker, (address, Duration::from_millis(age_ms)));
        }
    }
    probed.retain(|worker, _| current.contains_key(worker));
    probed_at.retain(|worker, _| current.contains_key(worker));
    let mut ranked = Vec::new();
    for (worker, (address, since_request)) in current {
        let since_probe = probed_at.get(&worker).map(|at| now - *at);
        let mut is_suspect = false;
        if let Some(known) = probed.get_mut(&worker) {
            // A worker that has made a request since is alive, however slowly it responds.
            if Some(since_request) < since_probe {
                known.failures = 0;
            }
            is_suspect = known.failures > 0;
        }
        let silence = since_probe.map_or(Duration::MAX, |since_probe| since_probe.min(since_request));
        ranked.push((Reverse((is_suspect, silence)), worker, address));
    }
    ranked.sort_unstable();
    ranked.truncate(MAX_PROBES);
    probed_at.extend(ranked.iter().map(|(_, worker, _)| (worker.clone(), now)));
    ranked.into_iter().map(|(_, worker, address)| (worker, address)).collect()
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
    let suspects = probed.values().filter(|known| known.failures > 0).count() as u32;
    let Some(known) = probed.get_mut(worker).filter(|known| known.address == address) else { return false };
    // A stall may have hit the worker too, if both run on one machine, so the count starts again.
    known.failures = if outcome.has_stalled { 0 } else { known.failures + 1 };
    let refused = matches!(&outcome.response, Err(RpcError::Peer(error)) if error.is_refused());
    refused || known.failures >= suspects.clamp(MAX_FAILURES, MAX_CORRELATED_FAILURES)
}

#[cfg(test)]
mod tests {
    use dml_net_transport::peer::PeerError;

    use super::*;

    /// Runs 20 rounds on workers of which the first `failing` time out from round 0 on. The others make a request every
    /// five rounds, as do those if they are `alive`. Returns the round of each verdict.
    async fn verdict_rounds(workers: u64, failing: u64, alive: bool) -> Vec<u64> {
        let address = SocketAddr::from(([127, 0, 0, 1], 7300));
        let mut probed: BTreeMap<_, _> =
            (0..workers).map(|n| (n.to_string(), ProbedWorker { address, failures: 0 })).collect();
        let mut probed_at = probed.keys().map(|worker| (worker.clone(), Instant::now())).collect();
        let number = |worker: &str| worker.parse::<u64>().unwrap();
        let mut verdicts = Vec::new();
        for round in 0..20 {
            tokio::time::advance(INTERVAL).await;
            let info = |worker: &String| {
                let n = number(worker);
                let age = if alive || n >= failing { (round + n) % 5 } else { round };
                let health = dml_core::swim::Health::Active;
                WorkerInfo {
                    worker: worker.clone(),
                    capacity: 1,
                    leases: 1,
                    age_ms: age * 1000 + 500,
                    address: Some(address),
                    health,
                    resources: None,
                }
            };
            let targets = choose_targets(probed.keys().map(info).collect(), &mut probed, &mut probed_at);
            assert_eq!(targets.len(), probed.len().min(MAX_PROBES));
            for (worker, address) in targets {
                let response =
                    if number(&worker) < failing { Err(RpcError::TimedOut(PROBE_TIMEOUT)) } else { Ok(true) };
                if is_dead(&mut probed, &worker, address, ProbeOutcome { response, has_stalled: false }) {
                    probed.remove(&worker);
                    verdicts.push(round);
                }
            }
        }
        verdicts
    }

    #[tokio::test(start_paused = true)]
    async fn few_probes_find_dead_workers_and_spare_overloaded_ones() {
        assert_eq!(verdict_rounds(10, 1, false).await, [2]);
        assert!(matches!(verdict_rounds(1000, 3, false).await[..], [_, _, ..=7]));
        assert_eq!(verdict_rounds(20, 20, false).await, [14; 20]);
        assert!(verdict_rounds(1000, 250, true).await.is_empty());
    }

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
