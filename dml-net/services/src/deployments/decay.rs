//! Finds how far a log's outcomes reach, and whether and since when a version is worse than expected.
//!
//! A period is mature if its share of outcomes is at least 80% of the share up to then. The recent quality covers the
//! last seven mature days, and grows until it has 100 outcomes and, for two classes, enough of each for an interval.
//!
//! A version has decayed if the whole 95% interval of its recent loss is above both 1.1 times the expected loss and that
//! value's own interval. A classifier whose log loss has no interval is tested on its error rate.

use std::collections::BTreeMap;

use dml_core::Metric;
use dml_net_protocol::view::{Decay, PeriodQuality};

/// The fewest outcomes on which a version is evaluated.
pub(crate) const MIN_OUTCOMES: u64 = 100;

/// The factor on the expected loss that the whole confidence interval must exceed.
const TOLERANCE: f64 = 1.1;

/// The fraction of the usual share of outcomes from which a period has had time to get them.
const MATURE_FRACTION: f64 = 0.8;

/// The values and the confidence intervals of metrics.
#[derive(Default)]
pub(super) struct Estimates {
    pub(super) values: BTreeMap<String, f64>,
    pub(super) intervals: BTreeMap<String, [f64; 2]>,
}

/// Takes the numbers of predictions and outcomes by period. Returns the last that has its usual share of outcomes.
pub(super) fn last_mature_period(periods: &BTreeMap<i64, [u64; 2]>) -> Option<i64> {
    let share = |[predictions, outcomes]: [u64; 2]| outcomes as f64 / predictions as f64;
    let mut total = [0; 2];
    let mut last = None;
    for (start_ms, counts) in periods {
        total = [total[0] + counts[0], total[1] + counts[1]];
        if counts[1] > 0 && share(*counts) >= MATURE_FRACTION * share(total) {
            last = Some(*start_ms);
        }
    }
    last
}

/// Returns `true` if a successor is still clearly worse than its predecessor was before a decay.
pub(crate) fn persists(decay: &Decay, recent: &PeriodQuality) -> bool {
    let loss = |value: f64| if decay.metric == Metric::Accuracy.name() { 1.0 - value } else { value };
    let limit = TOLERANCE * loss(decay.expected);
    let interval = recent.intervals.get(&decay.metric).filter(|_| recent.outcomes >= MIN_OUTCOMES);
    interval.is_some_and(|interval| interval.iter().all(|bound| loss(*bound) > limit))
}

/// Tests the recent quality, by the version's `own` loss if it has one. `periods` end with those that it covers.
pub(super) fn detect(
    own: Option<Metric>,
    expected: &Estimates,
    recent: &PeriodQuality,
    periods: &[PeriodQuality],
) -> Option<Decay> {
    // The log loss has no interval while a class is rare.
    let has = |metric: &Metric| {
        expected.values.contains_key(metric.name()) && recent.intervals.contains_key(metric.name())
    };
    let metric = own.into_iter().chain([Metric::Rmse, Metric::LogLoss, Metric::Accuracy]).find(has)?;
    let name = metric.name();
    let loss = |value: f64| if metric.is_loss() { value } else { 1.0 - value };
    // The expected value is an estimate too. The floor keeps the rounding errors of a perfect model from counting.
    let bounds = expected.intervals.get(name).into_iter().flatten().copied().map(loss);
    let limit = bounds.fold(TOLERANCE * loss(expected.values[name]), f64::max).max(1e-9);
    let is_worse = recent.intervals.get(name)?.iter().all(|bound| loss(*bound) > limit);
    if !is_worse || recent.outcomes < MIN_OUTCOMES {
        return None;
    }
    // The start is that of the greatest cumulative excess over the midpoint (Page 1954, "Continuous inspection schemes").
    let mean_loss =
        |value: f64| if matches!(metric, Metric::Rmse | Metric::Rmsle) { value * value } else { loss(value) };
    let midpoint = f64::midpoint(mean_loss(expected.values[name]), mean_loss(recent.metrics[name]));
    let mut excess = 0.0;
    let mut best = (0.0, recent.start_ms);
    for period in periods.iter().rev() {
        let Some(value) = period.metrics.get(name) else { continue };
        excess += period.outcomes as f64 * (mean_loss(*value) - midpoint);
        if excess > best.0 {
            best = (excess, period.start_ms);
        }
    }
    Some(Decay {
        metric: name.into(),
        value: recent.metrics[name],
        expected: expected.values[name],
        since_ms: best.1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(start_ms: u64, rmse: f64) -> PeriodQuality {
        PeriodQuality {
            start_ms,
            predictions: 100,
            outcomes: 100,
            metrics: [("rmse".into(), rmse)].into(),
            intervals: [("rmse".into(), [rmse - 0.2, rmse + 0.2])].into(),
        }
    }

    #[test]
    fn a_decay_is_significant_and_starts_where_the_loss_rose() {
        let periods =
            Vec::from_iter((0..).zip([1.0, 2.5, 0.9, 1.1, 3.0, 1.9, 3.1]).map(|(at, rmse)| period(at, rmse)));
        let mut expected = Estimates { values: [("rmse".into(), 1.0)].into(), ..Estimates::default() };
        assert_eq!(detect(None, &expected, &period(5, 2.6), &periods).unwrap().since_ms, 4);
        assert_eq!(detect(None, &expected, &period(5, 1.25), &periods), None);
        let decay = detect(None, &expected, &period(5, 2.6), &periods).unwrap();
        assert!(persists(&decay, &period(7, 1.8)) && !persists(&decay, &period(7, 1.25)));
        expected.intervals.insert("rmse".into(), [0.5, 2.5]);
        assert_eq!(detect(None, &expected, &period(5, 2.6), &periods), None);
    }

    #[test]
    fn a_quantile_decays_by_its_own_loss() {
        let values = [("rmse".into(), 1.0), ("pinball".into(), 1.0)].into();
        let expected = Estimates { values, ..Estimates::default() };
        for (rmse, pinball, has_decayed) in [(0.5, 2.0, true), (2.0, 1.0, false)] {
            let mut recent = period(0, rmse);
            recent.metrics.insert("pinball".into(), pinball);
            recent.intervals.insert("pinball".into(), [pinball - 0.2, pinball + 0.2]);
            assert_eq!(detect(Some(Metric::Pinball), &expected, &recent, &[]).is_some(), has_decayed);
        }
    }

    #[test]
    fn a_period_with_only_its_early_outcomes_is_not_mature() {
        let mature =
            |outcomes: &[u64]| last_mature_period(&(0..).zip(outcomes.iter().map(|n| [100, *n])).collect());
        assert_eq!(mature(&[50, 0, 48, 45, 3, 2, 0]), Some(3));
        assert_eq!(mature(&[0, 0]), None);
    }
}
