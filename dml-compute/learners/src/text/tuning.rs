//! Chooses the regularization and the calibration on held-out rows, and fits the coefficients.
//!
//! Regularization that ranks the classes well leaves the probabilities too close to the prior. Each strength is therefore
//! compared after temperature scaling (Guo et al. 2017, "On calibration of modern neural networks").

use super::solver::{DevianceTerms, Solver, SparseRow, SparseTable};
use crate::{
    Fit, WorkError,
    linear_models::{deviance::deviance, softmax::softmax},
};

/// The values of `C` that are tried in turn, each starting from the solution of the last.
const PATH: [f64; 6] = [0.25, 1.0, 4.0, 16.0, 64.0, 256.0];
/// The search ends at a loss above this share of the previous one.
const MIN_PROGRESS: f64 = 0.99;
/// The value of `C` if there are too few rows to choose it.
const FALLBACK_C: f64 = 4.0;

/// The epochs for each value of the path, for the chosen value, and for one that the request gives.
const PATH_EPOCHS: usize = 3;
const FINAL_EPOCHS: usize = 5;
const GIVEN_EPOCHS: usize = 20;

const FOLDS: usize = 5;
/// The numbers of held-out rows that are needed, that further folds aim for, and that suffice.
const MIN_HELD_OUT: usize = 10;
const WANTED_HELD_OUT: usize = 600;
pub(super) const MAX_HELD_OUT: usize = 4000;
/// The limit on the coefficients of all folds together, unless there is only one fold.
pub(super) const MAX_FOLD_COEFFICIENTS: usize = 1 << 22;

const NEWTON_STEPS: usize = 12;
const MAX_FACTOR: f64 = 8.0;

/// The factors of the offsets and of the coefficients.
pub(super) type Calibration = [f64; 2];

/// Returns a row of coefficients for each feature, and their calibration. A `given` value of `C` gets none.
pub(super) fn fit_table(
    fit: &Fit,
    table: &SparseTable,
    given: Option<f64>,
) -> Result<(Vec<f32>, Calibration), WorkError> {
    let (c, calibration) = match given {
        Some(c) => (c, [1.0; 2]),
        None => tune(fit, table)?,
    };
    let mut solver = Solver::new(table, table.rows.iter().collect());
    for stronger in PATH.into_iter().filter(|stronger| *stronger < c) {
        solver.run(fit, stronger, 1)?;
    }
    solver.run(fit, c, if given.is_some() { GIVEN_EPOCHS } else { FINAL_EPOCHS })?;
    Ok((solver.coefficients, calibration))
}

fn tune(fit: &Fit, table: &SparseTable) -> Result<(f64, Calibration), WorkError> {
    let outputs = table.offsets.len();
    let rows = table.rows.len();
    let share = f64::min(1.0 / FOLDS as f64, MAX_HELD_OUT as f64 / rows as f64);
    let affordable = MAX_FOLD_COEFFICIENTS / (table.features * outputs);
    let count = (FOLDS * WANTED_HELD_OUT).div_ceil(rows).min(affordable).clamp(1, FOLDS);
    let mut folds = Vec::new();
    for fold in 0..count {
        let (held_out, training): (Vec<&SparseRow>, Vec<&SparseRow>) =
            table.rows.iter().partition(|row| (row.split / share) as usize == fold);
        // One group may have most of the rows.
        if held_out.len() < training.len() {
            folds.push((Solver::new(table, training), held_out));
        }
    }
    let held_out = Vec::from_iter(folds.iter().flat_map(|(_, rows)| rows).copied());
    let mut best = (FALLBACK_C, [1.0; 2]);
    if held_out.len() < MIN_HELD_OUT {
        return Ok(best);
    }
    let mut lowest = f64::INFINITY;
    for c in PATH {
        let mut scores = vec![0.0; held_out.len() * outputs];
        let mut rest = scores.chunks_mut(outputs);
        for (solver, rows) in &mut folds {
            solver.run(fit, c, PATH_EPOCHS)?;
            rows.iter().zip(&mut rest).for_each(|(row, scores)| solver.add_scores(row, scores));
        }
        let (loss, calibration) = calibrate(table, &held_out, &scores);
        if loss < lowest {
            best = (c, calibration);
        }
        if loss > MIN_PROGRESS * lowest {
            break;
        }
        lowest = loss;
    }
    Ok(best)
}

/// Returns the least loss of held-out scores, and the calibration that has it. A unit penalty keeps each factor near 1 if
/// the rows do not determine it.
fn calibrate(table: &SparseTable, rows: &[&SparseRow], scores: &[f32]) -> (f64, Calibration) {
    let offsets = &table.offsets;
    let mut factors: Calibration = [1.0; 2];
    let mut best = (f64::INFINITY, factors);
    let mut cells = vec![0.0; offsets.len()];
    for _ in 0..NEWTON_STEPS {
        let mut gradient = factors.map(|factor| factor - 1.0);
        let mut hessian = [[1.0, 0.0], [0.0, 1.0]];
        let mut loss = 0.5 * (gradient[0] * gradient[0] + gradient[1] * gradient[1]);
        for (row, scores) in rows.iter().zip(scores.chunks(offsets.len())) {
            let weight = f64::from(row.weight);
            let inputs = |at: usize| [f64::from(offsets[at]), f64::from(scores[at])];
            for (at, cell) in cells.iter_mut().enumerate() {
                *cell = factors[0] * inputs(at)[0] + factors[1] * inputs(at)[1];
            }
            if let [predicted] = cells[..] {
                let target = f64::from(row.target);
                let [_, score] = inputs(0);
                if let Some(power) = table.power {
                    let terms = DevianceTerms::new(power, predicted, row);
                    loss += 0.5 * weight * deviance(power, terms.mean, target);
                    gradient[1] += weight * terms.slope() * score;
                    hessian[1][1] += weight * terms.curvature() * score * score;
                } else {
                    let error = predicted - target;
                    loss += 0.5 * weight * error * error;
                    gradient[1] += weight * error * score;
                    hessian[1][1] += weight * score * score;
                }
                continue;
            }
            let class = row.target as usize;
            let logit = cells[class];
            loss += weight * (softmax(&mut cells) - logit);
            let means =
                [0, 1].map(|i| cells.iter().enumerate().map(|(at, p)| p * inputs(at)[i]).sum::<f64>());
            for (i, j) in [(0, 0), (0, 1), (1, 1)] {
                let product: f64 =
                    cells.iter().enumerate().map(|(at, p)| p * inputs(at)[i] * inputs(at)[j]).sum();
                hessian[i][j] += weight * (product - means[i] * means[j]);
            }
            gradient = [0, 1].map(|i| gradient[i] + weight * (means[i] - inputs(class)[i]));
        }
        let gain = best.0 - loss;
        if gain > 0.0 {
            best = (loss, factors);
        }
        if gain.abs() < 1e-4 * loss {
            break;
        }
        let [[a, b], [_, d]] = hessian;
        let step = [d * gradient[0] - b * gradient[1], a * gradient[1] - b * gradient[0]];
        // A step that raised the loss is halved.
        factors = [0, 1].map(|i| match gain > 0.0 {
            true => (factors[i] - step[i] / (a * d - b * b)).clamp(0.0, MAX_FACTOR),
            false => 0.5 * (factors[i] + best.1[i]),
        });
    }
    best
}
