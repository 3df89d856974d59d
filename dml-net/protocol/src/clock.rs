//! The wall clock, and the cluster's time, which one wrong clock cannot change.
//!
//! A process ignores a step of its own clock until that has lasted five minutes. The db nodes compare the results, and a
//! process whose clock disagrees follows the majority. The state is global, as the system's clock is.

use std::{
    cmp::Reverse,
    sync::{LazyLock, Mutex, MutexGuard},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

/// A db node's route that returns a [`ClockReport`] for several nodes or, with `?here=true`, for itself.
pub const CLOCKS: &str = "/v1/clocks";

/// The difference up to which two clocks agree.
pub const TOLERANCE_MS: i64 = 30_000;

/// The time for which a step of the system's clock is ignored.
const HOLD_MS: i64 = 5 * 60_000;

/// The interval at which a node compares its clock with the others.
pub const COMPARISON_INTERVAL: Duration = Duration::from_secs(30);

/// The clocks of some db nodes, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClockReport {
    /// The [own time](own_time_ms) of each.
    pub times_ms: Vec<i64>,
    /// The time that has surely come, by which rows may be deleted.
    pub expiry_ms: i64,
    /// The same for a prune. It takes the time at which a node started on trust, because a local command starts one.
    pub prune_ms: i64,
}

/// Returns the time since the Unix epoch on this machine's clock, for display and for credentials.
pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the cluster's time since the Unix epoch, for schedules and for whatever is stored with a time.
pub fn cluster_time() -> Duration {
    let (mut clock, reading) = read();
    Duration::from_millis(clock.cluster_time_ms(reading).max(0) as u64)
}

/// Returns the time of this machine's clock, without a recent step.
pub fn own_time_ms() -> i64 {
    let (mut clock, reading) = read();
    clock.own_time_ms(reading)
}

/// Takes the cluster's time from this machine's clock and those of other nodes.
pub fn compare_with(others_ms: &[i64]) {
    let (mut clock, reading) = read();
    clock.compare_with(reading, others_ms);
}

/// Returns the time by which this machine's clock is ahead of the cluster's, or 0 if they agree.
pub fn skew_ms() -> i64 {
    let (mut clock, reading) = read();
    clock.skew_ms(reading)
}

/// Returns a time that never steps, and that goes on while the machine is suspended.
#[cfg(unix)]
pub fn uptime_ms() -> i64 {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(target_os = "linux")]
    let time = clock_gettime(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    let time = clock_gettime(ClockId::Monotonic);
    Duration::try_from(time).unwrap_or_default().as_millis() as i64
}

/// Returns a time that never steps, and that goes on while the machine is suspended.
#[cfg(not(unix))]
pub fn uptime_ms() -> i64 {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    START.elapsed().as_millis() as i64
}

#[derive(Clone, Copy)]
struct Reading {
    wall_ms: i64,
    uptime_ms: i64,
}

impl Reading {
    fn now() -> Self {
        Self { wall_ms: now().as_millis() as i64, uptime_ms: uptime_ms() }
    }

    fn offset_ms(self) -> i64 {
        self.wall_ms - self.uptime_ms
    }
}

fn read() -> (MutexGuard<'static, Clock>, Reading) {
    static CLOCK: LazyLock<Mutex<Clock>> = LazyLock::new(|| Mutex::new(Clock::new(Reading::now())));
    (CLOCK.lock().expect("lock poisoned"), Reading::now())
}

fn agree(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= TOLERANCE_MS as u64
}

/// The times are kept as offsets from the uptime.
struct Clock {
    own_offset_ms: i64,
    /// The uptime at which a step was first seen.
    stepped_at_ms: Option<i64>,
    cluster_offset_ms: Option<i64>,
    /// The distance to the clock that differs most, if the last comparison found no majority.
    disputed_ms: i64,
}

impl Clock {
    fn new(reading: Reading) -> Self {
        Self {
            own_offset_ms: reading.offset_ms(),
            stepped_at_ms: None,
            cluster_offset_ms: None,
            disputed_ms: 0,
        }
    }

