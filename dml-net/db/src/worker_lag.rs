//! Detection of overload outside the db nodes: on the workers' machines, or in the network.
//!
//! Requests are then served quickly but arrive late. The sign is that many workers seem dead and turn out to be alive
//! (compare Dadgar, Phillips, Currey 2018, "Lifeguard"). Workers that stay dead never look like that. Many that restart
//! under their old names do, which only delays the next recovery.

use std::{collections::BTreeMap, time::Duration};

use dml_core::node::WorkerInfo;
use dml_net_protocol::standby::MAX_WAIT;
use tokio::time::Instant;

/// The silence after which the holder of a lease has missed a renewal.
const MAX_SILENCE: Duration = MAX_WAIT.saturating_mul(2);

/// The number of workers that must have been late within [`WINDOW`]. A few slow ones do not delay the recovery from a crash.
const THRESHOLD: usize = 8;

const WINDOW: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct WorkerLag {
    workers: BTreeMap<String, History>,
}

#[derive(Default)]
struct History {
    /// The time since which the worker has held leases from this node. An idle worker may be silent for longer.
    busy_since: Option<Instant>,
    /// The time since which it has been missing a probe or a renewal.
    overdue_since: Option<Instant>,
    /// The last time at which it made a request after it was overdue.
    late_at: Option<Instant>,
}

impl WorkerLag {
    /// Takes the current state of the workers, and returns `true` if many are lagging.
    pub(super) fn update(&mut self, workers: &[WorkerInfo], has_missed_probe: impl Fn(&str) -> bool) -> bool {
        let now = Instant::now();
        let mut previous = std::mem::take(&mut self.workers);
        // A worker without capacity is known only by its leases, whose extensions would pass for requests.
        for info in workers.iter().filter(|info| info.capacity > 0) {
            let mut history = previous.remove(&info.worker).unwrap_or_default();
            let silence = Duration::from_millis(info.age_ms);
            // The age of an inactive worker is that of the verdict.
            if info.health.is_active() && history.overdue_since.take_if(|at| silence < now - *at).is_some() {
                history.late_at = Some(now);
            }
            history.busy_since = (info.leases > 0).then(|| history.busy_since.unwrap_or(now));
            let has_missed_renewal = history.busy_since.is_some_and(|at| silence.min(now - at) > MAX_SILENCE);
            if has_missed_renewal || has_missed_probe(&info.worker) {
                history.overdue_since.get_or_insert(now);
            }
            self.workers.insert(info.worker.clone(), history);
        }
        let late = self.workers.values().filter_map(|history| history.late_at);
        late.filter(|at| now - *at < WINDOW).count() >= THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use dml_core::swim::Health;

    use super::*;

    /// Returns the seconds of a minute in which workers lag that make a request every `period` seconds.
    async fn lagging_seconds(workers: u32, leases: u32, period: u64, missed_probe: Option<u64>) -> Vec<u64> {
        let mut lag = WorkerLag::default();
        let mut seconds = Vec::new();
        for second in 0..60 {
            let age_ms = second % period * 1000;
            let info = |n: u32| WorkerInfo {
                worker: n.to_string(),
                capacity: 1,
                leases,
                age_ms,
                address: None,
                health: Health::Active,
                resources: None,
            };
            if lag.update(&Vec::from_iter((0..workers).map(info)), |_| missed_probe == Some(second)) {
                seconds.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_late_but_live_workers_are_lag() {
        assert_eq!(lagging_seconds(8, 1, 15, None).await, Vec::from_iter(15..60), "late renewals");
        assert_eq!(lagging_seconds(8, 1, 5, Some(2)).await, Vec::from_iter(5..35), "one missed probe each");
        assert!(lagging_seconds(7, 1, 15, None).await.is_empty(), "too few");
        assert!(lagging_seconds(100, 1, 5, None).await.is_empty(), "punctual");
        assert!(lagging_seconds(100, 0, 20, None).await.is_empty(), "idle");
        assert!(lagging_seconds(100, 1, 1000, Some(2)).await.is_empty(), "dead");
    }
}
