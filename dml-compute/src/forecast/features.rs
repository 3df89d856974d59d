//! The state of a series at an origin, and the booster's features. Training and prediction share both.

use chrono::Datelike;
use serde::{Deserialize, Serialize};

use super::{
    calendar::{Calendar, weekday},
    clock::{DAY, date_of},
    panel::{Panel, Series},
    theta::{Theta, mean, running_totals, tail},
};

/// The number of seasons over which a series is scaled.
const SCALE_SEASONS: usize = 30;

/// The number of cycles over which a seasonal feature is averaged.
const CYCLES: usize = 4;

/// The mean change, relative to the largest value, up to which a series differs only by rounding errors.
const ROUNDING: f64 = 1e-13;

/// The choices that all rows of a booster share. They depend only on the history up to its cutoff.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) calendar: Calendar,
    has_dates: bool,
    /// Set if the history spans enough years to show the effect of a month.
    has_years: bool,
    /// The indices of the attributes that are constant within each series.
    attributes: Vec<usize>,
}

impl Layout {
    pub(super) fn new(panel: &Panel, cutoff: i64) -> Self {
        let span = panel.calendar.time(cutoff) - panel.calendar.time(panel.start);
        Self {
            calendar: panel.calendar,
            has_dates: panel.clock.has_dates(),
            has_years: span >= 2 * 365 * DAY,
            attributes: (0..panel.attributes.len()).filter(|at| panel.attributes[*at].1 > cutoff).collect(),
        }
    }

    /// Returns the time of day, the day of the week, the day of the month and the month, where they can matter.
    fn calendar_parts(&self, step: i64) -> [f64; 4] {
        if !self.has_dates {
            return [0.0; 4];
        }
        let time = self.calendar.time(step);
        let day = time.div_euclid(DAY);
        let date = date_of(day);
        let is_monthly = matches!(self.calendar, Calendar::Months { .. });
        let has_days = self.has_years && !is_monthly && !self.calendar.is_intraday();
        [
            time.rem_euclid(DAY) as f64,
            if is_monthly { 0.0 } else { weekday(day) as f64 },
            if has_days { date.day().into() } else { 0.0 },
            if self.has_years { date.month().into() } else { 0.0 },
        ]
    }
}

/// The state of one series at an origin, for some of the steps that follow.
#[derive(Serialize, Deserialize)]
pub(super) struct Context {
    /// The mean absolute seasonal difference or, for a constant series, the mean change if it had risen from 0.
    pub(super) scale: f64,
    /// Set if the values never change. Such a series is neither corrected nor scaled in a score.
    pub(super) is_constant: bool,
    /// The recent change per step, relative to the scale.
    pub(super) volatility: f64,
    /// The number of steps from the last value to the origin.
    pub(super) staleness: usize,
    /// Theta's forecast for each step, with any correction that has been [applied](Self::apply).
    pub(super) base: Vec<f64>,
    /// The seasonal naive forecast for each step.
    pub(super) naive: Vec<f64>,
    pub(super) inputs: Option<Inputs>,
}

/// The parts of the booster's features that the history determines. Values are scaled, and relative to `level`.
#[derive(Serialize, Deserialize)]
pub(super) struct Inputs {
    level: f64,
    /// The features that are the same for every step.
    shared: Vec<f32>,
    /// The lags and the rolling means.
    recent: Vec<f32>,
    /// The seasonal estimates of each step.
    seasonal: Vec<f32>,
    /// The recent mean and the last value of each covariate.
    known_recent: Vec<[f32; 2]>,
    /// The covariates a season before each step.
    known_earlier: Vec<f32>,
}

