//! Checks whether the last step of a table is incomplete, as that of an export in the middle of a month is.
//!
//! The step is forecast from the one before, as are some earlier steps. Its total must not fall far shorter than theirs.

use super::{
    features::Layout,
    notes::{Finding, LAST_PERIOD_INCOMPLETE},
    outlook::Outlook,
    panel::{Panel, Series},
    theta::mean,
};

/// The number of series that are examined.
const SERIES: usize = 100;

/// The least and the greatest number of earlier steps.
const MIN_STEPS: usize = 4;
const MAX_STEPS: i64 = 14;

/// The share of its forecast below which a value falls short.
const SHORTFALL: f64 = 0.85;

/// The number of standard deviations of the earlier steps by which the last must fall short.
const DEVIATIONS: f64 = 3.5;

/// The totals of one step over the series that have a value and a forecast for it.
#[derive(Default)]
struct Totals {
    actual: f64,
    forecast: f64,
    /// The number of series with a positive forecast, and of those that fell short of it.
    series: usize,
    short: usize,
}

/// Returns the warning for an incomplete last step. `cutoff` is the end of the history that the panel's effects have seen.
pub(super) fn check(panel: &Panel, cutoff: i64) -> Option<Finding> {
    let layout = Layout::new(panel, cutoff);
    let sample = Vec::from_iter(panel.series.iter().step_by(panel.series.len().div_ceil(SERIES)));
    let last = totals(panel, &layout, &sample, panel.origin);
    let ratio = last.actual / last.forecast;
    if !(last.forecast > 0.0 && ratio < SHORTFALL && 3 * last.short >= last.series) {
        return None;
    }
    let earlier = (1..=MAX_STEPS).map(|age| totals(panel, &layout, &sample, panel.origin - age));
    let earlier =
        Vec::from_iter(earlier.filter(|step| step.forecast > 0.0).map(|step| step.actual / step.forecast));
    if earlier.len() < MIN_STEPS || fell_a_cycle_ago(panel, &sample, ratio) {
        return None;
    }
    // A peak says nothing about how far a step may fall.
    let squares = Vec::from_iter(earlier.iter().map(|ratio| (1.0 - ratio.min(1.25)).powi(2)));
    let is_unusual =
        1.0 - ratio > DEVIATIONS * mean(&squares).sqrt() && earlier.iter().all(|other| ratio < *other);
    is_unusual.then(|| {
        let message = format!(
            "the last period, {last}, has only {:.0} % of its expected total, so it was taken for incomplete and its values \
             were not used; to forecast it, use --until {}, and if it is complete, --until {}",
            100.0 * ratio,
            panel.end_text(panel.origin - 1),
            panel.end_text(panel.origin),
            last = panel.text(panel.origin),
        );
        Finding::warning(LAST_PERIOD_INCOMPLETE, message)
    })
}

fn totals(panel: &Panel, layout: &Layout, sample: &[&Series], step: i64) -> Totals {
    let mut totals = Totals::default();
    for series in sample.iter().filter(|series| !series.value(step).is_nan()) {
        let Some(Outlook { context, facts }) = Outlook::new(panel, layout, series, step - 1, &[1]) else {
            continue;
        };
        if facts.is_floored {
            let forecast = panel.effect(layout.cutoff, series, step).apply(context.base[0]).max(0.0);
            totals.actual += series.value(step).max(0.0);
            totals.forecast += forecast;
            totals.series += usize::from(forecast > 0.0);
            totals.short += usize::from(forecast > 0.0 && series.value(step) < SHORTFALL * forecast);
        }
    }
    totals
}

/// Returns `true` if the same step of an earlier cycle fell at least half as far, as January does after December.
fn fell_a_cycle_ago(panel: &Panel, sample: &[&Series], ratio: f64) -> bool {
    panel.seasons.iter().filter(|season| **season > 1).any(|season| {
        let step = panel.origin - *season as i64;
        let pairs = sample.iter().map(|series| [series.value(step - 1), series.value(step)]);
        let pairs = Vec::from_iter(pairs.filter(|[before, at]| !(before + at).is_nan()));
        let total = |at: usize| pairs.iter().map(|pair| pair[at]).sum::<f64>();
        let now = |step: i64| {
            sample.iter().map(|series| series.value(step)).filter(|value| !value.is_nan()).sum::<f64>()
        };
        let unexplained = now(panel.origin) / now(panel.origin - 1) / (total(1) / total(0));
        unexplained > ratio.sqrt()
    })
}
