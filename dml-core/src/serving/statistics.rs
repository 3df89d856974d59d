//! The recent rates, latencies and query distributions of a deployment's versions.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use super::{HEARTBEAT_INTERVAL, message::Usage};
use crate::ledger::ModelVersion;

/// The period over which rates are averaged.
pub(super) const WINDOW: Duration = Duration::from_secs(10);

/// The period over which the cost of a query is averaged. It is short, so that shares follow a change within the window.
const COST_WINDOW: Duration = Duration::from_secs(3);

/// The number of seconds for which rates are kept.
const HISTORY_SECONDS: u64 = 60;

const BUCKETS_PER_SECOND: u64 = 4;

/// The number of bits after the leading one that distinguish the bins of a [`LatencyHistogram`].
const MANTISSA_BITS: u32 = 3;

/// A sparse histogram with eight bins per power of two, as in HdrHistogram.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyHistogram(
    /// The count of each bin, by its lower bound in microseconds.
    BTreeMap<u64, u64>,
);

impl LatencyHistogram {
    /// Adds an observation.
    pub fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        *self.0.entry(micros - micros % bin_width(micros)).or_default() += 1;
    }

    fn merge(&mut self, other: &Self) {
        for (bin, count) in &other.0 {
            let sum = self.0.entry(*bin).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns the sum of the observations in seconds, each taken as the middle of its bin.
    pub(super) fn total_seconds(&self) -> f64 {
        let micros =
            self.0.iter().map(|(bin, count)| bin.saturating_add(bin_width(*bin) / 2) as f64 * *count as f64);
        micros.sum::<f64>() / 1e6
    }

    /// Returns the middle of the bin that holds quantile `q`, or `None` if there are no observations.
    pub fn quantile(&self, q: f64) -> Option<Duration> {
        let rank = q * self.0.values().map(|count| *count as f64).sum::<f64>();
        let mut seen = 0.0;
        let (bin, _) = self.0.iter().find(|(_, count)| {
            seen += **count as f64;
            seen >= rank
        })?;
        Some(Duration::from_micros(bin.saturating_add(bin_width(*bin) / 2)))
    }
}

fn bin_width(micros: u64) -> u64 {
    1 << micros.max(1).ilog2().saturating_sub(MANTISSA_BITS)
}

/// For each column of a sample of rows, the number of rows in each bin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinCounts(Vec<Vec<u64>>);

impl BinCounts {
    /// Creates counts. Every column must count the same rows.
    pub fn new(columns: Vec<Vec<u64>>) -> Self {
        Self(columns)
    }

    /// Returns the counts of each column.
    pub fn columns(&self) -> &[Vec<u64>] {
        &self.0
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> u64 {
        self.0.first().map_or(0, |counts| counts.iter().fold(0, |sum, count| sum.saturating_add(*count)))
    }

    /// Adds a sample with the same bins.
    pub fn merge(&mut self, other: Self) {
        if self.0.is_empty() {
            *self = other;
            return;
        }
        for (sums, counts) in self.0.iter_mut().zip(other.0) {
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        }
    }
}

/// Events per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rates {
    /// All queries.
    pub queries: f64,
    /// Queries in tasks.
    pub task_queries: f64,
    /// Seconds of slot time spent on tasks.
    pub task_seconds: f64,
    /// Online requests.
    pub requests: f64,
    /// Failed online requests, and failed queries in tasks.
    pub errors: f64,
}

impl Rates {
    fn add(&mut self, other: &Self, factor: f64) {
        self.queries += other.queries * factor;
        self.task_queries += other.task_queries * factor;
        self.task_seconds += other.task_seconds * factor;
        self.requests += other.requests * factor;
        self.errors += other.errors * factor;
    }
}

/// The events of one version.
#[derive(Debug, Default)]
pub(super) struct VersionHistory {
    /// The counts by time bucket. They become rates when they are divided by a period.
    counts: BTreeMap<u64, Rates>,
    latency: BTreeMap<u64, LatencyHistogram>,
}

impl VersionHistory {
    fn rates_in(&self, buckets: Range<u64>) -> Rates {
        let per_second = BUCKETS_PER_SECOND as f64 / (buckets.end - buckets.start).max(1) as f64;
        let mut rates = Rates::default();
        self.counts.range(buckets).for_each(|(_, counts)| rates.add(counts, per_second));
        rates
    }

    /// Returns the rates over the window.
    pub(super) fn rates(&self, now: Duration) -> Rates {
        self.rates_in(complete_buckets(now, WINDOW))
    }

    /// Returns the latencies within the window.
    pub(super) fn latency(&self) -> LatencyHistogram {
        let mut sum = LatencyHistogram::default();
        self.latency.values().for_each(|histogram| sum.merge(histogram));
        sum
    }
}

fn bucket(time: Duration) -> u64 {
    (time.as_millis() * u128::from(BUCKETS_PER_SECOND) / 1000) as u64
}

/// Returns the latest buckets of a period that all workers have reported on.
fn complete_buckets(now: Duration, period: Duration) -> Range<u64> {
    let end = bucket(now.saturating_sub(HEARTBEAT_INTERVAL));
    end.saturating_sub(bucket(period))..end
}

/// The events of one deployment.
#[derive(Debug, Default)]
pub(super) struct UsageHistory {
    pub(super) versions: BTreeMap<ModelVersion, VersionHistory>,
}

impl UsageHistory {
    /// Adds the usage of the time `elapsed` before `now`.
    pub(super) fn record(&mut self, now: Duration, elapsed: Duration, version: ModelVersion, usage: Usage) {
        let history = self.versions.entry(version).or_default();
        let counts = Rates {
            queries: usage.online_queries as f64 + usage.task_queries as f64,
            task_queries: usage.task_queries as f64,
            task_seconds: usage.task_time.as_secs_f64(),
            requests: usage.requests as f64,
            errors: usage.errors as f64,
        };
        // Spread the counts over their period. Otherwise the phase of a worker's heartbeats would change a rate by 5%.
        let end = now.as_secs_f64() * BUCKETS_PER_SECOND as f64;
        let length =
            elapsed.clamp(Duration::from_millis(1), WINDOW).as_secs_f64() * BUCKETS_PER_SECOND as f64;
        let start = end - length;
        for bucket in start as u64..=end as u64 {
            let overlap = end.min(bucket as f64 + 1.0) - start.max(bucket as f64);
            history.counts.entry(bucket).or_default().add(&counts, overlap / length);
        }
        history.latency.entry(bucket(now)).or_default().merge(&usage.latency);
    }

    /// Forgets old events, and the versions that have none and are not `is_deployed`.
    pub(super) fn expire(&mut self, now: Duration, is_deployed: impl Fn(&ModelVersion) -> bool) {
        let oldest = bucket(now).saturating_sub((HISTORY_SECONDS + 2) * BUCKETS_PER_SECOND);
        self.versions.retain(|version, history| {
            history.counts = history.counts.split_off(&oldest);
            history.latency = history.latency.split_off(&complete_buckets(now, WINDOW).start);
            !history.counts.is_empty() || is_deployed(version)
        });
    }

    fn rates_in(&self, buckets: Range<u64>) -> Rates {
        let mut rates = Rates::default();
        self.versions.values().for_each(|history| rates.add(&history.rates_in(buckets.clone()), 1.0));
        rates
    }

    /// Returns the rates of all versions together over the latest `period`.
    pub(super) fn rates(&self, now: Duration, period: Duration) -> Rates {
        self.rates_in(complete_buckets(now, period))
    }

    /// Returns the query rate in each of the latest whole seconds, oldest first.
    pub(super) fn history(&self, now: Duration) -> Vec<f64> {
        let end = complete_buckets(now, WINDOW).end / BUCKETS_PER_SECOND;
        let rate =
            |second| self.rates_in(second * BUCKETS_PER_SECOND..(second + 1) * BUCKETS_PER_SECOND).queries;
        (1..=HISTORY_SECONDS).rev().map(|age| end.checked_sub(age).map_or(0.0, rate)).collect()
    }

    /// Returns the recent slot time per query of a task in seconds, if there were any.
    pub(super) fn cost(&self, now: Duration) -> Option<f64> {
        let recent = self.rates_in(bucket(now.saturating_sub(COST_WINDOW))..bucket(now) + 1);
        (recent.task_queries > 0.0 && recent.task_seconds > 0.0)
            .then(|| recent.task_seconds / recent.task_queries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_accurate_to_a_sixteenth() {
        let mut histogram = LatencyHistogram::default();
        assert_eq!(histogram.quantile(0.5), None);
        (1..=10_000).for_each(|n| histogram.record(Duration::from_micros(10 * n)));
        for q in [0.01, 0.5, 0.9, 0.99, 1.0] {
            let estimate = histogram.quantile(q).unwrap().as_secs_f64();
            assert!((estimate / (q * 0.1) - 1.0).abs() <= 1.0 / 16.0, "{q}: {estimate}");
        }
    }

    #[test]
    fn a_steady_rate_is_measured_exactly_at_any_phase_and_then_expires() {
        let version = ModelVersion { name: "m".into(), number: 1 };
        let mut statistics = UsageHistory::default();
        let elapsed = Duration::from_millis(430);
        let mut now = Duration::from_secs(100);
        for beat in 0..200 {
            now += elapsed;
            let usage = Usage { task_queries: 43, task_time: elapsed, ..Usage::default() };
            statistics.record(now, elapsed, version.clone(), usage);
            statistics.expire(now, |_| false);
            let rate = statistics.rates(now, WINDOW).task_queries;
            assert!(beat < 30 || (rate - 100.0).abs() < 1e-6, "{beat}: {rate}");
        }
        assert!((statistics.cost(now).unwrap() - 0.01).abs() < 1e-9);
        assert!(statistics.history(now).iter().all(|rate| (rate - 100.0).abs() < 1e-6));
        statistics.expire(now + Duration::from_secs(70), |_| false);
        assert!(statistics.versions.is_empty());
    }
}
