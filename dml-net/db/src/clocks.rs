//! The comparison of the db nodes' clocks, and the time by which data may be deleted for its age.
//!
//! All nodes may share one machine, or start with its wrong clock. A leap forward therefore counts for deletions only after
//! it has held for a while. The last time that counted is stored, so that a restart is a leap too.

use std::{
    sync::{Mutex, Weak},
    time::Duration,
};

use axum::{
    Router,
    extract::{Query, State},
};
use dml_net_protocol::{
    clock::{self, CLOCKS, COMPARISON_INTERVAL, ClockReport, TOLERANCE_MS, cluster_time, uptime_ms},
    handlers::get,
    json::Json,
};
use dml_net_transport::rpc::{RpcRequest, call};
use dml_store::{Store, StoreError};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{Db, DbState};

/// The setting that holds a [`ConfirmedTime`] as JSON.
const CLOCK_KEY: &str = "clock";

const HOUR_MS: i64 = 3_600_000;

/// The time for which a leap must hold before rows expire by it, and before a prune uses it.
const EXPIRY_PROBATION_MS: i64 = 24 * HOUR_MS;
const PRUNE_PROBATION_MS: i64 = HOUR_MS;

/// The number of other nodes whose clocks are read, and the timeout for each.
const MAX_COMPARED: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(1);

/// A time that advances with the uptime, and follows a leap of the cluster's time late.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct ConfirmedTime {
    time_ms: i64,
    /// The time just after the pending leap, and that time advanced with the uptime.
    leap: Option<(i64, i64)>,
}

impl ConfirmedTime {
    fn new(time_ms: i64) -> Self {
        Self { time_ms, leap: None }
    }

    fn advance(&mut self, elapsed_ms: i64, now_ms: i64, probation_ms: i64) {
        self.time_ms += elapsed_ms;
        self.leap = self.leap.map(|(seen_ms, time_ms)| (seen_ms, time_ms + elapsed_ms));
        self.leap.take_if(|(_, time_ms)| now_ms < *time_ms - TOLERANCE_MS);
        if let Some((_, time_ms)) = self.leap.take_if(|(seen_ms, _)| now_ms - *seen_ms >= probation_ms) {
            self.time_ms = time_ms;
        }
        if now_ms <= self.time_ms + TOLERANCE_MS {
            *self = Self::new(now_ms);
        } else {
            self.leap.get_or_insert((now_ms, now_ms));
        }
    }

    /// Returns `true` if storing this time in place of an earlier one is worth a write.
    fn differs_from(self, stored: Self) -> bool {
        let leap = |time: Self| time.leap.map(|(seen_ms, _)| seen_ms);
        (self.time_ms - stored.time_ms).abs() >= HOUR_MS || leap(self) != leap(stored)
    }
}

struct Times {
    read_at_ms: i64,
    for_expiry: ConfirmedTime,
    for_prune: ConfirmedTime,
}

/// A node's confirmed times.
pub(super) struct DeletionClock {
    times: Mutex<Times>,
    /// The one that the store had at startup.
    loaded: Option<ConfirmedTime>,
}

impl DeletionClock {
    pub(super) fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let loaded = store.setting(CLOCK_KEY)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let start = ConfirmedTime::new(cluster_time().as_millis() as i64);
        let times = Times { read_at_ms: uptime_ms(), for_expiry: loaded.unwrap_or(start), for_prune: start };
        Ok(Self { times: Mutex::new(times), loaded })
    }

    /// Returns the times for expiry and for prunes.
    fn read(&self) -> (ConfirmedTime, ConfirmedTime) {
        let mut times = self.times.lock().expect("lock poisoned");
        let now_ms = cluster_time().as_millis() as i64;
        let elapsed_ms = uptime_ms() - times.read_at_ms;
        times.read_at_ms += elapsed_ms;
        times.for_expiry.advance(elapsed_ms, now_ms, EXPIRY_PROBATION_MS);
        times.for_prune.advance(elapsed_ms, now_ms, PRUNE_PROBATION_MS);
        (times.for_expiry, times.for_prune)
    }
}

pub(super) fn router() -> Router<Db> {
    #[derive(Deserialize)]
    struct Scope {
        #[serde(default)]
        here: bool,
    }
    let handler = async |State(db): State<Db>, Query(scope): Query<Scope>| {
        let others = if scope.here { Vec::new() } else { other_reports(&db.state).await };
        Json(report(&db.state, others))
    };
    Router::new().route(CLOCKS, get(handler))
}

