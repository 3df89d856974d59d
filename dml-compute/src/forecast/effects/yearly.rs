//! The yearly pattern that the series share, for those whose own history cannot show it to Theta.
//!
//! Each value is divided by its series' mean over a year, and these ratios are averaged across the series. The pattern keeps
//! the share of the smoothed ratios that repeats between years or series, and the single days or periods that stand out from
//! the noise. Each series follows it with a loading of its own.

use chrono::Datelike;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::median;
use crate::forecast::{
    calendar::{Calendar, weekday},
    clock::{DAY, date_of},
    extremes::are_amounts,
    panel::{Panel, Series},
    theta::{mean, running_totals},
};

const DAYS: usize = 365;

/// The number of years that are used.
const MAX_YEARS: usize = 6;

/// From this number of years on, Theta's season suffices, if that is the year.
const OWN_YEARS: usize = 3;

/// The number of series that must agree if a time of the year has occurred only once.
const MIN_SERIES: usize = 3;

/// The least ratio, and the least factor.
const MIN_RATIO: f64 = 0.02;

/// The noise counts this many times when the smoothed ratios are shrunk, because few years estimate it poorly.
const CAUTION: f64 = 1.5;

/// The greatest share that is kept of smoothed ratios which no second year confirms.
const UNCONFIRMED_SHARE: f64 = 0.8;

/// The median square of normal noise, relative to its variance.
const MEDIAN_SQUARE: f64 = 0.455;

/// The variance of a loading around 1, before any evidence.
const LOADING_VARIANCE: f64 = 0.25;

/// Returns the value of a series without its other effects, or NaN.
type Adjusted<'a> = &'a (dyn Fn(&Series, i64) -> f64 + Sync);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Yearly {
    /// The relative deviation at each step from `first` on.
    deviations: Vec<f32>,
    first: i64,
    /// The multiple of the deviations that applies to each series.
    loadings: Vec<f32>,
}

impl Yearly {
    /// Returns `None` if the history up to `cutoff` cannot show a pattern, or if no series needs one.
    pub(super) fn fit(panel: &Panel, sample: &[&Series], cutoff: i64, adjusted: Adjusted) -> Option<Self> {
        let year = Year::new(panel, cutoff)?;
        let is_main_season = panel.seasons[0] == year.periods;
        let needs_pattern = |series: &Series| !year.is_own_season(panel, series, cutoff);
        if !panel.series.iter().any(needs_pattern) {
            return None;
        }
        let pooled = |series: &&Series| {
            year.ratios(series, cutoff, adjusted).filter(|ratios| !is_intermittent(ratios))
        };
        let pool: Vec<Vec<f64>> = sample.par_iter().filter_map(pooled).collect();
        if is_main_season && pool.len() < MIN_SERIES {
            return None;
        }
        let pattern = year.pattern(&pool)?;
        let loading = |series: &Series| {
            let history =
                &series.values[..(cutoff + 1 - series.start).clamp(0, series.values.len() as i64) as usize];
            if !needs_pattern(series)
                || !are_amounts(history)
                || pattern.iter().all(|deviation| *deviation == 0.0)
            {
                return 0.0;
            }
            year.ratios(series, cutoff, adjusted).map_or(1.0, |ratios| year.loading(&ratios, &pattern)) as f32
        };
        Some(Self {
            deviations: year
                .periods_of_steps
                .iter()
                .map(|period| pattern[year.phase(*period)] as f32)
                .collect(),
            first: panel.start,
            loadings: panel.series.par_iter().map(loading).collect(),
        })
    }

    /// Returns `true` if some series needs no pattern.
    pub(super) fn has_own_seasons(panel: &Panel, cutoff: i64) -> bool {
        let year = Year::new(panel, cutoff);
        year.is_some_and(|year| panel.series.iter().any(|series| year.is_own_season(panel, series, cutoff)))
    }

    pub(super) fn factor(&self, series: usize, step: i64) -> f64 {
        let found =
            self.loadings.get(series).zip(self.deviations.get(step.wrapping_sub(self.first) as usize));
        found.map_or(1.0, |(loading, deviation)| {
            (1.0 + f64::from(*loading) * f64::from(*deviation)).max(MIN_RATIO)
        })
    }

    pub(super) fn affects(&self, series: usize) -> bool {
        self.loadings[series] != 0.0
    }

    pub(super) fn forget_until(&mut self, step: i64) {
        self.deviations.drain(..(step + 1 - self.first) as usize);
        self.first = step + 1;
    }
}

fn is_intermittent(ratios: &[f64]) -> bool {
    let present = || ratios.iter().filter(|ratio| !ratio.is_nan());
    2 * present().filter(|ratio| **ratio <= 0.0).count() > present().count()
}

