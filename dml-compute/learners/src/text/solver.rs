//! L2-regularized least squares, log-link regression and multinomial logistic regression on sparse rows.
//!
//! The solver is stochastic dual coordinate ascent (Shalev-Shwartz and Zhang 2013, "Stochastic dual coordinate ascent
//! methods for regularized loss minimization"). It has no learning rate, and needs few epochs on rows of unit length.

use dml_core::rng;
use multiversion::multiversion;

use crate::{Fit, WorkError};

/// The least logit relative to a row's largest. Lower ones would lead to subnormal numbers, which are slow.
const MIN_LOGIT: f32 = -30.0;

/// The bound on a score under the log link, where 0 stands for the mean target.
const MAX_LOG_SCORE: f64 = 30.0;
/// The limit on the Newton steps for one row under the log link, and the change of its score at which they end.
const MAX_ROW_STEPS: usize = 16;
const ROW_TOLERANCE: f64 = 0.01;

/// A training row.
pub(super) struct SparseRow {
    /// The index and value of each feature that is not 0.
    pub(super) entries: Vec<(u32, f32)>,
    /// The standardized target, its ratio to the mean under the log link, or the index of the class.
    pub(super) target: f32,
    pub(super) weight: f32,
    /// A number from 0 to 1 that decides when the row is held out. The rows of a group share it.
    pub(super) split: f64,
}

/// The rows of a fit.
pub(super) struct SparseTable {
    pub(super) rows: Vec<SparseRow>,
    pub(super) features: usize,
    /// The scores of a model without weights: one for regression, and otherwise the log prior of each class.
    pub(super) offsets: Vec<f32>,
    /// The variance power, if the loss is a deviance with the log link.
    pub(super) power: Option<f64>,
}

impl SparseTable {
    /// Returns the constant whose sum with `factor` times the scores has the least deviance. Regularization and
    /// calibration would otherwise bias the mean prediction.
    pub(super) fn log_shift(&self, power: f64, coefficients: &[f32], factor: f64) -> f64 {
        let mut predicted = 0.0;
        let mut actual = 0.0;
        for row in &self.rows {
            let mut score = [0.0];
            gather(&row.entries, coefficients, &mut score);
            let terms = DevianceTerms::new(power, factor * f64::from(score[0]), row);
            predicted += f64::from(row.weight) * terms.predicted;
            actual += f64::from(row.weight) * terms.actual;
        }
        libm::log(actual / predicted).max(-MAX_LOG_SCORE)
    }
}

/// The terms of the derivatives of half a row's deviance with respect to its score.
pub(super) struct DevianceTerms {
    power: f64,
    pub(super) mean: f64,
    predicted: f64,
    actual: f64,
}

impl DevianceTerms {
    pub(super) fn new(power: f64, score: f64, row: &SparseRow) -> Self {
        let score = score.clamp(-MAX_LOG_SCORE, MAX_LOG_SCORE);
        let mean = libm::exp(score);
        let scale = libm::exp((1.0 - power) * score);
        Self { power, mean, predicted: scale * mean, actual: scale * f64::from(row.target) }
    }

    pub(super) fn slope(&self) -> f64 {
        self.predicted - self.actual
    }

    pub(super) fn curvature(&self) -> f64 {
        (2.0 - self.power) * self.predicted + (self.power - 1.0) * self.actual
    }
}

/// The state of a fit to some rows of a table.
pub(super) struct Solver<'a> {
    offsets: &'a [f32],
    power: Option<f64>,
    rows: Vec<&'a SparseRow>,
    /// A row of coefficients for each feature. It is the sum of each training row's value times its `duals`.
    pub(super) coefficients: Vec<f32>,
    /// At the optimum, each row's residuals times its weight and `C`.
    duals: Vec<f32>,
    epochs: u64,
}

impl<'a> Solver<'a> {
    pub(super) fn new(table: &'a SparseTable, rows: Vec<&'a SparseRow>) -> Self {
        let outputs = table.offsets.len();
        let coefficients = vec![0.0; table.features * outputs];
        Self {
            offsets: &table.offsets,
            power: table.power,
            duals: vec![0.0; rows.len() * outputs],
            rows,
            coefficients,
            epochs: 0,
        }
    }

    /// Adds a row's features times the coefficients to `scores`.
    pub(super) fn add_scores(&self, row: &SparseRow, scores: &mut [f32]) {
        gather(&row.entries, &self.coefficients, scores);
    }