    fn own_time_ms(&mut self, reading: Reading) -> i64 {
        if agree(reading.offset_ms(), self.own_offset_ms)
            || reading.uptime_ms - *self.stepped_at_ms.get_or_insert(reading.uptime_ms) >= HOLD_MS
        {
            self.own_offset_ms = reading.offset_ms();
            self.stepped_at_ms = None;
        }
        reading.uptime_ms + self.own_offset_ms
    }

    fn cluster_time_ms(&mut self, reading: Reading) -> i64 {
        let own_ms = self.own_time_ms(reading);
        let agreed_ms = self.cluster_offset_ms.map(|offset_ms| reading.uptime_ms + offset_ms);
        agreed_ms.filter(|agreed_ms| !agree(*agreed_ms, own_ms)).unwrap_or(own_ms)
    }

    fn compare_with(&mut self, reading: Reading, others_ms: &[i64]) {
        let own_ms = self.own_time_ms(reading);
        let all = || others_ms.iter().copied().chain([own_ms]);
        let support = |time_ms| all().filter(|other_ms| agree(time_ms, *other_ms)).count();
        let expected_ms = self.cluster_offset_ms.map(|offset_ms| reading.uptime_ms + offset_ms);
        // In a tie, the time goes on as before. At the start, the later one wins, because an early time shortens retention.
        let rank = |time_ms: &i64| {
            (
                support(*time_ms),
                Reverse(expected_ms.map(|expected_ms| expected_ms.abs_diff(*time_ms))),
                *time_ms,
            )
        };
        let agreed_ms = all().max_by_key(rank).unwrap_or(own_ms);
        self.cluster_offset_ms = Some(agreed_ms - reading.uptime_ms);
        let has_majority = 2 * support(agreed_ms) > others_ms.len() + 1;
        let distances = all().map(|other_ms| own_ms.saturating_sub(other_ms)).filter(|_| !has_majority);
        self.disputed_ms = distances.max_by_key(|distance| distance.unsigned_abs()).unwrap_or(0);
    }

    fn skew_ms(&mut self, reading: Reading) -> i64 {
        let cluster_ms = self.cluster_time_ms(reading);
        if agree(reading.wall_ms, cluster_ms) { self.disputed_ms } else { reading.wall_ms - cluster_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const START_MS: i64 = 1000 * DAY_MS;

    fn at(uptime_ms: i64, error_ms: i64) -> Reading {
        Reading { wall_ms: START_MS + uptime_ms + error_ms, uptime_ms }
    }

    #[test]
    fn a_step_counts_only_once_it_has_lasted() {
        for step_ms in [DAY_MS, -DAY_MS] {
            let mut clock = Clock::new(at(0, 0));
            for (uptime_ms, error_ms, believed_ms) in [
                (1, step_ms, 0),
                (HOLD_MS, step_ms, 0),
                (HOLD_MS + 1, 900, 900),
                (HOLD_MS + 2, step_ms, 900),
                (2 * HOLD_MS + 2, step_ms, step_ms),
            ] {
                let reading = at(uptime_ms, error_ms);
                clock.compare_with(reading, &[]);
                assert_eq!(clock.cluster_time_ms(reading), START_MS + uptime_ms + believed_ms);
                assert_eq!(clock.skew_ms(reading), error_ms - believed_ms);
            }
        }
    }

    #[test]
    fn a_wrong_clock_follows_the_majority_and_a_tie_changes_nothing() {
        for error_ms in [DAY_MS, -DAY_MS] {
            let mut wrong = Clock::new(at(0, error_ms));
            let mut right = Clock::new(at(0, 0));
            wrong.compare_with(at(0, error_ms), &[START_MS, START_MS]);
            right.compare_with(at(0, 0), &[START_MS, START_MS + error_ms]);
            assert_eq!([wrong.skew_ms(at(0, error_ms)), right.skew_ms(at(0, 0))], [error_ms, 0]);
            wrong.compare_with(at(0, error_ms), &[START_MS]);
            right.compare_with(at(0, 0), &[START_MS + error_ms]);
            assert_eq!(
                [wrong.cluster_time_ms(at(5, error_ms)), right.cluster_time_ms(at(5, 0))],
                [START_MS + 5; 2]
            );
            assert_eq!(right.skew_ms(at(5, 0)), -error_ms);
        }
    }
}
