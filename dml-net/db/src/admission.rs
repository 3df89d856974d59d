//! Admission control: a db node that is behind with results grants no new work.
//!
//! Without it, queues grow until requests time out, and their retries then displace the useful work. A claim is the
//! cheapest place to wait, because it is a long poll and holds no lease. As in CoDel (Nichols and Jacobson 2012,
//! "Controlling Queue Delay"), congestion is measured by delay, so a burst that drains quickly is not throttled.

use std::{pin::pin, time::Duration};

use dml_core::node::Claim;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};

/// The time after which a request is late. It is well below the timeouts of workers and peers.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// The number of late requests from which the node is congested. A few workers on a slow disk stay below it.
const CONGESTION_THRESHOLD: usize = 32;

/// The time after which late requests are ignored. A delay that outlasts this pause has a cause other than load, such as
/// one node's full disk, and must not stop unrelated jobs.
const MAX_CONGESTION_TIME: Duration = Duration::from_secs(60);

/// The interval between waiting claims during recovery. Their load arrives only when their work units end.
const PACING_INTERVAL: Duration = Duration::from_millis(10);

/// The time after congestion for which claims are paced.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// The time for which a peer's notice of congestion holds. It covers the timeout of a relayed request.
const PEER_NOTICE_TIME: Duration = Duration::from_secs(3);

/// The queue in which claims wait for congestion to end.
#[derive(Default)]
pub(super) struct Admission {
    load: watch::Sender<Load>,
    /// Held by the first claim in the queue. The lock is fair.
    head: Mutex<()>,
}

#[derive(Default, Clone, Copy)]
struct Load {
    late_requests: usize,
    /// The time since which `late_requests` has been at or above the threshold.
    congested_since: Option<Instant>,
    recovering_since: Option<Instant>,
    peer_congested_at: Option<Instant>,
    are_workers_lagging: bool,
}

impl Load {
    fn is_congested(self) -> bool {
        self.congested_since.is_some_and(|at| at.elapsed() < MAX_CONGESTION_TIME)
    }

    fn is_recovering(self) -> bool {
        self.recovering_since.is_some_and(|at| at.elapsed() < RECOVERY_TIME)
    }
}

/// A guard that counts a request as late until it completes or is cancelled.
struct LateRequest<'a>(&'a watch::Sender<Load>);

impl Drop for LateRequest<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|load| {
            if load.late_requests == CONGESTION_THRESHOLD {
                load.congested_since = None;
                load.recovering_since = Some(Instant::now());
            }
            load.late_requests -= 1;
        });
    }
}

impl Admission {
    pub(super) fn is_congested(&self) -> bool {
        self.load.borrow().is_congested()
    }

    pub(super) fn set_workers_lagging(&self, are_lagging: bool) {
        self.load.send_modify(|load| load.are_workers_lagging = are_lagging);
    }

    /// Returns `true` if workers' requests are late at this node. Peers' notices do not count, or they would sustain each other.
    pub(super) fn sees_delays(&self) -> bool {
        let load = *self.load.borrow();
        load.is_congested() || load.is_recovering() || load.are_workers_lagging
    }

    pub(super) fn on_peer_congested(&self) {
        self.load.send_modify(|load| load.peer_congested_at = Some(Instant::now()));
    }

    /// Returns `true` if this node or a peer sees delays, so that a worker's silence says nothing about its health.
    pub(super) fn may_miss_workers(&self) -> bool {
        self.sees_delays()
            || self.load.borrow().peer_congested_at.is_some_and(|at| at.elapsed() < PEER_NOTICE_TIME)
    }

    /// Runs a request whose delay indicates congestion.
    pub(super) async fn monitor<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(response) = timeout(MAX_DELAY, &mut request).await {
            return response;
        }
        self.load.send_modify(|load| {
            load.late_requests += 1;
            if load.late_requests == CONGESTION_THRESHOLD {
                load.congested_since = Some(Instant::now());
            }
        });
        let _late = LateRequest(&self.load);
        request.await
    }

    /// Delays a claim until the node can take more work. A claim whose wait ends first is left without slots, so that it
    /// only registers its worker.
    pub(super) async fn admit(&self, claim: &mut Claim) {
        let load = *self.load.borrow();
        // A claim that does not wait replaces a work unit that has just ended, so it adds no load.
        let is_paced = claim.wait_ms > 0 && load.is_recovering();
        if claim.slots == 0 || !load.is_congested() && !is_paced {
            return;
        }
        let start = Instant::now();
        if claim.wait_ms == 0 || timeout(Duration::from_millis(claim.wait_ms), self.queue()).await.is_err() {
            claim.slots = 0;
        }
        claim.wait_ms = claim.wait_ms.saturating_sub(start.elapsed().as_millis() as u64);
    }

    async fn queue(&self) {
        let _head = self.head.lock().await;
        let mut changes = self.load.subscribe();
        let load = *changes.wait_for(|load| !load.is_congested()).await.expect("this owns the sender");
        if load.is_recovering() {
            sleep(PACING_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// Returns the slots and the remaining wait of one-slot claims that arrive a second after some slow requests.
    async fn admitted(requests: usize, delay_ms: u64, waits_ms: &[u64]) -> Vec<(u32, u64)> {
        let admission = Admission::default();
        let slow = (0..requests).map(|_| admission.monitor(sleep(Duration::from_millis(delay_ms))));
        let claims = waits_ms.iter().map(async |&wait_ms| {
            sleep(Duration::from_secs(1)).await;
            let mut claim = Claim { wait_ms, ..Claim::new("w", 1) };
            admission.admit(&mut claim).await;
            (claim.slots, claim.wait_ms)
        });
        tokio::join!(join_all(slow), join_all(claims)).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_burst_or_a_few_slow_requests_delay_no_claim() {
        for (requests, delay_ms) in [(1000, 200), (CONGESTION_THRESHOLD - 1, 3000)] {
            assert_eq!(admitted(requests, delay_ms, &[0, 9000]).await, [(1, 0), (1, 9000)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn claims_wait_out_congestion_and_then_start_one_by_one() {
        assert_eq!(admitted(100, 3000, &[0, 200, 9000, 9000]).await, [(0, 0), (0, 0), (1, 6990), (1, 6980)]);
        assert_eq!(admitted(100, 900, &[0, 9000]).await, [(1, 0), (1, 8990)]);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_hang_stop_work_for_a_limited_time() {
        let admission = Admission::default();
        let mut hung = join_all((0..100).map(|_| admission.monitor(std::future::pending::<()>())));
        for is_congested in [true, false] {
            timeout(MAX_CONGESTION_TIME, &mut hung).await.unwrap_err();
            assert_eq!(admission.is_congested(), is_congested);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pacing_ends_however_long_the_queue_is() {
        assert_eq!(admitted(100, 3000, &[9000; 2000]).await.into_iter().min(), Some((1, 2000)));
    }
}
