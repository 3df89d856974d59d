//! The difference between two forecasts' metrics, whose errors are correlated within a series and within a period.
//!
//! One jackknife leaves out groups of series, and another runs of consecutive periods. Their variances are added, which is
//! conservative for two-way clusters, and each has the t quantile of its own number of groups.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{Params, Task};

use super::{PAIRED_BLOCKS, PairedDifference, PairedTally, Weight};
use crate::learner::Scores;

/// The least numbers of series and of periods for an interval. All steps of a series share the error of its level, and all
/// series the surprises of a period.
#[doc(hidden)]
pub const MIN_PANEL: [usize; 2] = [3, 2];

/// The number of runs of periods. Long runs are less correlated with their neighbors.
const MAX_RUNS: usize = 6;

/// An actual value, and two forecasts of it.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct PanelValue {
    /// Any number that identifies the series.
    pub series: usize,
    /// Any number that orders the periods.
    pub time: i64,
    /// The first and the second forecast.
    pub forecasts: [f64; 2],
    /// The value that occurred.
    pub actual: f64,
}

/// Compares the regression metrics of the two forecasts.
pub fn panel_differences(values: &[PanelValue]) -> BTreeMap<String, PairedDifference> {
    if values.is_empty() {
        return BTreeMap::new();
    }
    let series = Vec::from_iter(BTreeSet::from_iter(values.iter().map(|value| value.series)));
    let mut metrics = jackknife(values, MIN_PANEL[0], &|value| {
        series.partition_point(|at| *at < value.series) % PAIRED_BLOCKS
    });
    let by_run = step_differences(values);
    for (name, metric) in &mut metrics {
        let intervals = metric.interval.zip(by_run.get(name).and_then(|other| other.interval));
        let half = intervals.map(|(a, b)| libm::hypot(a[1] - a[0], b[1] - b[0]) / 2.0);
        metric.interval = half.map(|half| [metric.difference - half, metric.difference + half]);
    }
    metrics
}

/// Like [`panel_differences`], with intervals that hold only for these very series, however few they are.
#[doc(hidden)]
pub fn step_differences(values: &[PanelValue]) -> BTreeMap<String, PairedDifference> {
    let times = Vec::from_iter(BTreeSet::from_iter(values.iter().map(|value| value.time)));
    let runs = times.len().min(MAX_RUNS);
    jackknife(values, MIN_PANEL[1], &|value| {
        times.partition_point(|at| *at < value.time) * runs / times.len()
    })
}

fn jackknife(
    values: &[PanelValue],
    min_blocks: usize,
    block: &dyn Fn(&PanelValue) -> usize,
) -> BTreeMap<String, PairedDifference> {
    let scores =
        [0, 1].map(|side| Scores::Values(values.iter().map(|value| value.forecasts[side]).collect()));
    let mut tally = PairedTally::new(Task::Regression, &[], None, [&Params::default(); 2]);
    for (row, value) in values.iter().enumerate() {
        let outputs = scores.each_ref().map(|scores| (scores, row, 0));
        tally.record_in(block(value), outputs, value.actual, Weight::unweighted(1));
    }
    tally.differences_from(min_blocks, None)
}

#[cfg(test)]
mod tests {
    use dml_core::rng;

    use super::*;

    /// Returns the interval of the difference in MAE, given both errors of each series and period.
    fn interval([series, periods]: [u64; 2], errors: impl Fn(u64, u64) -> [f64; 2]) -> Option<[f64; 2]> {
        let value = |at: u64| PanelValue {
            series: (at / periods) as usize,
            time: (at % periods) as i64,
            forecasts: errors(at / periods, at % periods),
            actual: 0.0,
        };
        panel_differences(&Vec::from_iter((0..series * periods).map(value)))["mae"].interval
    }

    #[test]
    fn the_interval_combines_the_t_tests_of_the_series_and_of_the_periods() {
        // The means of the series are 2, 3 and 7, and those of the periods 3 and 5.
        let errors = |series: u64, period: u64| [0.0, [1.0, 2.0, 6.0][series as usize] + 2.0 * period as f64];
        let half = (4.302_652_73_f64.powi(2) * 7.0 / 3.0 + 12.706_204_736_f64.powi(2)).sqrt();
        let [low, high] = interval([3, 2], errors).unwrap();
        assert!((low - (4.0 - half)).abs() < 1e-6 && (high - (4.0 + half)).abs() < 1e-6, "{low} {high}");
        assert_eq!([interval([2, 2], errors), interval([3, 1], errors)], [None; 2]);
    }

    #[test]
    fn correlated_errors_rarely_separate_equally_good_forecasts() {
        let verdicts = |shape: [u64; 2], [own, shared]: [f64; 2], second_scale: f64| {
            let has_verdict = |trial: &u64| {
                let error = |side: u64, series: u64, period: u64| {
                    let noise = |part: u64, at: u64| rng::uniform(8 * trial + 4 * side + part, at) - 0.5;
                    own * noise(0, series) + shared * noise(1, period) + noise(2, 1000 * series + period)
                };
                let errors =
                    |series, period| [error(0, series, period), second_scale * error(1, series, period)];
                interval(shape, errors).is_some_and(|[low, high]| low > 0.0 || high < 0.0)
            };
            (0..200).filter(has_verdict).count()
        };
        for shape in [[3, 12], [5, 30], [50, 3], [40, 12]] {
            for correlation in [[0.0, 0.0], [4.0, 0.0], [0.0, 4.0], [4.0, 4.0]] {
                let count = verdicts(shape, correlation, 1.0);
                assert!(count <= 18, "{shape:?} {correlation:?}: {count} of 200");
            }
        }
        assert!(verdicts([40, 12], [1.0, 0.5], 0.5) > 190);
    }
}
