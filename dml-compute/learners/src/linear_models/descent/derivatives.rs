//! Loss, gradient and Hessian at one point, summed over rows.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{ConvexObjective, Loss, output_pairs};
use crate::{
    Block, WorkError,
    interface::learner::Interrupt,
    linear_models::{
        panel::{Column, Panel, ROWS},
        symmetric::SymmetricMatrix,
    },
    weights::TotalWeight,
};

/// Maximum number of weights, including intercepts, for which Newton's method is used.
pub(super) const MAX_NEWTON_WEIGHTS: usize = 300;

/// Maximum number of weights with an L1 penalty, which requires the Hessian.
pub(super) const MAX_L1_WEIGHTS: usize = 2000;

/// Bound on the magnitude of a linear score.
pub(crate) const MAX_SCORE: f64 = 1e300;

/// Loss, gradient and Hessian at one point, summed over rows and excluding the penalty.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LossDerivatives {
    /// The number of rows that this process has added, as a measure of its work.
    #[serde(skip)]
    pub(super) rows: u64,
    pub(super) weight: TotalWeight,
    pub(super) loss: f64,
    pub(super) gradient: Vec<f64>,
    /// One Hessian block per pair of outputs; empty for L-BFGS.
    pub(super) hessian: Vec<SymmetricMatrix>,
}

impl LossDerivatives {
    /// Returns zero sums for the given number of weights.
    pub(super) fn zero(weights: usize, objective: &ConvexObjective) -> Self {
        let outputs = objective.loss.outputs();
        let needs_hessian = weights <= if objective.l1 > 0.0 { MAX_L1_WEIGHTS } else { MAX_NEWTON_WEIGHTS };
        let blocks = if needs_hessian { output_pairs(outputs, objective.loss.coupled()).count() } else { 0 };
        let hessian = vec![SymmetricMatrix::zero(weights / outputs); blocks];
        Self { hessian, ..Self::zero_gradient(weights) }
    }

    /// Returns zero sums without a Hessian.
    pub(super) fn zero_gradient(weights: usize) -> Self {
        Self { rows: 0, weight: TotalWeight(0.0), loss: 0.0, gradient: vec![0.0; weights], hessian: vec![] }
    }

    /// Adds some rows of a block at `point`, which holds each output's weights in turn. If every call but the
    /// last adds only full panels, the result is the same as for one combined call.
    pub(super) fn add_rows(
        &mut self,
        (block, rows): (&Block, Range<usize>),
        sample_weights: Option<&[f64]>,
        point: &[f64],
        objective: &ConvexObjective,
        interrupt: Interrupt,
    ) -> Result<(), WorkError> {
        let width = block.x.ncols();
        let order = block.x.ncols() + 1;
        let (cells, y) = block.cells();
        let cells = &cells[rows.start * width..];
        let y = &y[rows.clone()];
        let invalid =
            y.iter().zip(&block.rows[rows]).find_map(|(y, row)| Some((row, y, objective.loss.refuses(*y)?)));
        if let Some((row, y, wanted)) = invalid {
            let row = row + 1;
            return Err(WorkError::Input(format!("the target in row {row} of the table is {y}: {wanted}")));
        }
        let mut panel = Panel::new(order);
        let mut weighted = Panel::new(order);
        let mut outputs = vec![[0.0; ROWS]; objective.loss.outputs()];
        let mut curvature = vec![[0.0; ROWS]; self.hessian.len()];
        for (i, y) in y.chunks(ROWS).enumerate() {
            interrupt.check()?;
            let cells = &cells[i * ROWS * width..];
            panel.fill(y.len(), |i, row| {
                row[..width].copy_from_slice(&cells[i * width..(i + 1) * width]);
                row[width] = 1.0;
            });
            for (output, weights) in outputs.iter_mut().zip(point.chunks(order)) {
                panel.weighted_sums(weights, output);
                output.iter_mut().for_each(|sum| *sum = clamp_score(*sum));
            }
            if let Some(weights) = sample_weights {
                let weights = &weights[i * ROWS..][..y.len()];
                self.loss += weighted_loss(&*objective.loss, y, weights, &mut outputs, &mut curvature);
                self.weight.0 += weights.iter().sum::<f64>();
            } else {
                self.loss += objective.loss.at(y, &mut outputs, &mut curvature);
                self.weight.0 += y.len() as f64;
            }
            for (slice, derivatives) in self.gradient.chunks_mut(order).zip(&outputs) {
                panel.add_weighted(derivatives, slice);
            }
            for (hessian, weights) in self.hessian.iter_mut().zip(&curvature) {
                weighted.fill_weighted(&panel, weights);
                Panel::add_products(&panel, &weighted, order, hessian);
            }
        }
        self.rows += y.len() as u64;
        Ok(())
    }

