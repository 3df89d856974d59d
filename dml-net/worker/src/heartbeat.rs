//! Renews a busy worker's leases, and tells its main loop when a claim is worthwhile.
//!
//! The worker keeps one long poll at a db node, which ends early if there is work for it or one of its jobs has stopped.
//! While no poll describes its current state, it polls for work instead.

use std::time::Duration;

use dml_core::{
    lease::Lease,
    node::{Request, Response},
};
use dml_net_protocol::standby::{MAX_WAIT, StandbyRequest};
use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{WorkerState, claim::standby_claim};

/// The interval at which the worker's state is compared with its long poll, and at which it claims without one.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The shortest interval between renewals. It bounds the delay with which the worker learns of a cancellation.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The most renewals in flight: a long poll and its replacement. A slow db node gets no more.
const MAX_IN_FLIGHT: usize = 2;

/// Never completes. Notifies `should_claim` whenever there may be work for the worker.
pub(super) async fn run(shared: &WorkerState, should_claim: &Notify) {
    loop {
        shared.slots.wait_for_units().await;
        renew_while_busy(shared, should_claim).await;
    }
}

async fn renew_while_busy(shared: &WorkerState, should_claim: &Notify) {
    let mut in_flight = FuturesUnordered::new();
    // The latest long poll, while it is pending.
    let mut pending: Option<StandbyRequest> = None;
    let mut sent_at = Instant::now();
    while let Some(ttl) = shared.slots.min_ttl() {
        // A quarter of the TTL leaves time for further attempts.
        let wait = (ttl / 4).min(MAX_WAIT);
        let state = || StandbyRequest { claim: standby_claim(shared, wait), leases: shared.slots.leases() };
        // A long poll registers the worker, which would undo the announcement that it has left.
        let may_wait = !shared.is_stopping();
        let is_covered = pending.as_ref().is_some_and(|sent| covers(sent, &state()));
        let is_due = sent_at.elapsed() >= wait.min(RENEWAL_INTERVAL);
        let has_capacity = in_flight.is_empty() || pending.is_some() && in_flight.len() < MAX_IN_FLIGHT;
        if !is_covered && is_due && has_capacity {
            sent_at = Instant::now();
            pending = may_wait.then(state);
            let renewal = renew(shared, pending.clone());
            in_flight.push(async move { (sent_at, renewal.await) });
        }
        tokio::select! {
            Some((started, is_quiet)) = in_flight.next() => {
                if started == sent_at && pending.take().is_some() && !is_quiet {
                    should_claim.notify_one();
                }
            }
            () = sleep(CHECK_INTERVAL.min(wait)) => {
                if !pending.as_ref().is_some_and(|sent| covers(sent, &state())) {
                    should_claim.notify_one();
                }
            }
        }
    }
}

/// Returns `true` if the db node would end the long poll `sent` for all news that concern the worker's `current` state.
fn covers(sent: &StandbyRequest, current: &StandbyRequest) -> bool {
    let is_watched = |lease: &Lease| sent.leases.iter().any(|known| known.slot.job == lease.slot.job);
    let has_same_terms =
        sent.claim.slots == current.claim.slots && sent.claim.preemption == current.claim.preemption;
    // A worker takes no work just after a unit has started. That must not cost a request per unit.
    (has_same_terms || current.claim.slots == 0)
        && sent.claim.resources == current.claim.resources
        && current.leases.iter().all(is_watched)
}

/// Renews all leases, through a long poll if one is given, and cancels the work units whose leases are lost. Returns
/// `true` if the long poll was quiet.
async fn renew(shared: &WorkerState, long_poll: Option<StandbyRequest>) -> bool {
    if let Some(request) = long_poll
        && let Some(response) = shared.work_link.stand_by(&request).await
    {
        shared.slots.cancel(&response.lost);
        return response.is_quiet;
    }
    renew_now(shared).await;
    false
}

/// Renews all leases at any db node, without waiting for news.
async fn renew_now(shared: &WorkerState) {
    let resources = Some(shared.slots.resources());
    let renew =
        Request::Renew { worker: shared.options.name.clone(), leases: shared.slots.leases(), resources };
    match shared.work_link.ask(&renew).await {
        Ok(Response::Lost(lost)) => shared.slots.cancel(&lost),
        Ok(_) => {}
        // The work goes on. Its results are accepted without a lease if nobody else has finished it.
        Err(error) => tracing::warn!(%error, "failed to renew leases"),
    }
}

#[cfg(test)]
mod tests;