impl Context {
    /// Reads a series up to `origin`. Returns `None` if it has not started or has ended by then.
    pub(super) fn new(
        panel: &Panel,
        layout: &Layout,
        series: &Series,
        origin: i64,
        steps: &[usize],
    ) -> Option<Self> {
        let season = panel.seasons[0];
        let longest = panel.seasons.iter().max().unwrap_or(&season);
        let length = (SCALE_SEASONS * season).max(60).max((CYCLES + 1) * longest + panel.horizon);
        let first = series.start.max(origin + 1 - length as i64);
        let observed = Vec::from_iter(
            (first..=origin).map(|step| series.value(step)).skip_while(|value| value.is_nan()),
        );
        if tail(&observed, panel.silence()).iter().all(|value| value.is_nan()) {
            return None;
        }
        let values = fill_gaps(&observed, season);
        let scaled = tail(&observed, SCALE_SEASONS * season);
        let magnitude = values.iter().fold(0.0, |largest, value| value.abs().max(largest));
        let changes = [mean_change(scaled, season), mean_change(&values, 1)]
            .into_iter()
            .find(|change| change.is_normal() && *change > ROUNDING * magnitude);
        let scale = changes.unwrap_or(magnitude / values.len() as f64);
        let staleness = observed.iter().rev().take_while(|value| value.is_nan()).count();
        let theta = Theta::fit(&values[..values.len() - staleness], season);
        let latest = tail(&values, (2 * season).max(8));
        let volatility = if changes.is_some() { mean_change(latest, 1) / scale } else { 0.0 };
        let last = values.len() - 1;
        let naive =
            |step: &usize| values[(last + step).checked_sub(step.div_ceil(season) * season).unwrap_or(last)];
        let mut context = Self {
            scale,
            is_constant: changes.is_none(),
            volatility,
            staleness,
            base: steps.iter().map(|step| theta.forecast(staleness + step)).collect(),
            naive: steps.iter().map(naive).collect(),
            inputs: None,
        };
        if context.is_constant {
            context.base.fill(values[0]);
            return Some(context);
        }

        let level = theta.level;
        let history = History::new(values.iter().map(|value| (value - level) / scale).collect());
        let zeros = latest.iter().filter(|value| **value == 0.0).count() as f64 / latest.len() as f64;
        let seasonal_volatility = mean_change(tail(&values, season + latest.len() / 2), season) / scale;
        let attributes = layout.attributes.iter().map(|at| series.attributes[*at].value);
        let shared = [level / scale, volatility, seasonal_volatility, zeros].into_iter().chain(attributes);
        let windows =
            if season > 3 { [3, season, 2 * season, 4 * season, 12 * season] } else { [2, 3, 5, 8, 12] };
        let lags = (0..4).map(|lag| history.value(-lag));
        let recent = lags.chain(windows.map(|window| history.mean(0, window)));
        let seasonal = steps
            .iter()
            .flat_map(|step| panel.seasons.iter().flat_map(|season| history.estimates(*step, *season)));
        let covariates = 0..panel.categories.len();
        let known = |step: i64, at: usize| series.known_at(step).get(at).copied().unwrap_or(f32::NAN);
        let known_recent = covariates.clone().map(|at| {
            let present = (0..latest.len() as i64)
                .map(|age| f64::from(known(origin - age, at)))
                .filter(|value| !value.is_nan());
            let present = Vec::from_iter(present);
            [mean(&present) as f32, present.first().map_or(f32::NAN, |last| *last as f32)]
        });
        let earlier =
            steps.iter().map(|step| origin + *step as i64 - (step.div_ceil(season) * season) as i64);
        context.inputs = Some(Inputs {
            level,
            shared: shared.map(|value| value as f32).collect(),
            recent: recent.map(|value| value as f32).collect(),
            seasonal: seasonal.map(|value| value as f32).collect(),
            known_recent: known_recent.collect(),
            known_earlier: earlier
                .flat_map(|step| covariates.clone().map(move |at| known(step, at)))
                .collect(),
        });
        Some(context)
    }

    /// Appends the features of the step with this `index`, which is `step` steps after `origin`.
    pub(super) fn write_features(
        &self,
        layout: &Layout,
        origin: i64,
        (index, step): (usize, usize),
        known: &[f32],
        row: &mut Vec<f64>,
    ) {
        let Some(inputs) = &self.inputs else { return };
        let theta = (self.base[index] - inputs.level) / self.scale;
        row.extend([step as f64, theta]);
        row.extend(layout.calendar_parts(origin + step as i64));
        row.extend(inputs.shared.iter().copied().map(f64::from));
        let estimates = inputs.recent.iter().chain(self.part(&inputs.seasonal, index));
        row.extend(estimates.map(|value| f64::from(*value) - theta));
        for (at, ([mean, last], earlier)) in
            inputs.known_recent.iter().zip(self.earlier_known(index)).enumerate()
        {
            let value = known.get(at).copied().unwrap_or(f32::NAN);
            let all = [value, value - mean, value - last, value - earlier];
            row.extend(all.map(|value| if value.is_finite() { f64::from(value) } else { f64::NAN }));
        }
    }