fn report(db: &DbState, others: Vec<ClockReport>) -> ClockReport {
    let (for_expiry, for_prune) = db.deletion_clock.read();
    let mut report = ClockReport {
        times_ms: vec![clock::own_time_ms()],
        expiry_ms: for_expiry.time_ms,
        prune_ms: for_prune.time_ms,
    };
    for other in others {
        report.times_ms.extend(other.times_ms);
        report.expiry_ms = report.expiry_ms.min(other.expiry_ms);
        report.prune_ms = report.prune_ms.min(other.prune_ms);
    }
    report
}

/// Reads the clocks of some active nodes. One that is slow contributes nothing.
async fn other_reports(db: &DbState) -> Vec<ClockReport> {
    let Some(sender) = &db.message_sender else { return Vec::new() };
    let peers: Vec<_> =
        sender.active().into_iter().take(MAX_COMPARED).filter_map(|id| sender.peer(id)).collect();
    let request = RpcRequest::get(format!("{CLOCKS}?here=true"));
    let responses = join_all(peers.iter().map(|peer| call(peer, &request, TIMEOUT))).await;
    responses.into_iter().flatten().filter_map(|(_, bytes)| serde_json::from_slice(&bytes).ok()).collect()
}

/// Compares the clocks and stores the time for expiry, until the node stops. The intervals are short while it meets its peers.
pub(super) async fn run(state: Weak<DbState>) {
    let mut stored = state.upgrade().and_then(|db| db.deletion_clock.loaded);
    let mut interval = Duration::from_millis(250);
    while let Some(db) = state.upgrade() {
        let others = other_reports(&db).await;
        clock::compare_with(&Vec::from_iter(others.into_iter().flat_map(|other| other.times_ms)));
        let (time, _) = db.deletion_clock.read();
        // Shutdown waits until the store is released, so it must not be held during the sleep.
        let store = stored.is_none_or(|stored| time.differs_from(stored)).then(|| db.blobs.store());
        drop(db);
        let json = serde_json::to_vec(&time).expect("a time is plain data");
        // A time that is not stored only delays expiry after a restart.
        if let Some(store) = store
            && matches!(spawn_blocking(move || store.set_setting(CLOCK_KEY, &json)).await, Ok(Ok(())))
        {
            stored = Some(time);
        }
        sleep(interval).await;
        interval = (2 * interval).min(COMPARISON_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the confirmed hour after each step, which is the hours of uptime since the last and the clock's hour.
    fn confirmed(steps: &[(i64, i64)]) -> Vec<i64> {
        let mut time = ConfirmedTime::new(0);
        let step = |(elapsed, now): &(i64, i64)| {
            time.advance(elapsed * HOUR_MS, now * HOUR_MS, EXPIRY_PROBATION_MS);
            time = serde_json::from_str(&serde_json::to_string(&time).unwrap()).unwrap();
            time.time_ms / HOUR_MS
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_leap_counts_once_it_has_held_for_a_day() {
        assert_eq!(confirmed(&[(1, 1), (0, 961), (23, 984), (1, 985)]), [1, 1, 24, 985]);
        assert_eq!(confirmed(&[(0, 960), (1, 961), (0, 1), (0, 999)]), [0, 1, 1, 1]);
    }

    #[test]
    fn occasional_commands_confirm_the_time_of_an_earlier_one() {
        assert_eq!(
            confirmed(&[(0, 100), (0, 110), (0, 200), (0, 9000), (0, 300), (0, 400)]),
            [0, 0, 100, 200, 200, 300]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_node_releases_its_store_between_two_comparisons() {
        let db = Db::in_memory().unwrap();
        let store = std::sync::Arc::downgrade(&db.store());
        sleep(Duration::from_millis(2100)).await;
        drop(db);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(store.strong_count(), 0);
    }

    #[test]
    fn the_stored_time_is_golden() {
        let time = ConfirmedTime { time_ms: 1, leap: Some((2, 3)) };
        assert_eq!(serde_json::from_str::<ConfirmedTime>(r#"{"time_ms":1,"leap":[2,3]}"#).unwrap(), time);
    }
}
