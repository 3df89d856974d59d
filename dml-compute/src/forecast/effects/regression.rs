//! Estimates the effects of covariates by least squares, on the logarithms of positive series.
//!
//! The level and the season are first filtered out of the values and of the terms (Frisch and Waugh 1933). The slopes that all
//! series share come from an adaptive ridge regression, which drops the terms without an effect (Frommlet and Nuel 2016). Each
//! series departs from them as far as the series are seen to differ, as in a random-slopes model.

use dml_compute_learners::linear_models::symmetric::{SymmetricMatrix, dot};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    closures::Level,
    median,
    terms::{self, Known, Term},
};
use crate::{
    WorkError,
    forecast::{
        Job, extremes,
        panel::{Panel, Series},
        theta::{mean, running_totals},
    },
};

/// With fewer values, a series has the shared slopes.
const MIN_VALUES: usize = 10;

/// A series with more values than one in this many that are not positive has additive effects.
const VALUES_PER_ZERO: usize = 20;

/// The number of cycles from which a season is filtered out.
const MIN_CYCLES: usize = 3;

/// The least number of values over which the level is averaged.
const MIN_WINDOW: usize = 26;

/// The standard deviation of a slope before any evidence, and the number of times that it is adapted.
const PRIOR_SLOPE: f64 = 3.0;
const RIDGE_ROUNDS: usize = 12;

/// The number of standard errors that the effect of a nearby event needs. A single row cannot show that event.
const EVENT_SIGNIFICANCE: f64 = 4.0;

/// The variance that gradual covariates must explain, relative to that of the residuals.
const MIN_GRADUAL_SIGNAL: f64 = 0.5;

/// The logarithm of the greatest factor.
const MAX_LOG_FACTOR: f64 = 5.0;

/// The spread of the slopes is estimated one term at a time, which understates it for correlated terms.
const SPREAD_MARGIN: f64 = 2.0;

const MIN_VARIANCE: f64 = 1e-8;

/// The way in which one series follows the terms.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Response {
    /// The mean absolute value, if the effects are multiples of it that are added. Otherwise they are factors.
    pub(super) unit: Option<f64>,
    /// The mean and the slope of each term.
    lines: Vec<[f32; 2]>,
}

impl Response {
    /// Returns the factor or the multiple. A missing term counts as its mean.
    pub(super) fn to(&self, terms: &[Term], known: Known) -> f32 {
        let effect = |(term, [mean, slope]): (&Term, &[f32; 2])| {
            (term.value(known) - f64::from(*mean)) * f64::from(*slope)
        };
        let sum: f64 = terms.iter().zip(&self.lines).map(effect).filter(|effect| !effect.is_nan()).sum();
        if self.unit.is_some() {
            sum as f32
        } else {
            libm::exp(sum.clamp(-MAX_LOG_FACTOR, MAX_LOG_FACTOR)) as f32
        }
    }
}

/// Returns the terms that have an effect, and the response of each series to them.
pub(super) fn fit(
    job: &Job,
    panel: &Panel,
    sample: &[&Series],
    cutoff: i64,
    terms: Vec<Term>,
    closures: &[Vec<Level>],
) -> Result<(Vec<Term>, Vec<Response>), WorkError> {
    let measure = |series: &Series, terms: &[Term], slopes: &[f64]| {
        (job.interrupt)()?;
        let is_closed =
            |step: i64| closures[series.index].iter().any(|level| level.is_in(series.known_at(step)));
        let steps = terms::steps(series, sample.len(), cutoff);
        let steps = steps.filter(|step| !is_closed(*step) && !series.hours.is_closed(*step));
        Ok::<_, WorkError>(Sums::of_series(panel, series, steps.collect(), terms, slopes))
    };
    // The first round finds the residuals, whose variance weights the series in the second.
    let mut slopes = vec![0.0; terms.len()];
    let mut pool = Pool::default();
    for _ in 0..2 {
        let sums = sample.par_iter().map(|series| measure(series, &terms, &slopes));
        pool = Pool::new(sums.collect::<Result<_, _>>()?);
        slopes = pool.slopes(&terms);
    }
    if terms.iter().any(|term| term.is_gradual) && !pool.needs_gradual_terms(&terms, &slopes) {
        return fit(
            job,
            panel,
            sample,
            cutoff,
            terms.into_iter().filter(|term| !term.is_gradual).collect(),
            closures,
        );
    }
    let spreads = pool.spreads(&terms, &slopes);
    let kept = Vec::from_iter((0..terms.len()).filter(|at| slopes[*at] != 0.0 || spreads[*at] != 0.0));
    let terms = Vec::from_iter(kept.iter().map(|at| terms[*at]));
    let [slopes, spreads] = [slopes, spreads].map(|all| Vec::from_iter(kept.iter().map(|at| all[*at])));
    let respond = |series: &Series| Ok(measure(series, &terms, &slopes)?.response(&slopes, &spreads));
    let responses = panel.series.par_iter().map(respond).collect::<Result<_, WorkError>>()?;
    Ok((terms, responses))
}