    /// Returns the covariates a season before the step with this index.
    pub(super) fn earlier_known(&self, index: usize) -> &[f32] {
        self.inputs.as_ref().map_or(&[], |inputs| self.part(&inputs.known_earlier, index))
    }

    fn part<'a>(&self, all: &'a [f32], index: usize) -> &'a [f32] {
        let width = all.len() / self.base.len();
        &all[index * width..(index + 1) * width]
    }

    /// Adds a share of the booster's corrections to the forecasts, which then need no inputs.
    pub(super) fn apply(&mut self, corrections: &[f64], weight: f64) {
        self.base.iter_mut().zip(corrections).for_each(|(base, correction)| *base += weight * correction);
        self.inputs = None;
    }
}

/// Values without gaps, indexed by their step relative to the last. One before the first is NaN.
struct History {
    values: Vec<f64>,
    totals: Vec<f64>,
}

impl History {
    fn new(values: Vec<f64>) -> Self {
        Self { totals: running_totals(&values), values }
    }

    fn index(&self, step: i64) -> Option<usize> {
        usize::try_from(self.values.len() as i64 - 1 + step).ok()
    }

    fn value(&self, step: i64) -> f64 {
        self.index(step).map_or(f64::NAN, |at| self.values[at])
    }

    /// Returns the mean of at most `count` values up to `step`.
    fn mean(&self, step: i64, count: usize) -> f64 {
        let Some(last) = self.index(step) else { return f64::NAN };
        let first = (last + 1).saturating_sub(count);
        (self.totals[last + 1] - self.totals[first]) / (last + 1 - first) as f64
    }

    /// Returns five estimates of the value `step` steps ahead: the last two values at its phase, the level plus the phase's
    /// mean deviation, and the last value plus the change over the same span in the last cycle and in the mean of several.
    fn estimates(&self, step: usize, season: usize) -> [f64; 5] {
        let back = (step.div_ceil(season) * season) as i64;
        let phase = step as i64 - back;
        let over_cycles = |term: &dyn Fn(i64) -> f64| {
            let terms = (0..CYCLES).map(|cycle| term((cycle * season) as i64)).filter(|term| !term.is_nan());
            let (sum, count) = terms.fold((0.0, 0.0), |(sum, count), term| (sum + term, count + 1.0));
            if count > 0.0 { sum / count } else { f64::NAN }
        };
        let deviation = |age: i64| self.value(phase - age) - self.mean(-age, season);
        let change = |age: i64| self.value(phase - age) - self.value(-back - age);
        [
            self.value(phase),
            self.value(phase - season as i64),
            self.mean(0, season) + over_cycles(&deviation),
            self.value(0) + change(0),
            self.value(0) + over_cycles(&change),
        ]
    }
}

/// Replaces each gap with the value a season earlier or, in the first season, with the previous one.
fn fill_gaps(observed: &[f64], season: usize) -> Vec<f64> {
    let mut values = observed.to_vec();
    for at in 1..values.len() {
        if values[at].is_nan() {
            values[at] = values[at.checked_sub(season).unwrap_or(at - 1)];
        }
    }
    values
}

/// Returns the mean absolute difference between values that are `lag` steps apart, or 0 if there are none.
fn mean_change(values: &[f64], lag: usize) -> f64 {
    let changes = values
        .iter()
        .zip(values.iter().skip(lag))
        .map(|(a, b)| (b - a).abs())
        .filter(|change| !change.is_nan());
    let (sum, count) = changes.fold((0.0, 0.0), |(sum, count), change| (sum + change, count + 1.0));
    if count > 0.0 { sum / count } else { 0.0 }
}
