//! Defers the alarm for a changed mix of rows until the change has lasted. The rest of a sorted table cancels it sooner.

use super::{
    Baseline, ColumnTest, Comparison, Sample, WINDOW_QUERIES,
    comparison::{MODERATE, SIGNIFICANT},
    mix::explained_by_mix,
};

/// The time within which a table must arrive for its order not to matter.
pub const ARRIVAL_MS: i64 = 3_600_000;

const PROVISIONAL: &str = "provisional: may be part of a sorted table";

impl ColumnTest<'_> {
    /// Returns `true` if the drift will raise an alarm if it lasts.
    pub fn is_provisional(&self) -> bool {
        self.exemption == Some(PROVISIONAL) && self.psi >= SIGNIFICANT
    }
}

impl Baseline {
    /// Tests the latest window of `samples`, which are ordered newest first and have the ages `ages_ms`.
    ///
    /// Drift that a changed mix may explain is exempt, unless it shows both in the latest period of [`ARRIVAL_MS`] and in
    /// the one that was the latest that long ago.
    #[doc(hidden)]
    pub fn compare_arriving(&self, samples: &[Sample], ages_ms: &[i64]) -> Comparison<'_> {
        let mut latest = self.compare_latest(samples);
        if !latest.features.iter().any(ColumnTest::differs) {
            return latest;
        }
        let fresh = ages_ms.iter().take_while(|age| **age < ARRIVAL_MS).count();
        let current = self.compare_period(samples, ages_ms);
        let earlier = self.compare_period(&samples[fresh..], &ages_ms[fresh..]);
        let has_lasted = |feature: usize| {
            // A slight difference of long standing must not confirm a large new one.
            let least_psi = MODERATE.min(latest.features[feature].psi / 2.0);
            let confirms = |test: &ColumnTest| test.differs() && test.psi >= least_psi;
            [&current, &earlier].iter().all(|period| period.features.get(feature).is_some_and(confirms))
        };
        let recent =
            (0..latest.features.len()).filter(|at| latest.features[*at].differs() && !has_lasted(*at));
        let provisional =
            explained_by_mix(&latest, Sample::prefix(samples, latest.queries), recent.collect());
        if provisional.is_empty() {
            return latest;
        }
        for feature in provisional {
            latest.features[feature].exemption = Some(PROVISIONAL);
        }
        if latest.features.iter().any(ColumnTest::is_alarm) {
            return latest;
        }
        // The queries have ended, so their last period is complete.
        if fresh == 0 {
            return current;
        }
        for output in latest.outputs.iter_mut().filter(|output| output.differs()) {
            output.exemption = Some(PROVISIONAL);
        }
        latest
    }

    /// Tests the period that ends with the first of `samples`. If it has less than a window, the period before the window
    /// counts too, or else a few later queries would cut the end off a sorted table.
    fn compare_period(&self, samples: &[Sample], ages_ms: &[i64]) -> Comparison<'_> {
        let end_of_period =
            |first: usize| ages_ms.iter().take_while(|age| **age - ages_ms[first] < ARRIVAL_MS).count();
        let in_period = end_of_period(0);
        let in_window = Sample::prefix(samples, WINDOW_QUERIES).len();
        let end = if in_window > in_period { end_of_period(in_window - 1).max(in_window) } else { in_period };
        self.compare(&Sample::sum(&samples[..end]))
    }
}