/// The sufficient statistics of one series.
struct Sums {
    unit: Option<f64>,
    means: Vec<f64>,
    gram: SymmetricMatrix,
    products: Vec<f64>,
    count: usize,
    /// The variance of the residuals, inflated for their autocorrelation. `None` if the series is too short or constant.
    variance: Option<f64>,
}

impl Sums {
    fn of_series(
        panel: &Panel,
        series: &Series,
        mut steps: Vec<i64>,
        terms: &[Term],
        slopes: &[f64],
    ) -> Self {
        let mut values = Vec::from_iter(steps.iter().map(|step| series.value(*step)));
        let is_positive =
            values.iter().filter(|value| **value <= 0.0).count() * VALUES_PER_ZERO <= values.len();
        let mut unit = None;
        if is_positive {
            steps.retain(|step| series.value(*step) > 0.0);
            values = steps.iter().map(|step| libm::log(series.value(*step))).collect();
        } else {
            extremes::limit(&mut values, &panel.seasons);
            let size = values.iter().map(|value| value.abs()).sum::<f64>() / values.len() as f64;
            values.iter_mut().for_each(|value| *value /= size.max(f64::MIN_POSITIVE));
            unit = Some(size);
        }
        let mut means = Vec::new();
        let mut columns = Vec::new();
        for term in terms {
            let column =
                Vec::from_iter(steps.iter().map(|step| term.value(&|by| series.known_at(step + by))));
            let center = mean(&Vec::from_iter(column.iter().copied().filter(|value| !value.is_nan())));
            let centered = column.iter().map(|value| value - center);
            columns.push(Vec::from_iter(centered.map(|value| if value.is_nan() { 0.0 } else { value })));
            means.push(center);
        }
        let gram = SymmetricMatrix::zero(terms.len());
        let mut sums =
            Self { unit, means, gram, products: vec![0.0; terms.len()], count: values.len(), variance: None };
        if values.len() < MIN_VALUES || values.iter().all(|value| *value == values[0]) {
            return sums;
        }
        columns.iter_mut().chain([&mut values]).for_each(|column| filter(column, &steps, &panel.seasons));
        for (at, column) in columns.iter().enumerate() {
            sums.products[at] = dot(column, &values);
            (at..terms.len()).for_each(|other| *sums.gram.at_mut(at, other) = dot(column, &columns[other]));
        }
        for (column, slope) in columns.iter().zip(slopes) {
            values.iter_mut().zip(column).for_each(|(value, term)| *value -= slope * term);
        }
        let squares = dot(&values, &values).max(f64::MIN_POSITIVE);
        let correlation = (dot(&values, &values[1..]) / squares).clamp(0.0, 0.95);
        let freedom =
            values.len().saturating_sub(1 + slopes.iter().filter(|slope| **slope != 0.0).count()).max(1);
        sums.variance =
            Some((squares / freedom as f64 * (1.0 + correlation) / (1.0 - correlation)).max(MIN_VARIANCE));
        sums
    }

    /// Returns the products of the terms with the residuals.
    fn gradient(&self, slopes: &[f64]) -> Vec<f64> {
        self.products
            .iter()
            .zip(self.gram.mul_vec(slopes))
            .map(|(product, fitted)| product - fitted)
            .collect()
    }

    fn response(self, shared: &[f64], spreads: &[f64]) -> Response {
        let departures = match self.variance {
            Some(variance) => {
                let spreads = Vec::from_iter(spreads.iter().map(|spread| spread / variance.sqrt()));
                ridge(&self.gram, &self.gradient(shared), &spreads)
            }
            None => vec![0.0; shared.len()],
        };
        let line = |at: usize| [self.means[at], shared[at] + departures[at]].map(|number| number as f32);
        // A NaN has no portable bits.
        let line = |at: usize| if self.means[at].is_nan() { [0.0; 2] } else { line(at) };
        Response { unit: self.unit, lines: (0..shared.len()).map(line).collect() }
    }
}

/// Subtracts the moving average, and then the mean of each phase of a season.
fn filter(values: &mut [f64], steps: &[i64], seasons: &[usize]) {
    // The year of daily data has too many phases.
    let fits = |season: &&usize| **season > 1 && **season != 364 && MIN_CYCLES * **season <= values.len();
    let season = seasons.iter().rfind(fits).copied().unwrap_or(1);
    let window = (MIN_WINDOW.div_ceil(season).max(2) * season).min(values.len());
    let totals = running_totals(values);
    for at in 0..values.len() {
        let first = at.saturating_sub(window / 2).min(values.len() - window);
        values[at] -= (totals[first + window] - totals[first]) / window as f64;
    }
    let phase = |step: &i64| step.rem_euclid(season as i64) as usize;
    let mut phases = vec![(0.0, 0.0); season];
    for (value, step) in values.iter().zip(steps) {
        let (sum, count) = &mut phases[phase(step)];
        *sum += value;
        *count += 1.0;
    }
    for (value, step) in values.iter_mut().zip(steps) {
        let (sum, count) = phases[phase(step)];
        *value -= sum / count;
    }
}

