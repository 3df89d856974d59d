//! Forecasts the end of the history from earlier origins, to weight the booster, calibrate intervals and score the method.
//!
//! No forecast depends on a value after its origin, apart from the known covariates.

use std::ops::Range;

use dml_core::{Metric, Task, rng};
use ndarray::aview1;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    Backtest, Job,
    booster::Booster,
    features::{Context, Layout},
    panel::Panel,
};
use crate::{
    Scores, WorkError,
    metrics::{Metrics, Report, Tally},
    preprocess::calibration::{Intervals, SpreadInput, ValidationRow},
};

/// The number of forecasts of a whole horizon that suffices.
const FORECASTS: usize = 200;

/// With fewer of those, the width of an interval depends only on the step.
const MIN_FORECASTS_FOR_SPREAD: usize = 100;

/// The number of steps that must precede the first forecast.
const MIN_HISTORY: usize = 4;

/// The approximate number of errors on which intervals are calibrated.
const CALIBRATION_ROWS: f64 = 20_000.0;

/// The booster's weight is a multiple of 1 divided by this.
const WEIGHT_STEPS: usize = 10;

/// The booster's weight before any evidence, and the number of forecasts that this counts for.
const DEFAULT_WEIGHT: f64 = 0.8;
const DEFAULT_WEIGHT_FORECASTS: f64 = 50.0;

/// The results of a backtest.
pub(super) struct Outcome {
    pub(super) summary: Backtest,
    /// The share of the booster's correction that did best, or `None` if there were too few values to fit one.
    pub(super) weight: Option<f64>,
    pub(super) intervals: Option<Intervals>,
    /// For each series, the forecast of the last horizon, if there is one.
    pub(super) latest: Vec<Vec<f64>>,
}

/// The forecast of one series from one origin.
#[derive(Serialize, Deserialize)]
pub(super) struct Trial {
    series: usize,
    origin: i64,
    context: Context,
    corrections: Vec<f64>,
    /// The lowest forecast.
    floor: f64,
}

impl Trial {
    fn forecast(&self, index: usize, weight: f64) -> f64 {
        (self.context.base[index] + weight * self.corrections.get(index).unwrap_or(&0.0)).max(self.floor)
    }

    /// Returns the index and the value of each step that has one.
    fn actuals<'a>(&self, panel: &'a Panel) -> impl Iterator<Item = (usize, f64)> + use<'a> {
        let series = &panel.series[self.series];
        let first = self.origin + 1;
        (0..panel.horizon)
            .map(move |index| (index, series.value(first + index as i64)))
            .filter(|(_, value)| !value.is_nan())
    }

    fn loss(&self, panel: &Panel, weight: f64, fits_mean: bool) -> f64 {
        let errors = self.actuals(panel).map(|(index, actual)| (actual - self.forecast(index, weight)).abs());
        match self.context.is_constant {
            true => 0.0,
            false => {
                errors.map(|error| if fits_mean { error * error } else { error / self.context.scale }).sum()
            }
        }
    }
}

/// Returns evenly spaced origins within the last quarter of the history, or one horizon before its end.
fn origins(panel: &Panel) -> Vec<i64> {
    let steps = (panel.origin - panel.start + 1) as usize;
    if steps < panel.horizon + MIN_HISTORY {
        return Vec::new();
    }
    let wanted = FORECASTS.div_ceil(panel.series.len());
    let slack = (wanted * panel.horizon).min(steps / 4).saturating_sub(panel.horizon);
    let count = wanted.min(slack + 1);
    let age = |number: usize| panel.horizon + slack * number / (count - 1).max(1);
    (0..count).rev().map(|number| panel.origin - age(number) as i64).collect()
}

/// Returns the first origin, up to which the backtest's booster is trained, or `None` if the history is too short.
pub(super) fn cutoff(panel: &Panel) -> Option<i64> {
    origins(panel).first().copied()
}

/// Returns the number of pairs of an origin and a series.
pub(super) fn pair_count(panel: &Panel) -> usize {
    origins(panel).len() * panel.series.len()
}