/// The division of time into periods, which are days or longer steps.
struct Year {
    calendar: Calendar,
    /// The number of periods in a year.
    periods: usize,
    /// The number of periods that a forecast spans, up to a quarter.
    span: usize,
    /// The period of each step from `start` on, up to the end of the horizon.
    periods_of_steps: Vec<i64>,
    start: i64,
    /// The first period that is used, and the phase of each from there to the cutoff.
    first: i64,
    phases: Vec<usize>,
}

/// The logarithm of the mean ratio of one period.
#[derive(Clone, Copy)]
struct Pooled {
    value: f64,
    smoothed: f64,
    /// The change of the smoothed value over the span of a forecast.
    change: f64,
    /// The variance of the value, as far as the series disagree.
    noise: f64,
    series: usize,
}

impl Year {
    fn new(panel: &Panel, cutoff: i64) -> Option<Self> {
        let calendar = panel.calendar;
        let is_daily = calendar.is_intraday() || calendar.week().is_some();
        let periods = if is_daily { DAYS } else { calendar.seasons()[0] };
        let period = |step| if is_daily { calendar.time(step).div_euclid(DAY) } else { step };
        if !panel.clock.has_dates()
            || periods < 2
            || period(cutoff) - period(panel.start) + 1 < periods as i64
        {
            return None;
        }
        let first = period(panel.start).max(period(cutoff) + 1 - (MAX_YEARS * periods) as i64);
        let span = ((period(panel.origin + panel.horizon as i64) - period(panel.origin)) as usize)
            .min(periods / 4)
            .max(1);
        let periods_of_steps = (panel.start..=panel.origin + panel.horizon as i64).map(period).collect();
        let mut year =
            Self { calendar, periods, span, periods_of_steps, start: panel.start, first, phases: Vec::new() };
        year.phases = (first..=period(cutoff)).map(|period| year.phase(period)).collect();
        Some(year)
    }

    fn is_own_season(&self, panel: &Panel, series: &Series, cutoff: i64) -> bool {
        panel.seasons[0] == self.periods && cutoff - series.start + 1 >= (OWN_YEARS * self.periods) as i64
    }

    fn phase(&self, period: i64) -> usize {
        let day = match self.calendar {
            Calendar::Months { .. } | Calendar::HalfMonths { .. } => {
                return period.rem_euclid(self.periods as i64) as usize;
            }
            _ if self.periods == DAYS => period,
            Calendar::Fixed { .. } | Calendar::Weekdays { .. } => self.calendar.time(period).div_euclid(DAY),
        };
        let date = date_of(day);
        let day = date.ordinal0() - u32::from(date.leap_year() && date.ordinal0() >= 59);
        day as usize * self.periods / DAYS
    }

    /// The number of periods on either side over which ratios are smoothed, which is about a week or two.
    fn reach(&self) -> usize {
        match self.periods {
            DAYS => 7,
            52.. => 2,
            _ => 0,
        }
    }

    /// Returns the ratio of each period to the series' level, or `None` if the series has no year of amounts.
    fn ratios(&self, series: &Series, cutoff: i64, adjusted: Adjusted) -> Option<Vec<f64>> {
        let mut sums = vec![(0.0, 0.0); self.phases.len()];
        for step in series.start..=cutoff.min(series.end()) {
            let Ok(at) = usize::try_from(self.periods_of_steps[(step - self.start) as usize] - self.first)
            else {
                continue;
            };
            let value = adjusted(series, step);
            if !value.is_nan() {
                sums[at] = (sums[at].0 + value, sums[at].1 + 1.0);
            }
        }
        let mut ratios = Vec::from_iter(sums.iter().map(|(sum, count)| sum / count));
        let first = ratios.iter().position(|value| !value.is_nan())?;
        let last = ratios.iter().rposition(|value| !value.is_nan())?;
        if last + 1 - first < self.periods || !are_amounts(&ratios) {
            return None;
        }
        self.divide_by_level(&mut ratios[first..=last]);
        if self.periods == DAYS {
            self.divide_by_weekday(&mut ratios);
        }
        Some(ratios)
    }

