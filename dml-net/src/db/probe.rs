//! Asking workers whether they are alive. A worker that was killed cannot say so; when it refuses connections or is
//! silent for long, its leases are free at once, not only when they run out. Only a worker that answered before is
//! thought dead: one that cannot be reached from here is left to its leases.

use std::{collections::BTreeMap, net::SocketAddr, sync::Weak, time::Duration};

use axum::body::Body;
use dml_core::node::{self, WorkerInfo};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use tokio::{task::JoinSet, time::MissedTickBehavior};

use super::DbState;
use crate::{
    discovery::address_cache::is_valid_node_address,
    transport::{
        peer::{Dialer, Peer},
        rpc::RpcError,
    },
};

/// How often a worker is asked.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long it may take to answer.
const QUIET: Duration = Duration::from_secs(1);

/// The longest answer, in bytes.
const LONGEST: usize = 4096;

/// After so many silences it is dead.
const SILENCES: u32 = 3;

/// Who said nothing for so long has no leases any more, or is of another node now.
const CURRENT_MS: u64 = 60_000;

/// A worker that answered, and how often it did not since.
struct Answered {
    address: SocketAddr,
    silences: u32,
}

/// Asks workers until the node is gone.
pub(super) async fn run(state: Weak<DbState>, dial: Dialer) {
    let mut answered: BTreeMap<String, Answered> = BTreeMap::new();
    let mut turns = tokio::time::interval(INTERVAL);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turns.tick().await;
        let Some(state) = state.upgrade() else { return };
        let Some(workers) = state.inbox.inspect(|node| node.workers()).await else { return };
        let is_current = |worker: &WorkerInfo| worker.age_ms < CURRENT_MS && worker.health.is_active();
        let current = workers.into_iter().filter(is_current);
        let current: Vec<WorkerInfo> =
            current.filter(|worker| worker.address.is_some_and(is_valid_node_address)).collect();
        answered.retain(|name, _| current.iter().any(|worker| worker.worker == *name));
        let mut probes = JoinSet::new();
        for worker in current {
            let Some(address) = worker.address else { continue };
            let peer = dial.peer(address);
            probes.spawn(async move {
                let asked = tokio::time::timeout(QUIET, is_well(&peer));
                (worker.worker, address, asked.await.unwrap_or(Err(RpcError::TimedOut(QUIET))))
            });
        }
        while let Some(Ok((worker, address, outcome))) = probes.join_next().await {
            if is_dead(&mut answered, &worker, address, outcome) {
                tracing::warn!(%worker, %address, "a worker does not answer any more: its work goes to others");
                answered.remove(&worker);
                state.inbox.ask(node::Request::Leave { worker, dead: true }).await;
            }
        }
    }
}

/// What a worker says of itself.
async fn is_well(peer: &Peer) -> Result<bool, RpcError> {
    let request = Request::get("/healthz").body(Body::empty()).expect("a plain path");
    let answer = peer.call(request).await?;
    let is_success = answer.status().is_success();
    // To its end, so that the connection can be used again; but what is long is no such answer.
    let _ = Limited::new(answer.into_body(), LONGEST).collect().await;
    Ok(is_success)
}

/// Whether a worker must be thought dead, after this answer or silence.
fn is_dead(
    answered: &mut BTreeMap<String, Answered>,
    worker: &str,
    address: SocketAddr,
    outcome: Result<bool, RpcError>,
) -> bool {
    if let Ok(good) = outcome {
        if good {
            answered.insert(worker.into(), Answered { address, silences: 0 });
        }
        return false;
    }
    let Some(known) = answered.get_mut(worker).filter(|known| known.address == address) else { return false };
    known.silences += 1;
    let refused = matches!(&outcome, Err(RpcError::Peer(error)) if error.is_refused());
    refused || known.silences >= SILENCES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::peer::PeerError;

    #[test]
    fn only_who_answered_before_can_be_found_dead() {
        let mut answered = BTreeMap::new();
        let at = SocketAddr::from(([127, 0, 0, 1], 7300));
        let refused = || Err(RpcError::Peer(PeerError::Refused { address: at.to_string() }));
        let late = || Err(RpcError::TimedOut(QUIET));
        assert!(!is_dead(&mut answered, "w", at, refused()), "perhaps it is only unreachable from here");
        assert!(!is_dead(&mut answered, "w", at, Ok(true)));
        assert!(is_dead(&mut answered, "w", at, refused()));
        assert!(
            !is_dead(&mut answered, "w", SocketAddr::from(([127, 0, 0, 1], 9)), refused()),
            "it has moved"
        );
        assert!(!is_dead(&mut answered, "w", at, Ok(true)));
        assert_eq!([(); 3].map(|()| is_dead(&mut answered, "w", at, late())), [false, false, true]);
    }
}
