//! Sufficient statistics and metrics for regression.

use dml_core::Metric;
use serde::{Deserialize, Serialize};

use super::{Metrics, Weight, interval};

/// Error sums and central moments of the target (Welford 1962; merged as in Chan, Golub and LeVeque 1983).
/// The higher moments are used for confidence intervals (Pébay 2008, "Formulas for robust, one-pass parallel
/// computation of covariances and arbitrary-order statistical moments").
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct RegressionTally {
    /// Number of rows, or the sum of their integer weights.
    rows: u64,
    absolute: f64,
    squared: f64,
    mean: f64,
    deviations: f64,
    cubes: f64,
    fourths: f64,
    /// Sum of the fourth powers of the errors.
    errors_fourth: f64,
    /// Sum of each squared error times the target's deviation from its mean.
    squared_by_deviation: f64,
    /// Sum of each squared error times the target's squared deviation.
    squared_by_squared: f64,
}

impl RegressionTally {
    /// Records a prediction and its target.
    pub(super) fn record(&mut self, value: f64, truth: f64) {
        self.record_weighted(value, truth, 1);
    }

    /// Records a row as if it occurred `rows` times.
    pub(super) fn record_weighted(&mut self, value: f64, truth: f64, rows: u64) {
        if !truth.is_finite() {
            return;
        }
        let error = value - truth;
        let weight = rows as f64;
        self.add(Self {
            rows,
            absolute: error.abs() * weight,
            squared: error * error * weight,
            mean: truth,
            errors_fourth: error * error * error * error * weight,
            ..Self::default()
        });
    }

    pub(super) fn add(&mut self, next: Self) {
        if next.rows == 0 {
            return;
        }
        let n = self.rows as f64;
        let m = next.rows as f64;
        let delta = next.mean - self.mean;
        let mean = self.mean + delta * (m / (n + m));
        let deviations = self.deviations + (next.deviations + delta * delta * (n * (m / (n + m))));
        let mine = self.recentered(mean);
        let next = next.recentered(mean);
        *self = Self {
            rows: mine.rows + next.rows,
            absolute: mine.absolute + next.absolute,
            squared: mine.squared + next.squared,
            mean,
            deviations,
            cubes: mine.cubes + next.cubes,
            fourths: mine.fourths + next.fourths,
            errors_fourth: mine.errors_fourth + next.errors_fourth,
            squared_by_deviation: mine.squared_by_deviation + next.squared_by_deviation,
            squared_by_squared: mine.squared_by_squared + next.squared_by_squared,
        };
    }

    /// Returns this tally with its higher moments taken about `center` instead of the mean.
    fn recentered(&self, center: f64) -> Self {
        let n = self.rows as f64;
        let g = self.mean - center;
        Self {
            cubes: self.cubes + g * (3.0 * self.deviations + n * g * g),
            fourths: self.fourths + g * (4.0 * self.cubes + g * (6.0 * self.deviations + n * g * g)),
            squared_by_deviation: self.squared_by_deviation + g * self.squared,
            squared_by_squared: self.squared_by_squared
                + g * (2.0 * self.squared_by_deviation + g * self.squared),
            ..self.clone()
        }
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.weighted_metrics(Weight::unweighted(self.rows))
    }

    /// Computes the metrics, given the weight of all recorded rows.
    pub(super) fn weighted_metrics(&self, total: Weight) -> Metrics {
        let mut metrics = Metrics { rows: total.rows, ..Metrics::default() };
        let n = self.rows as f64;
        let degrees_of_freedom = total.effective_rows() - 1.0;
        let mse = self.squared / n;
        let mae = self.absolute / n;
        metrics.set(Metric::Rmse, mse.sqrt());
        let variance = (self.errors_fourth / n - mse * mse) / (4.0 * mse * degrees_of_freedom);
        metrics.set_interval(Metric::Rmse, interval::normal(Metric::Rmse, mse.sqrt(), variance));
        metrics.set(Metric::Mae, mae);
        let variance = (mse - mae * mae) / degrees_of_freedom;
        metrics.set_interval(Metric::Mae, interval::normal(Metric::Mae, mae, variance));
        // Treat a target that varies only by rounding error as constant.
        let noise = 1e-12 * self.mean.abs();
        if self.deviations > n * noise * noise {
            let unexplained = self.squared / self.deviations;
            metrics.set(Metric::R2, 1.0 - unexplained);
            let spread = self.errors_fourth
                + unexplained * (unexplained * self.fourths - 2.0 * self.squared_by_squared);
            let variance = spread / (self.deviations * self.deviations) * (n / degrees_of_freedom);
            metrics.set_interval(Metric::R2, interval::normal(Metric::R2, 1.0 - unexplained, variance));
        }
        metrics
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tally(rows: &[(f64, f64)]) -> RegressionTally {
        let mut tally = RegressionTally::default();
        rows.iter().for_each(|(value, truth)| tally.record(*value, *truth));
        tally
    }

    proptest! {
        #[test]
        fn metrics_match_their_definitions_for_any_partitioning(
            rows in proptest::collection::vec((-50.0..50.0f64, -50.0..50.0f64), 2..50),
            offset in prop_oneof![Just(0.0), Just(1e6)],
            cut in 0usize..50,
        ) {
            let rows: Vec<(f64, f64)> = rows.into_iter().map(|(v, t)| (v + offset, t + offset)).collect();
            let (left, right) = rows.split_at(cut.min(rows.len()));
            let mut sum = tally(left);
            sum.add(tally(right));
            let n = rows.len() as f64;
            let mean = rows.iter().map(|r| r.1).sum::<f64>() / n;
            let squared = rows.iter().map(|(v, t)| (v - t) * (v - t)).sum::<f64>();
            let varied = rows.iter().map(|(_, t)| (t - mean) * (t - mean)).sum::<f64>();
            let mae = rows.iter().map(|(v, t)| (v - t).abs()).sum::<f64>() / n;
            for metrics in [sum.metrics(), tally(&rows).metrics()] {
                prop_assert!((metrics.get("rmse").unwrap() - (squared / n).sqrt()).abs() < 1e-7);
                prop_assert!((metrics.get("mae").unwrap() - mae).abs() < 1e-7);
                let r2 = 1.0 - squared / varied;
                prop_assert!((metrics.get("r2").unwrap() - r2).abs() < 1e-6 * (1.0 + r2.abs()));
            }
        }
    }

    #[test]
    fn undefined_metrics_are_omitted() {
        assert_eq!(tally(&[]).metrics(), Metrics::default());
        let constant = tally(&[(1.0, 0.1), (0.0, 0.1), (0.5, 0.1)]).metrics();
        assert!(constant.get("r2").is_none() && constant.get("rmse").is_some());
        assert!(tally(&[(f64::NAN, 1.0), (1e300, 2.0)]).metrics().values.is_empty());
        assert_eq!(tally(&[(1.0, f64::NAN)]).rows, 0);
    }
}
