//! Tree-structured Parzen estimator (TPE; Bergstra et al. 2011, "Algorithms for Hyper-Parameter
//! Optimization").
//!
//! Past trials are split into the best few and the rest, and a density is estimated for each group.
//! Candidates are sampled from the good density, and the one with the highest density ratio is suggested.
//! Kernels are products over the dimensions (Falkner, Klein, Hutter 2018, "BOHB"), which captures
//! interactions between hyperparameters.

use std::f64::consts::PI;

use dml_core::{Dimension, Space, StudySpec, rng};

use super::{History, Suggestion, Trial, space};

/// The best `GOOD_FACTOR * sqrt(trials)` trials count as good. This and the following constants were tuned
/// with `benches/search`.
const GOOD_FACTOR: f64 = 0.4;
/// Number of candidates sampled per suggestion.
const CANDIDATES: u64 = 24;
/// Minimum and maximum kernel bandwidth. The minimum keeps the search from getting stuck near a lucky trial.
const BANDWIDTH_BOUNDS: (f64, f64) = (0.04, 0.3);
/// The minimum bandwidth is at least this value divided by the number of trials, because early good trials
/// are partly luck.
const EARLY_BANDWIDTH: f64 = 3.0;
/// Bandwidth per standard deviation. Smaller than Scott's 1.06, which assumes a unimodal density.
const BANDWIDTH_FACTOR: f64 = 0.35;
/// Probability mass that a categorical kernel spreads uniformly over all values.
const CATEGORICAL_SMOOTHING: f64 = 0.2;

/// The densities of good and other trials.
pub(super) struct ParzenEstimator<'a> {
    spec: &'a StudySpec,
    good: Vec<Density<'a>>,
    others: Vec<Density<'a>>,
}

/// A kernel density estimate over the trials of one search space.
struct Density<'a> {
    space: &'a Space,
    /// One point per trial, with one coordinate per dimension.
    points: Vec<Vec<f64>>,
    /// Kernel bandwidth of each dimension.
    bandwidths: Vec<f64>,
    /// Smoothed fraction of the trials that belong to this space.
    weight: f64,
    /// Mixture weight of the uniform prior.
    prior_weight: f64,
}

impl<'a> ParzenEstimator<'a> {
    /// Estimates the densities. The `pending` trials have no score, and count as bad so that the next suggestion differs
    /// from them (the "constant liar" of Ginsbourger, Le Riche, Carraro 2010, "Kriging is well-suited to parallelize
    /// optimization").
    pub(super) fn new(spec: &'a StudySpec, done: &[Trial], pending: &[Trial]) -> Self {
        let history = History { trials: [done, pending].concat(), ..History::default() };
        let ranked = history.ranked(&spec.metric);
        let good = (GOOD_FACTOR * (done.len() as f64).sqrt()).ceil() as usize;
        let (good, others) = ranked.split_at(good.min(ranked.len()));
        let prior_weight = 1.0 / (ranked.len() as f64 + 1.0);
        let (min, max) = BANDWIDTH_BOUNDS;
        let bandwidths = (min.max(EARLY_BANDWIDTH / ranked.len() as f64).min(max), max);
        let densities = |trials: &[&Trial]| {
            let density = |(space_index, space)| {
                Density::new(spec, space_index, space, trials, bandwidths, prior_weight)
            };
            spec.spaces.iter().enumerate().map(density).collect()
        };
        Self { spec, good: densities(good), others: densities(others) }
    }

    /// Returns the next point to evaluate.
    pub(super) fn suggest(&self, number: u32, seed: u64) -> Suggestion {
        let mut best: Option<(f64, usize, Vec<f64>)> = None;
        for candidate in 0..CANDIDATES {
            let seed = rng::draw(seed, candidate);
            let space_index = self.draw_space(seed);
            let point = self.good[space_index].draw(rng::draw(seed, 1));
            let ratio =
                self.good[space_index].log_density(&point) - self.others[space_index].log_density(&point);
            if best.as_ref().is_none_or(|(best_ratio, ..)| ratio > *best_ratio) {
                best = Some((ratio, space_index, point));
            }
        }
        let (_, space_index, point) = best.unwrap_or_default();
        let space = &self.spec.spaces[space_index];
        let tuned = space.dimensions.iter().zip(point);
        let mut params = space.fixed.clone();
        params.0.extend(tuned.map(|((name, dimension), x)| (name.clone(), space::decode(dimension, x))));
        Suggestion { number, space: space_index as u32, params }
    }

    fn draw_space(&self, seed: u64) -> usize {
        let mut remaining = rng::uniform(seed, 0);
        for (space_index, density) in self.good.iter().enumerate() {
            remaining -= density.weight;
            if remaining < 0.0 {
                return space_index;
            }
        }
        self.good.len() - 1
    }
}

