//! The choice between parsing alone and with other workers, from the measured time of each.

use std::time::Duration;

/// The share of an upload's time that parsing must take for other workers to matter. Below it, the upload waits for the client or
/// for storage, and more traffic would only slow it.
const MIN_PARSING_SHARE: f64 = 0.25;

/// The time with other workers, relative to that without, up to which they are kept.
const MAX_TIME_RATIO: f64 = 0.9;

/// The factor by which each failed trial lengthens the wait for the next.
const BACKOFF: u32 = 4;

/// A stretch of an upload.
#[derive(Default)]
pub(super) struct Period {
    pub(super) bytes: usize,
    pub(super) parsing: Duration,
}

pub(super) struct SharingPolicy {
    /// The seconds per byte alone, while other workers are used.
    alone: Option<f64>,
    /// The periods that have been parsed alone since the last trial, and the number at which the next begins.
    waited: u32,
    wait: u32,
    /// True during a trial's first period, which includes the setup of connections and is not measured.
    is_starting: bool,
}

impl Default for SharingPolicy {
    fn default() -> Self {
        Self { alone: None, waited: 0, wait: 1, is_starting: false }
    }
}

impl SharingPolicy {
    /// Returns true if the next period should use other workers. `elapsed` is the whole time of the last one.
    pub(super) fn shares_after(&mut self, period: &Period, elapsed: Duration) -> bool {
        let seconds_per_byte = period.parsing.as_secs_f64() / period.bytes as f64;
        match self.alone {
            None => {
                self.waited += 1;
                if self.waited >= self.wait && period.parsing >= elapsed.mul_f64(MIN_PARSING_SHARE) {
                    self.alone = Some(seconds_per_byte);
                    self.is_starting = true;
                }
            }
            Some(_) if self.is_starting => self.is_starting = false,
            Some(alone) if seconds_per_byte <= MAX_TIME_RATIO * alone => {}
            Some(_) => *self = Self { wait: self.wait.saturating_mul(BACKOFF), ..Self::default() },
        }
        self.alone.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the periods of 100 that are shared, given the milliseconds of parsing alone and shared, and of all else.
    fn shared_periods(alone: u64, shared: u64, other: u64) -> Vec<usize> {
        let mut policy = SharingPolicy::default();
        let mut is_shared = false;
        let mut run_period = |_: &usize| {
            let was_shared = is_shared;
            let parsing = Duration::from_millis(if was_shared { shared } else { alone });
            let elapsed = parsing + Duration::from_millis(other);
            is_shared = policy.shares_after(&Period { bytes: 1 << 20, parsing }, elapsed);
            was_shared
        };
        (0..100).filter(&mut run_period).collect()
    }

    #[test]
    fn other_workers_are_used_while_they_save_time() {
        assert_eq!(shared_periods(100, 30, 50), Vec::from_iter(1..100));
    }

    #[test]
    fn failed_trials_become_rare() {
        assert_eq!(shared_periods(100, 120, 50), [1, 2, 7, 8, 25, 26, 91, 92]);
    }

    #[test]
    fn an_upload_that_waits_for_the_network_is_never_shared() {
        assert!(shared_periods(100, 30, 600).is_empty());
    }
}