    /// Divides by the mean of the year around each value. At either end, that continues its last trend.
    fn divide_by_level(&self, values: &mut [f64]) {
        let present = |value: &f64| if value.is_nan() { 0.0 } else { value.max(0.0) };
        let totals = running_totals(&Vec::from_iter(values.iter().map(present)));
        let counts = running_totals(&Vec::from_iter(values.iter().map(|value| f64::from(!value.is_nan()))));
        let level = |first: usize| {
            (totals[first + self.periods] - totals[first]) / (counts[first + self.periods] - counts[first])
        };
        let last = values.len() - self.periods;
        let span = last.min(self.periods);
        let [early, late] = [0, last - span].map(|from| {
            let per_year = libm::log(level(from + span) / level(from)) * self.periods as f64 / span as f64;
            if per_year.is_finite() { per_year.clamp(-1.0, 1.0) / self.periods as f64 } else { 0.0 }
        });
        for (at, value) in values.iter_mut().enumerate() {
            let first = at.saturating_sub(self.periods / 2).min(last);
            let beyond = at as f64 - (first + self.periods / 2) as f64;
            let level = level(first) * libm::exp(beyond * if beyond < 0.0 { early } else { late });
            *value = if level > 0.0 && !value.is_nan() { value.max(0.0) / level } else { f64::NAN };
        }
    }

    fn divide_by_weekday(&self, ratios: &mut [f64]) {
        for day in 0..7 {
            let first = (day - weekday(self.first)).rem_euclid(7) as usize;
            let present = ratios.iter().skip(first).step_by(7).copied().filter(|ratio| !ratio.is_nan());
            let usual = mean(&Vec::from_iter(present));
            let divide =
                |ratio: &mut f64| *ratio = if usual > 2.0 * MIN_RATIO { *ratio / usual } else { f64::NAN };
            ratios.iter_mut().skip(first).step_by(7).for_each(divide);
        }
    }

    /// Averages the ratios of each period, without the tenth of the series at either end, and smooths the result.
    fn pool(&self, pool: &[Vec<f64>]) -> Vec<Option<Pooled>> {
        let average = |at: usize| {
            let mut ratios =
                Vec::from_iter(pool.iter().map(|ratios| ratios[at]).filter(|ratio| !ratio.is_nan()));
            ratios.sort_unstable_by(f64::total_cmp);
            let series = ratios.len();
            let cut = (series + 7) / 10;
            let kept = ratios.get(cut..series - cut).filter(|kept| !kept.is_empty())?;
            let ratio = mean(kept).max(MIN_RATIO);
            let noise = variance(kept).unwrap_or(0.0) / kept.len() as f64 / (ratio * ratio);
            Some(Pooled { value: libm::log(ratio), smoothed: 0.0, change: 0.0, noise, series })
        };
        let mut pooled = Vec::from_iter((0..self.phases.len()).map(average));
        let values =
            Vec::from_iter(pooled.iter().map(|pooled| pooled.map_or(f64::NAN, |pooled| pooled.value)));
        let medians = moving(&values, self.reach(), median);
        let smoothed = moving(&medians, self.reach() / 2, |values| mean(values));
        for (at, pooled) in
            pooled.iter_mut().enumerate().filter_map(|(at, pooled)| Some((at, pooled.as_mut()?)))
        {
            let change = smoothed[at] - smoothed[at.saturating_sub(self.span)];
            pooled.smoothed = smoothed[at];
            pooled.change = if change.is_nan() { 0.0 } else { change };
        }
        pooled
    }

    /// Returns the relative deviation of each phase, or `None` if most have been seen too rarely.
    fn pattern(&self, pool: &[Vec<f64>]) -> Option<Vec<f64>> {
        let mut phases = vec![Vec::new(); self.periods];
        for (pooled, phase) in self.pool(pool).into_iter().zip(&self.phases) {
            phases[*phase].extend(pooled);
        }
        let is_confirmed =
            |years: &[Pooled]| years.len() > 1 || years.iter().any(|year| year.series >= MIN_SERIES);
        let seen = Vec::from_iter(phases.iter().map(Vec::as_slice).filter(|years| is_confirmed(years)));
        if 2 * seen.len() < self.periods {
            return None;
        }
        let Noise { share, slow, rough } = self.noise(&seen);
        let smoothed = |years: &Vec<Pooled>| {
            if is_confirmed(years) { mean(&field(years, |year| year.smoothed)) } else { f64::NAN }
        };
        let smoothed = Vec::from_iter(phases.iter().map(smoothed));
        // A phase that never had a value, such as a day that always fell on a weekend, follows those around it.
        let nearby = moving(&smoothed, self.reach(), |values| mean(values));
        let factor = |(phase, years): (usize, &Vec<Pooled>)| {
            if !is_confirmed(years) {
                return if nearby[phase].is_nan() { 1.0 } else { libm::exp(share * nearby[phase]) };
            }
            let between_series = mean(&field(years, |year| year.noise));
            let outstanding = |value: f64, of_years: &[f64], least: f64| {
                let noise = variance(of_years).unwrap_or(0.0).max(between_series).max(least);
                // The more phases there are, the more one of them must stand out (Donoho and Johnstone 1994).
                let threshold = 2.0 * libm::log(self.periods as f64) * noise / years.len() as f64;
                if value * value > threshold { value - threshold / value } else { 0.0 }
            };
            let mut peaks = field(years, |year| year.value - year.smoothed);
            let peak = outstanding(median(&mut peaks), &peaks, rough);
            let rest = outstanding(
                (1.0 - share) * smoothed[phase],
                &field(years, |year| year.smoothed),
                slow.max(rough),
            );
            libm::exp(share * smoothed[phase] + rest + peak)
        };
        let factors = Vec::from_iter(phases.iter().enumerate().map(factor));
        let usual = mean(&factors);
        Some(factors.iter().map(|factor| factor / usual - 1.0).collect())
    }