    /// Continues the fit with the inverse regularization strength `c`.
    pub(super) fn run(&mut self, fit: &Fit, c: f64, epochs: usize) -> Result<(), WorkError> {
        let outputs = self.offsets.len();
        let count = self.rows.len() as u64;
        let mut steps = vec![0.0; outputs];
        let mut slopes = vec![0.0; outputs];
        for _ in 0..epochs {
            self.epochs += 1;
            let seed = rng::draw(fit.seed, self.epochs);
            for visit in 0..count {
                if visit % 1024 == 0 {
                    fit.check_interrupt()?;
                }
                let at = rng::permute(seed, visit, count) as usize;
                let row = self.rows[at];
                let duals = &mut self.duals[at * outputs..][..outputs];
                let strength = c as f32 * row.weight;
                let squares: f32 = row.entries.iter().map(|(_, value)| value * value).sum();
                steps.copy_from_slice(self.offsets);
                gather(&row.entries, &self.coefficients, &mut steps);
                if let Some(power) = self.power {
                    steps[0] =
                        log_link_step(power, row, [steps[0], duals[0], strength, squares].map(f64::from));
                } else if let [score] = &mut steps[..] {
                    *score = (strength * (row.target - *score) - duals[0]) / (1.0 + strength * squares);
                } else {
                    softmax_steps(&mut steps, &mut slopes, duals, row.target as usize, strength, squares);
                }
                duals.iter_mut().zip(&steps).for_each(|(dual, step)| *dual += step);
                scatter(&row.entries, &steps, &mut self.coefficients);
            }
        }
        Ok(())
    }
}

/// Returns the change to a row's dual after which it is `strength` times the negative slope of the loss.
///
/// The slope grows exponentially, so each Newton step changes the score by at most 1.
fn log_link_step(power: f64, row: &SparseRow, [score, dual, strength, squares]: [f64; 4]) -> f32 {
    let mut change = 0.0;
    for _ in 0..MAX_ROW_STEPS {
        let terms = DevianceTerms::new(power, score + change * squares, row);
        let step =
            (dual + change + strength * terms.slope()) / (1.0 + strength * squares * terms.curvature());
        let distance = (step * squares).abs();
        change -= step / distance.max(1.0);
        if distance < ROW_TOLERANCE {
            break;
        }
    }
    change as f32
}

/// Replaces a row's logits with the changes to its duals.
///
/// The duals imply a probability for each class, which should equal the predicted one. This is a Newton step toward that,
/// whose changes sum to 0. It takes the slope at the larger of the two probabilities, so that it does not overshoot.
fn softmax_steps(
    cells: &mut [f32],
    slopes: &mut [f32],
    duals: &[f32],
    class: usize,
    strength: f32,
    squares: f32,
) {
    let largest = cells.iter().copied().fold(f32::MIN, f32::max);
    cells.iter_mut().for_each(|cell| *cell = libm::expf((*cell - largest).max(MIN_LOGIT)));
    let total: f32 = cells.iter().sum();
    for (at, ((cell, slope), dual)) in cells.iter_mut().zip(&mut *slopes).zip(duals).enumerate() {
        let predicted = *cell / total;
        let implied = f32::from(at == class) - dual / strength;
        let larger = predicted.max(implied);
        let damping = 1.0 / (1.0 + strength * squares * larger);
        *cell = (implied - predicted) * damping;
        *slope = larger * damping;
    }
    let shift = cells.iter().sum::<f32>() / slopes.iter().sum::<f32>();
    cells.iter_mut().zip(&*slopes).for_each(|(cell, slope)| *cell = strength * (*cell - shift * slope));
}

#[multiversion(targets("x86_64+avx2"))]
fn gather(entries: &[(u32, f32)], coefficients: &[f32], scores: &mut [f32]) {
    let outputs = scores.len();
    for (feature, value) in entries {
        for (score, coefficient) in scores.iter_mut().zip(&coefficients[*feature as usize * outputs..]) {
            *score += value * coefficient;
        }
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn scatter(entries: &[(u32, f32)], steps: &[f32], coefficients: &mut [f32]) {
    for (feature, value) in entries {
        for (coefficient, step) in coefficients[*feature as usize * steps.len()..].iter_mut().zip(steps) {
            *coefficient += value * step;
        }
    }
}