/// Forecasts some of those pairs, which are ordered by origin, and then by series.
pub(super) fn trials(
    job: &Job,
    panel: &Panel,
    booster: Option<&Booster>,
    pairs: Range<usize>,
) -> Result<Vec<Trial>, WorkError> {
    let origins = origins(panel);
    let Some(&cutoff) = origins.first() else { return Ok(Vec::new()) };
    let layout = Layout::new(panel, cutoff);
    let steps = Vec::from_iter(1..=panel.horizon);
    let forecast = |pair: usize| {
        (job.interrupt)()?;
        let origin = origins[pair / panel.series.len()];
        let index = pair % panel.series.len();
        let series = &panel.series[index];
        let Some(mut context) = Context::new(panel, &layout, series, origin, &steps) else { return Ok(None) };
        let rows = (0..panel.horizon).map(|index| (index, series.known_at(origin + 1 + index as i64)));
        let corrections = booster.map(|booster| booster.corrections(&layout, &context, origin, rows));
        context.inputs = None;
        let floor = if origin < panel.first_negative { 0.0 } else { f64::NEG_INFINITY };
        Ok(Some(Trial {
            series: index,
            origin,
            context,
            corrections: corrections.unwrap_or_default(),
            floor,
        }))
    };
    let trials = pairs.into_par_iter().map(forecast).collect::<Result<Vec<_>, WorkError>>()?;
    Ok(trials.into_iter().flatten().collect())
}

/// Scores the trials of all pairs. Returns `None` if none has a value to compare with.
pub(super) fn score(job: &Job, panel: &Panel, mut trials: Vec<Trial>, has_booster: bool) -> Option<Outcome> {
    let origins = origins(panel);
    let cutoff = *origins.first()?;
    let weight = has_booster.then(|| apply_weights(job, panel, &mut trials));
    let mut own = Errors::default();
    let mut naive = Errors::default();
    let mut latest = vec![Vec::new(); panel.series.len()];
    for trial in &trials {
        for (index, actual) in trial.actuals(panel) {
            own.push(trial.forecast(index, 0.0), actual, &trial.context);
            naive.push(trial.context.naive[index], actual, &trial.context);
        }
        if Some(&trial.origin) == origins.last() {
            latest[trial.series] = (0..panel.horizon).map(|index| trial.forecast(index, 0.0)).collect();
        }
    }
    if own.actuals.is_empty() {
        return None;
    }
    let total = own.forecasts.iter().sum::<f64>() / own.actuals.iter().sum::<f64>();
    let summary = Backtest {
        origins: origins.len() as u32,
        from: panel.text(cutoff + 1),
        metrics: own.report(),
        seasonal_naive: naive.report(),
        total_ratio: Some(total).filter(|total| total.is_finite() && panel.first_negative == i64::MAX),
    };
    Some(Outcome { summary, weight, intervals: calibrate(job, panel, &trials), latest })
}

/// Corrects each trial with the weight that did best on the trials that had ended by its origin. Returns the best on all.
fn apply_weights(job: &Job, panel: &Panel, trials: &mut [Trial]) -> f64 {
    let weight_of = |at: usize| at as f64 / WEIGHT_STEPS as f64;
    let losses = |trial: &Trial| std::array::from_fn(|at| trial.loss(panel, weight_of(at), job.fits_mean));
    let losses: Vec<(i64, [f64; WEIGHT_STEPS + 1])> =
        trials.par_iter().map(|trial| (trial.origin, losses(trial))).collect();
    let best_until = |end: i64| {
        let ended = Vec::from_iter(losses.iter().filter(|(origin, _)| origin + panel.horizon as i64 <= end));
        let total = |at: usize| ended.iter().map(|(_, losses)| losses[at]).sum::<f64>();
        let totals = (0..=WEIGHT_STEPS).rev().map(|at| (at, total(at)));
        let best = totals.min_by(|a, b| a.1.total_cmp(&b.1)).map_or(1.0, |(at, _)| weight_of(at));
        // A few series in one period say little, so the weight starts from a default.
        let trust = ended.len() as f64 / (ended.len() as f64 + DEFAULT_WEIGHT_FORECASTS);
        trust * best + (1.0 - trust) * DEFAULT_WEIGHT
    };
    for group in trials.chunk_by_mut(|a, b| a.origin == b.origin) {
        let weight = best_until(group[0].origin);
        for trial in group {
            trial.context.apply(&std::mem::take(&mut trial.corrections), weight);
        }
    }
    best_until(panel.origin)
}

