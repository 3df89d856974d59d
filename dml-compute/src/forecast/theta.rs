//! The Theta method: exponential smoothing that drifts by half the linear trend (Hyndman and Billah 2003, "Unmasking the
//! Theta method"), on values from which a classical decomposition has removed the season. The level reverts to the mean as
//! far as it has in the past.

/// The smoothing rates, of which the one with the least squared error is used.
const RATES: [f64; 8] = [0.05, 0.1, 0.2, 0.3, 0.45, 0.6, 0.8, 1.0];

/// The weight of a cycle in the seasonal indices, relative to the next one.
const CYCLE_DECAY: f64 = 0.85;

/// The share of the seasonal indices that is kept if there are too few cycles to estimate their noise.
const UNTESTED_SHARE: f64 = 0.5;

/// With fewer values, a series has no trend.
const MIN_TREND_VALUES: usize = 8;

/// With fewer values, the level does not revert to their mean.
const MIN_REVERTING_VALUES: usize = 24;

/// The number of steps over which the persistence of the level is measured, and the margin that is added to it.
const PERSISTENCE_STEPS: usize = 8;
const PERSISTENCE_MARGIN: f64 = 0.2;

/// The number of standard deviations from which a recent change of level is clear.
const CLEAR_CHANGE: f64 = 3.0;

/// A fitted series.
pub(super) struct Theta {
    level: f64,
    drift: f64,
    /// The number of steps by which the smoothed value lags behind a trend.
    lag: f64,
    season: Season,
    is_log: bool,
}

impl Theta {
    /// Fits the latest of `values`, which must be finite and not empty. With `prefers_logs`, it fits their logarithms if
    /// all are positive.
    pub(super) fn fit(values: &[f64], period: usize, prefers_logs: bool) -> Self {
        let values = tail(values, (12 * period).clamp(60, 336).max(3 * period));
        let is_positive = values.iter().all(|value| *value > 0.0);
        let is_log = prefers_logs && is_positive;
        let logs = Vec::from_iter(values.iter().filter(|_| is_log).map(|value| libm::log(*value)));
        let values = if is_log { &logs } else { values };
        let uses_ends = values.len() < 3 * period;
        let season = Season::fit(values, period, is_positive && !is_log, uses_ends);
        let adjusted = values
            .iter()
            .enumerate()
            .map(|(at, value)| season.remove(*value, at as i64 + 1 - values.len() as i64));
        let adjusted = Vec::from_iter(adjusted);
        let fits = RATES.into_iter().map(|rate| (rate, smooth(&adjusted, rate)));
        let (rate, (_, level)) = fits.min_by(|a, b| a.1.0.total_cmp(&b.1.0)).expect("there are rates");
        let lag = (1.0 - libm::pow(1.0 - rate, adjusted.len() as f64)) / rate - 1.0;
        // Within two cycles, a trend cannot be told from the season.
        let drift =
            if values.len() < (2 * period).max(MIN_TREND_VALUES) { 0.0 } else { slope(&adjusted) / 2.0 };
        let mut theta = Self { level, drift, lag, season, is_log };
        if adjusted.len() >= MIN_REVERTING_VALUES {
            let center = mean(&adjusted);
            let share = persistence(&adjusted, center, rate);
            theta.level = center + share * (level - center);
            theta.drift *= share;
        }
        theta
    }

    /// Returns the smoothed last value, without its season.
    pub(super) fn level(&self) -> f64 {
        if self.is_log { libm::exp(self.level) } else { self.level }
    }

    /// Returns the forecast for `step` steps after the last value.
    pub(super) fn forecast(&self, step: usize) -> f64 {
        let adjusted = self.level + self.drift * (step as f64 + self.lag);
        let index = self.season.index(step as i64);
        let value = if self.season.is_multiplicative { adjusted * (1.0 + index) } else { adjusted + index };
        if self.is_log { libm::exp(value) } else { value }
    }
}

/// The deviation of each phase from the trend. The last value has phase 0.
struct Season {
    indices: Vec<f64>,
    /// Set if the deviations are relative, which needs positive values.
    is_multiplicative: bool,
}