    /// Returns `true` if both have the same dimensions.
    pub(super) fn has_same_shape(&self, other: &Self) -> bool {
        let lengths = |sums: &Self| (sums.gradient.len(), sums.hessian.len());
        lengths(self) == lengths(other)
            && self.hessian.iter().zip(&other.hessian).all(|(a, b)| a.has_same_shape(b))
    }

    pub(super) fn add(&mut self, next: &Self) {
        self.rows = self.rows.saturating_add(next.rows);
        self.weight.0 += next.weight.0;
        self.loss += next.loss;
        self.gradient.iter_mut().zip(&next.gradient).for_each(|(a, b)| *a += b);
        self.hessian.iter_mut().zip(&next.hessian).for_each(|(a, b)| a.add(b));
    }

    /// Adds the L2 penalty `l2 / 2 * |w|²` to the loss and derivatives, and `l1 * |w|` to the loss only. The
    /// last of every `order` weights is an unpenalized intercept.
    pub(super) fn add_penalty(&mut self, point: &[f64], order: usize, l1: f64, l2: f64, coupled: bool) {
        for (weights, gradient) in point.chunks(order).zip(self.gradient.chunks_mut(order)) {
            let weights = &weights[..order - 1];
            self.loss += weights.iter().map(|w| l1 * w.abs() + 0.5 * l2 * w * w).sum::<f64>();
            gradient.iter_mut().zip(weights).for_each(|(g, w)| *g += l2 * w);
        }
        for ((a, b), block) in output_pairs(point.len() / order, coupled).zip(&mut self.hessian) {
            (0..order - 1).filter(|_| a == b).for_each(|i| *block.at_mut(i, i) += l2);
        }
    }

    pub(super) fn is_finite(&self) -> bool {
        self.loss.is_finite() && self.gradient.iter().all(|g| g.is_finite())
    }
}

/// Evaluates [`Loss::at`] with each row's loss and derivatives multiplied by its sample weight. That method
/// returns only the total loss, so it is called for one row at a time.
fn weighted_loss(
    loss: &dyn Loss,
    y: &[f64],
    weights: &[f64],
    outputs: &mut [Column],
    curvature: &mut [Column],
) -> f64 {
    let mut row_outputs = outputs.to_vec();
    let mut row_curvature = vec![[0.0; ROWS]; curvature.len()];
    let mut total = 0.0;
    for (row, weight) in weights.iter().enumerate() {
        row_outputs.iter_mut().zip(&*outputs).for_each(|(to, from)| to[0] = from[row]);
        total += weight * loss.at(&y[row..=row], &mut row_outputs, &mut row_curvature);
        outputs.iter_mut().zip(&row_outputs).for_each(|(to, from)| to[row] = weight * from[0]);
        curvature.iter_mut().zip(&row_curvature).for_each(|(to, from)| to[row] = weight * from[0]);
    }
    total
}

/// Clamps a score and maps NaN to 0, so that extreme inputs cannot produce infinities that cancel.
pub(crate) fn clamp_score(sum: f64) -> f64 {
    if sum.is_nan() { 0.0 } else { sum.clamp(-MAX_SCORE, MAX_SCORE) }
}