/// Calibrates symmetric intervals on the scaled errors. Their width may depend on the forecast, the step and the volatility.
fn calibrate(job: &Job, panel: &Panel, trials: &[Trial]) -> Option<Intervals> {
    let share = CALIBRATION_ROWS / (trials.len() * panel.horizon) as f64;
    let has_spread = trials.len() >= MIN_FORECASTS_FOR_SPREAD;
    let mut inputs = [0, 1].map(|feature| SpreadInput { feature, categories: None, values: Vec::new() });
    let mut rows = Vec::new();
    for (number, trial) in (0_u64..).zip(trials).filter(|(_, trial)| !trial.context.is_constant) {
        let seed = rng::draw(job.seed, number);
        for (index, actual) in
            trial.actuals(panel).filter(|(index, _)| rng::uniform(seed, *index as u64) < share)
        {
            let forecast = trial.forecast(index, 0.0) / trial.context.scale;
            let prediction = if has_spread { forecast } else { 0.0 };
            let truth = prediction + (actual / trial.context.scale - forecast);
            rows.push(ValidationRow { prediction, truth, weight: 1.0, split_key: number });
            inputs[0].values.push((trial.context.staleness + index) as f64);
            inputs[1].values.push(trial.context.volatility);
        }
    }
    if rows.is_empty() && trials.iter().all(|trial| trial.context.is_constant) {
        // Constant series have no scaled errors, so these take the final scale, by which the bounds are multiplied.
        let layout = Layout::new(panel, panel.origin);
        for trial in trials {
            let last = Context::new(panel, &layout, &panel.series[trial.series], panel.origin, &[]);
            let scale = last.map_or(trial.context.scale, |last| last.scale).max(f64::MIN_POSITIVE);
            let errors =
                trial.actuals(panel).map(|(index, actual)| (actual - trial.forecast(index, 0.0)) / scale);
            rows.extend(errors.map(|truth| ValidationRow {
                prediction: 0.0,
                truth,
                weight: 1.0,
                split_key: 0,
            }));
        }
        return Intervals::fit(&rows, &[], true);
    }
    Intervals::fit(&rows, &inputs[..if has_spread { 2 } else { 1 }], true)
}

/// Forecasts and the values that occurred.
#[derive(Default)]
pub(super) struct Errors {
    forecasts: Vec<f64>,
    actuals: Vec<f64>,
    scaled_sum: f64,
    scaled_count: f64,
}

impl Errors {
    pub(super) fn push(&mut self, forecast: f64, actual: f64, context: &Context) {
        self.forecasts.push(forecast);
        self.actuals.push(actual);
        if !context.is_constant {
            self.scaled_sum += (actual - forecast).abs() / context.scale;
            self.scaled_count += 1.0;
        }
    }

    /// Returns MASE, MAE and RMSE. The errors of a series are correlated, so there are no confidence intervals.
    pub(super) fn report(self) -> Report {
        let mut tally = Tally::new(Task::Regression, 0);
        tally.record(&Scores::Values(self.forecasts.into()), aview1(&self.actuals));
        let mut metrics = tally.metrics();
        metrics.interval.clear();
        metrics.values.retain(|name, _| [Metric::Mae.name(), Metric::Rmse.name()].contains(&name.as_str()));
        let mase = Some(self.scaled_sum / self.scaled_count).filter(|mase| mase.is_finite());
        metrics.values.extend(mase.map(|mase| (Metric::Mase.name().into(), mase)));
        Metrics::summarize(&[metrics], &[])
    }
}
