//! The local health multiplier of Lifeguard (Dadgar, Phillips, Currey 2018), which lengthens a node's timeouts while
//! there is evidence that the node itself is slow.
//!
//! The paper infers slowness from failed probes, missing negative acknowledgements and suspicions of this node. Here it
//! is measured as delays instead. Otherwise a crashed peer, or one that suspects everyone because it receives nothing,
//! would slow down the healthy nodes that have to detect it.

use core::time::Duration;

use super::settings::Settings;

/// The largest multiplier, as in the paper.
pub(super) const MAX_MULTIPLIER: u32 = 9;

/// Number of probe periods without new evidence after which the multiplier falls by one.
const RECOVERY_PERIODS: u32 = 8;

/// A saturating score of recent evidence that this node is slow.
#[derive(Debug)]
pub(super) struct LocalHealth {
    /// The score at `raised_at`. Zero is healthy.
    score: u32,
    raised_at: Duration,
    /// The timer delay that adds one to the score.
    delay_unit: Duration,
    recovery_interval: Duration,
}

impl LocalHealth {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            score: 0,
            raised_at: Duration::ZERO,
            delay_unit: settings.rtt,
            recovery_interval: settings.period.saturating_mul(RECOVERY_PERIODS),
        }
    }

    /// Returns the factor for timeouts, from 1 for a healthy node to [`MAX_MULTIPLIER`].
    pub(super) fn multiplier(&self, now: Duration) -> u32 {
        1 + self.score_at(now)
    }

    /// Records that this node was `delay` late for its work. The delay is rounded to whole probe timeouts, so ordinary
    /// jitter adds nothing.
    pub(super) fn record_delay(&mut self, now: Duration, delay: Duration) {
        let points = quotient(delay.saturating_add(self.delay_unit / 2), self.delay_unit);
        if points > 0 {
            self.score = self.score_at(now).saturating_add(points).min(MAX_MULTIPLIER - 1);
            self.raised_at = now;
        }
    }

    fn score_at(&self, now: Duration) -> u32 {
        self.score.saturating_sub(quotient(now.saturating_sub(self.raised_at), self.recovery_interval))
    }
}

fn quotient(time: Duration, unit: Duration) -> u32 {
    u32::try_from(time.as_nanos() / unit.as_nanos()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_multiplier_follows_the_evidence_and_recovers() {
        let ms = Duration::from_millis;
        let mut health = LocalHealth::new(&Settings::default());
        (0..100).for_each(|at| health.record_delay(ms(at), ms(49)));
        assert_eq!(health.multiplier(ms(100)), 1, "jitter does not add up");
        health.record_delay(ms(1_000), ms(280));
        health.record_delay(ms(1_000), ms(50));
        assert_eq!([1_000, 2_999, 3_000, 9_000].map(|at| health.multiplier(ms(at))), [5, 5, 4, 1]);
        health.record_delay(ms(10_000), Duration::MAX);
        assert_eq!([10_000, 26_000].map(|at| health.multiplier(ms(at))), [MAX_MULTIPLIER, 1]);
    }
}