    fn noise(&self, phases: &[&[Pooled]]) -> Noise {
        let all = phases.concat();
        let between_years = |read: fn(&Pooled) -> f64| {
            Vec::from_iter(phases.iter().filter_map(|years| variance(&field(years, read))))
        };
        let mut slow = between_years(|year| year.smoothed);
        let is_repeated = slow.len() >= (self.periods / 8).max(3);
        let between_series = mean(&field(&all, |year| year.noise)) / self.reach().max(1) as f64;
        let share_of = |read: fn(&Pooled) -> f64| {
            let noise =
                if is_repeated { mean(&between_years(read)).max(between_series) } else { between_series };
            let noise_of_mean =
                noise * mean(&Vec::from_iter(phases.iter().map(|years| 1.0 / years.len() as f64)));
            let means = Vec::from_iter(phases.iter().map(|years| mean(&field(years, read))));
            let share = 1.0 - CAUTION * noise_of_mean / variance(&means).unwrap_or(0.0);
            if share > 0.0 { share } else { 0.0 }
        };
        // A forecast starts from the current level, so it gains only from changes that repeat.
        let share =
            if self.reach() == 0 { share_of(|year| year.smoothed) } else { share_of(|year| year.change) };
        let most = if is_repeated || self.reach() == 0 { 1.0 } else { UNCONFIRMED_SHARE };
        let mut rough = field(&all, |year| (year.value - year.smoothed) * (year.value - year.smoothed));
        let slow = if is_repeated { median(&mut slow) } else { 0.0 };
        Noise {
            share: share.min(most),
            slow: slow / MEDIAN_SQUARE,
            rough: median(&mut rough) / MEDIAN_SQUARE,
        }
    }

    /// Regresses the ratios of a series on the pattern.
    fn loading(&self, ratios: &[f64], pattern: &[f64]) -> f64 {
        let pairs = ratios.iter().zip(&self.phases).filter(|(ratio, _)| !ratio.is_nan());
        let pairs = Vec::from_iter(pairs.map(|(ratio, phase)| (pattern[*phase], ratio - 1.0)));
        let sum = |term: &dyn Fn(f64, f64) -> f64| pairs.iter().map(|(x, y)| term(*x, *y)).sum::<f64>();
        let squares = sum(&|x, _| x * x);
        let slope = sum(&|x, y| x * y) / squares;
        // Neighboring periods are not independent.
        let noise =
            sum(&|x, y| (y - slope * x) * (y - slope * x)) / pairs.len() as f64 * (self.reach() + 1) as f64;
        let trust = squares / (squares + noise / LOADING_VARIANCE);
        let loading = 1.0 + trust * (slope - 1.0);
        if loading.is_nan() { 1.0 } else { loading.clamp(-1.0, 4.0) }
    }
}

struct Noise {
    /// The share of the smoothed ratios that is no noise.
    share: f64,
    /// The usual variances of a smoothed value between years, and of a value around it.
    slow: f64,
    rough: f64,
}

fn field(years: &[Pooled], read: impl Fn(&Pooled) -> f64) -> Vec<f64> {
    years.iter().map(read).collect()
}

/// Returns the sample variance of at least two values.
fn variance(values: &[f64]) -> Option<f64> {
    let center = mean(values);
    let squares: f64 = values.iter().map(|value| (value - center) * (value - center)).sum();
    (values.len() > 1).then(|| squares / (values.len() - 1) as f64)
}

/// Summarizes the values within `reach` of each, without the NaNs.
fn moving(values: &[f64], reach: usize, summarize: impl Fn(&mut [f64]) -> f64) -> Vec<f64> {
    let around = |at: usize| {
        let window = &values[at.saturating_sub(reach)..values.len().min(at + reach + 1)];
        let mut present = Vec::from_iter(window.iter().copied().filter(|value| !value.is_nan()));
        if present.is_empty() { f64::NAN } else { summarize(&mut present) }
    };
    (0..values.len()).map(around).collect()
}