impl<'a> Density<'a> {
    fn new(
        spec: &StudySpec,
        space_index: usize,
        space: &'a Space,
        trials: &[&Trial],
        bounds: (f64, f64),
        prior_weight: f64,
    ) -> Self {
        let space_trials: Vec<_> =
            trials.iter().filter(|trial| trial.space as usize == space_index).collect();
        let point = |trial: &&&Trial| {
            let at = |(name, dimension)| space::encode(dimension, trial.params.0.get(name));
            space.dimensions.iter().map(at).collect::<Vec<f64>>()
        };
        let points: Vec<Vec<f64>> = space_trials.iter().map(point).collect();
        let bandwidths = (0..space.dimensions.len()).map(|d| bandwidth(&points, d, bounds)).collect();
        let spaces = spec.spaces.len() as f64;
        // Smoothing: one pseudo-trial is divided among all spaces.
        let weight = (space_trials.len() as f64 + 1.0 / spaces) / (trials.len() as f64 + 1.0);
        let prior_weight = if points.is_empty() { 1.0 } else { prior_weight };
        Self { space, points, bandwidths, weight, prior_weight }
    }

    /// Samples a point, either from one trial's kernel or from the uniform prior.
    fn draw(&self, seed: u64) -> Vec<f64> {
        let from_prior = rng::uniform(seed, 0) < self.prior_weight;
        let kernel = rng::below(rng::draw(seed, 0), 0, self.points.len() as u64) as usize;
        let dimensions = self.space.dimensions.values().zip(&self.bandwidths).enumerate();
        let coordinate = |(d, (dimension, width)): (usize, (&Dimension, &f64))| {
            let seed = rng::draw(seed, 1 + d as u64);
            let Some(center) = self.points.get(kernel).filter(|_| !from_prior).map(|point| point[d]) else {
                return rng::uniform(seed, 0);
            };
            match dimension {
                Dimension::Values(_) if rng::uniform(seed, 1) >= CATEGORICAL_SMOOTHING => center,
                Dimension::Values(_) => rng::uniform(seed, 0),
                Dimension::Uniform(..) | Dimension::Log(..) | Dimension::Int(..) | Dimension::LogInt(..) => {
                    truncated_normal(seed, center, *width)
                }
            }
        };
        dimensions.map(coordinate).collect()
    }

    /// Returns the log density at a point.
    fn log_density(&self, point: &[f64]) -> f64 {
        let mut sum = 0.0;
        for center in &self.points {
            let dimensions = self.space.dimensions.values().zip(&self.bandwidths);
            let factors =
                dimensions.zip(center.iter().zip(point)).map(
                    |((dimension, width), (c, x))| match dimension {
                        Dimension::Values(values) => {
                            let n = values.len() as f64;
                            let is_same = same_value(*c, *x, values.len());
                            CATEGORICAL_SMOOTHING
                                + if is_same { (1.0 - CATEGORICAL_SMOOTHING) * n } else { 0.0 }
                        }
                        Dimension::Uniform(..)
                        | Dimension::Log(..)
                        | Dimension::Int(..)
                        | Dimension::LogInt(..) => {
                            let z = (x - c) / width;
                            let inside = normal_cdf((1.0 - c) / width) - normal_cdf(-c / width);
                            libm::exp(-0.5 * z * z) / (width * (2.0 * PI).sqrt() * inside)
                        }
                    },
                );
            sum += factors.product::<f64>();
        }
        let kernel_density = sum / (self.points.len() as f64).max(1.0);
        libm::log(self.weight * (self.prior_weight + (1.0 - self.prior_weight) * kernel_density))
    }
}

fn same_value(a: f64, b: f64, values: usize) -> bool {
    let index = |x: f64| ((x * values as f64) as usize).min(values.saturating_sub(1));
    index(a) == index(b)
}

/// Returns the bandwidth of dimension `d` by Scott's rule (1979, "On optimal and data-based histograms"),
/// clamped to the bounds.
fn bandwidth(points: &[Vec<f64>], d: usize, (min, max): (f64, f64)) -> f64 {
    let n = points.len() as f64;
    if points.len() < 2 {
        return max;
    }
    let mean = points.iter().map(|point| point[d]).sum::<f64>() / n;
    let variance = points.iter().map(|point| (point[d] - mean) * (point[d] - mean)).sum::<f64>() / (n - 1.0);
    let dimensions = points[0].len() as f64;
    (BANDWIDTH_FACTOR * variance.sqrt() * libm::pow(n, -1.0 / (4.0 + dimensions))).clamp(min, max)
}

/// Maximum number of rejection sampling attempts.
const MAX_DRAWS: u64 = 32;

/// Samples a normal distribution truncated to the unit interval (Box and Muller 1958).
fn truncated_normal(seed: u64, mean: f64, deviation: f64) -> f64 {
    let normal = |n: u64| {
        let u = 1.0 - rng::uniform(seed, 2 * n);
        let v = rng::uniform(seed, 2 * n + 1);
        mean + deviation * (-2.0 * libm::log(u)).sqrt() * libm::cos(2.0 * PI * v)
    };
    (0..MAX_DRAWS).map(normal).find(|x| (0.0..=1.0).contains(x)).unwrap_or(mean)
}

/// Returns the standard normal cumulative distribution function at `z`.
fn normal_cdf(z: f64) -> f64 {
    0.5 * libm::erfc(-z / std::f64::consts::SQRT_2)
}