/// Solves a regression with noise of variance 1, whose slopes have priors with these standard deviations around 0.
fn ridge(gram: &SymmetricMatrix, products: &[f64], priors: &[f64]) -> Vec<f64> {
    let mut scaled = SymmetricMatrix::zero(priors.len());
    for (row, column) in
        (0..priors.len()).flat_map(|row| (row..priors.len()).map(move |column| (row, column)))
    {
        *scaled.at_mut(row, column) =
            gram.at(row, column) * priors[row] * priors[column] + f64::from(row == column);
    }
    let products = Vec::from_iter(products.iter().zip(priors).map(|(product, prior)| product * prior));
    let solution = scaled.solve(&products).unwrap_or_else(|| vec![0.0; priors.len()]);
    solution.iter().zip(priors).map(|(slope, prior)| slope * prior).collect()
}

/// The sampled series, each with its weight.
#[derive(Default)]
struct Pool(Vec<(Sums, f64)>);

impl Pool {
    fn new(all: Vec<Sums>) -> Self {
        let mut variances = Vec::from_iter(all.iter().filter_map(|sums| sums.variance));
        // A series without noise must not outvote the others.
        let least = if variances.is_empty() { 0.0 } else { median(&mut variances) / 2.0 };
        let weighted = |sums: Sums| sums.variance.map(|variance| (sums, 1.0 / variance.max(least)));
        Self(all.into_iter().filter_map(weighted).collect())
    }

    /// Returns the slopes that the series share.
    fn slopes(&self, terms: &[Term]) -> Vec<f64> {
        let count = terms.len();
        let mut gram = SymmetricMatrix::zero(count);
        let mut products = vec![0.0; count];
        for (sums, weight) in &self.0 {
            for (row, product) in products.iter_mut().enumerate() {
                *product += weight * sums.products[row];
                (row..count)
                    .for_each(|column| *gram.at_mut(row, column) += weight * sums.gram.at(row, column));
            }
        }
        let mut priors = vec![PRIOR_SLOPE; count];
        for round in 0..RIDGE_ROUNDS {
            let slopes = ridge(&gram, &products, &priors);
            for (at, prior) in priors.iter_mut().enumerate() {
                let needed = if terms[at].event_covariate().is_some() { EVENT_SIGNIFICANCE } else { 0.5 };
                let is_negligible = slopes[at].abs() * gram.at(at, at).sqrt() < needed;
                *prior = if is_negligible && 2 * round >= RIDGE_ROUNDS { 0.0 } else { slopes[at].abs() };
            }
        }
        ridge(&gram, &products, &priors)
    }

    /// Returns `true` if the gradual covariates explain much. A weak effect of those is left to the booster, because it is
    /// easily confused with the drift of the level, and is rarely the same at all times.
    fn needs_gradual_terms(&self, terms: &[Term], slopes: &[f64]) -> bool {
        let gradual = Vec::from_iter(
            terms.iter().zip(slopes).map(|(term, slope)| if term.is_gradual { *slope } else { 0.0 }),
        );
        let explained: f64 =
            self.0.iter().map(|(sums, weight)| weight * dot(&gradual, &sums.gram.mul_vec(&gradual))).sum();
        explained > MIN_GRADUAL_SIGNAL * self.0.iter().map(|(sums, _)| sums.count as f64).sum::<f64>()
    }

    /// Returns the standard deviation of each slope between the series, or 0 if noise explains their differences.
    fn spreads(&self, terms: &[Term], slopes: &[f64]) -> Vec<f64> {
        let mut excess = vec![0.0; terms.len()];
        let mut squares = vec![0.0; terms.len()];
        for (sums, weight) in &self.0 {
            for (at, gradient) in sums.gradient(slopes).into_iter().enumerate() {
                let information = weight * sums.gram.at(at, at);
                excess[at] += weight * gradient * weight * gradient - information;
                squares[at] += information * information;
            }
        }
        let spread = |at: usize| {
            let variance = (excess[at] - 2.0 * (2.0 * squares[at]).sqrt()) / squares[at];
            let is_dropped = terms[at].event_covariate().is_some() && slopes[at] == 0.0;
            if variance > 0.0 && !is_dropped {
                (SPREAD_MARGIN * variance.sqrt()).min(PRIOR_SLOPE)
            } else {
                0.0
            }
        };
        (0..terms.len()).map(spread).collect()
    }
}