impl Season {
    /// With `uses_ends`, the trend is continued to the first and last half cycle, so that those count too.
    fn fit(values: &[f64], period: usize, is_multiplicative: bool, uses_ends: bool) -> Self {
        if period < 2 || values.len() < 2 * period {
            return Self { indices: vec![0.0], is_multiplicative };
        }
        // For each phase: the sums of the weights, their squares, the deviations and their squares.
        let mut sums = vec![[0.0; 4]; period];
        let half = period / 2;
        let totals = running_totals(values);
        let centered = |at: usize| {
            let ends =
                if period.is_multiple_of(2) { (values[at - half] + values[at + half]) / 2.0 } else { 0.0 };
            (totals[at + half + 1] - totals[at - half] - ends) / period as f64
        };
        let [first, last] = [half, values.len() - half - 1];
        let slope = (centered(last) - centered(first)) / (last - first) as f64;
        let mut weight = 1.0;
        for (age, at) in if uses_ends { 0..values.len() } else { first..last + 1 }.rev().enumerate() {
            let nearest = at.clamp(first, last);
            let mut trend = centered(nearest);
            if at != nearest {
                let continued = trend + slope * (at as f64 - nearest as f64);
                trend = if is_multiplicative { continued.max(trend / 2.0) } else { continued };
            }
            let deviation = if is_multiplicative { values[at] / trend - 1.0 } else { values[at] - trend };
            if age > 0 && age % period == 0 {
                weight *= CYCLE_DECAY;
            }
            let terms = [weight, weight * weight, weight * deviation, weight * deviation * deviation];
            let phase = (at as i64 + 1 - values.len() as i64).rem_euclid(period as i64) as usize;
            sums[phase].iter_mut().zip(terms).for_each(|(sum, term)| *sum += term);
        }
        let mut indices = Vec::from_iter(sums.iter().map(|[weight, _, sum, _]| sum / weight));
        let center = mean(&indices);
        let divisor = if is_multiplicative { 1.0 + center } else { 1.0 };
        indices.iter_mut().for_each(|index| *index = (*index - center) / divisor);

        // Shrink the indices by the share of their variance that is sampling noise.
        let total = |term: fn(&[f64; 4]) -> f64| sums.iter().map(term).sum::<f64>();
        let freedom = total(|[weight, squares, ..]| weight - squares / weight);
        let residual = total(|[weight, _, sum, squares]| squares - sum * sum / weight) / freedom;
        let noise = residual * total(|[weight, squares, ..]| squares / (weight * weight));
        let signal: f64 = indices.iter().map(|index| index * index).sum();
        let share = if freedom > 0.5 { 1.0 - noise / signal } else { UNTESTED_SHARE };
        let share = if share > 0.0 { share.min(1.0) } else { 0.0 };
        indices.iter_mut().for_each(|index| *index = if share > 0.0 { *index * share } else { 0.0 });
        Self { indices, is_multiplicative }
    }

    fn index(&self, step: i64) -> f64 {
        self.indices[step.rem_euclid(self.indices.len() as i64) as usize]
    }

    fn remove(&self, value: f64, step: i64) -> f64 {
        if self.is_multiplicative { value / (1.0 + self.index(step)) } else { value - self.index(step) }
    }
}

/// Returns the squared error of one-step forecasts, and the last level.
fn smooth(values: &[f64], rate: f64) -> (f64, f64) {
    let mut level = mean(&values[..values.len().min((1.0 / rate) as usize)]);
    let mut loss = 0.0;
    for value in &values[1..] {
        let error = value - level;
        loss += error * error;
        level += rate * error;
    }
    (loss, level)
}

/// Returns the share of the smoothed level's distance from `center` that the next values have kept.
fn persistence(values: &[f64], center: f64, rate: f64) -> f64 {
    let totals = running_totals(values);
    let warm_up = values.len().min((1.0 / rate) as usize);
    let mut level = mean(&values[..warm_up]);
    let mut products = 0.0;
    let mut squares = 0.0;
    let earlier = &values[..values.len() - PERSISTENCE_STEPS];
    let usual = mean(earlier);
    let noise =
        earlier.iter().map(|value| (value - usual) * (value - usual)).sum::<f64>() / earlier.len() as f64;
    for next in 1..values.len() {
        level += rate * (values[next - 1] - level);
        let end = values.len().min(next + PERSISTENCE_STEPS);
        let later = (totals[end] - totals[next]) / (end - next) as f64;
        // The last origins have few later values. They count only if those show a clear change of level, which then lasts.
        let is_evidence =
            end - next == PERSISTENCE_STEPS || (later - usual).abs() > CLEAR_CHANGE * noise.sqrt();
        if next > warm_up && is_evidence {
            products += (later - center) * (level - center);
            squares += (level - center) * (level - center);
        }
    }
    let share = products / squares + PERSISTENCE_MARGIN;
    if share.is_nan() { 1.0 } else { share.clamp(0.0, 1.0) }
}

/// Returns the slope of the least-squares line.
fn slope(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let middle = (count - 1.0) / 2.0;
    let products: f64 =
        values.iter().enumerate().map(|(at, value)| (at as f64 - middle) * (value - values[0])).sum();
    12.0 * products / (count * (count * count - 1.0))
}

/// Returns the mean, or NaN without values. That of equal values is exact.
pub(super) fn mean(values: &[f64]) -> f64 {
    let Some(first) = values.first() else { return f64::NAN };
    first + values.iter().map(|value| value - first).sum::<f64>() / values.len() as f64
}

/// Returns at most the last `count` values.
pub(super) fn tail(values: &[f64], count: usize) -> &[f64] {
    &values[values.len().saturating_sub(count)..]
}

/// Returns the sum of the values before each index, and that of all.
pub(super) fn running_totals(values: &[f64]) -> Vec<f64> {
    let mut totals = vec![0.0; values.len() + 1];
    values.iter().enumerate().for_each(|(at, value)| totals[at + 1] = totals[at] + value);
    totals
}
