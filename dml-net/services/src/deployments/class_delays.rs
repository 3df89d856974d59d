//! Finds the queries that are too recent to be a fair sample, because the outcomes of one class take longer than those of
//! another. A purchase is known at once, for example, and its absence only after weeks.
//!
//! The fair sample ends at the last query for which nine in ten outcomes of the slowest class have arrived.

use std::collections::BTreeMap;

use super::HOUR_MS;

/// The fewest outcomes from which a class has a usual delay.
const MIN_OUTCOMES: u64 = 5;

/// The number of labels that are followed, which bounds the memory.
const MAX_LABELS: u32 = 100;

#[derive(Default)]
pub(super) struct ClassDelays {
    classes: BTreeMap<u32, Delays>,
    last_query_ms: i64,
}

#[derive(Default)]
struct Delays {
    /// The number of outcomes by their delay in whole hours.
    counts: BTreeMap<i64, u64>,
    total: u64,
    last_arrival_ms: i64,
}

impl Delays {
    fn percentile_hours(&self, percent: u64) -> i64 {
        let mut remaining = (self.total * percent).div_ceil(100);
        let reached = self.counts.iter().find(|(_, count)| {
            remaining = remaining.saturating_sub(**count);
            remaining == 0
        });
        reached.map_or(0, |(hours, _)| *hours)
    }
}

impl ClassDelays {
    pub(super) fn record(&mut self, label: u32, query_ms: i64, delay_ms: i64) {
        if label >= MAX_LABELS {
            return;
        }
        let class = self.classes.entry(label).or_default();
        *class.counts.entry(delay_ms.max(0) / HOUR_MS).or_default() += 1;
        class.total += 1;
        class.last_arrival_ms = class.last_arrival_ms.max(query_ms + delay_ms);
        self.last_query_ms = self.last_query_ms.max(query_ms);
    }

    /// Returns the time after which the outcomes favor the quicker classes, if there are such outcomes.
    pub(super) fn fair_until_ms(&self) -> Option<i64> {
        let classes = || self.classes.values().filter(|class| class.total >= MIN_OUTCOMES);
        let quickest = classes().map(|class| class.percentile_hours(50)).min()?;
        let slow = classes().filter(|class| class.percentile_hours(50) > quickest + quickest / 2 + 1);
        let until_ms =
            slow.map(|class| class.last_arrival_ms - class.percentile_hours(90) * HOUR_MS).min()?;
        (until_ms < self.last_query_ms).then_some(until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployments::DAY_MS;

    #[test]
    fn a_sample_is_fair_as_far_as_its_slowest_class_has_arrived() {
        let last_fair_day = |delays: [i64; 2]| {
            let mut found = ClassDelays::default();
            for (label, delay) in (0..).zip(delays) {
                (0..=30 - delay).for_each(|day| found.record(label, day * DAY_MS, delay * DAY_MS));
            }
            found.fair_until_ms().map(|until_ms| until_ms / DAY_MS)
        };
        assert_eq!(last_fair_day([1, 20]), Some(10));
        assert_eq!(last_fair_day([20, 20]), None);
        assert_eq!(last_fair_day([0, 0]), None);
    }
}
