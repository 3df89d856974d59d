//! Early stopping for gradient boosting.
//!
//! Some rows are held out for validation, and the fit ends when their loss has not improved for a number of
//! iterations. All trees are kept, as in scikit-learn, unless `keep_best` is set. Losses are summed as integers,
//! so the total does not depend on how the rows are sharded.

use dml_core::{Params, rng};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    boosting_stats::Targets,
    objective::{BoostingObjective, GradientBounds, ROWS_PER_BATCH},
};
use crate::{
    Fit, Rows, WorkError,
    trees::{
        binning::binned::{BinnedTable, subset::gather},
        forests::cart::class_index,
        histograms::stats::quantization_scale,
        interrupt::Interrupt,
        prediction::ensemble::Link,
    },
};

/// The number of bits that residuals are scaled to before they are squared and rounded.
const RESIDUAL_BITS: i32 = 25;
/// The quantization step of the log loss, a power of two.
const LOG_LOSS_UNIT: f64 = 1.0 / (1u64 << 40) as f64;
/// The quantization step of a [`RegressionLoss`](super::regression_loss::RegressionLoss), and the cap on a row's
/// loss that keeps the sum from overflowing.
const REGRESSION_LOSS_UNIT: f64 = 1.0 / (1u64 << 60) as f64;
const MAX_REGRESSION_LOSS: f64 = (1u64 << 32) as f64;

/// The validation rows of a table: the latest ones if it has a time column, or else chosen by hashing each row's index or
/// group key.
pub(crate) struct ValidationSet {
    pub(crate) is_held_out: Vec<bool>,
}

/// The summed loss on the validation rows of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ValidationLoss {
    loss: i128,
    /// The number of validation rows per class. For regression, a single count.
    validation_rows: Vec<u64>,
}

/// The rule by which a fit chooses its [`ValidationSet`].
#[derive(Clone, Copy, Serialize)]
#[doc(hidden)]
pub struct StoppingSplit {
    seed: u64,
    fraction: f64,
}

impl StoppingSplit {
    /// Returns the rule of a fit, or `None` if early stopping is disabled.
    pub fn new(params: &Params, fit_seed: u64) -> Option<Self> {
        let seed = rng::draw(fit_seed, u64::MAX);
        params.bool("early_stopping").then(|| Self { seed, fraction: params.float("validation_fraction") })
    }

    /// Returns for each row whether it is held out. `group_keys` is empty if the rows are not grouped.
    pub fn held_out(
        self,
        rows: &dyn Rows,
        row_ids: &[u64],
        group_keys: &[u64],
    ) -> Result<Vec<bool>, WorkError> {
        if let Some(are_latest) = rows.are_latest(row_ids, self.fraction)? {
            return Ok(are_latest);
        }
        let keys = if group_keys.is_empty() { row_ids } else { group_keys };
        Ok(keys.iter().map(|&key| rng::uniform(self.seed, key) < self.fraction).collect())
    }
}

impl ValidationSet {
    /// Selects the validation rows, or returns `None` if early stopping is disabled.
    pub(crate) fn new(fit: &Fit, table: &BinnedTable) -> Result<Option<Self>, WorkError> {
        let Some(split) = StoppingSplit::new(fit.params, fit.seed) else { return Ok(None) };
        Ok(Some(Self { is_held_out: split.held_out(fit.rows, &table.row_ids, &table.group_keys)? }))
    }

    /// Returns the set for a table that has only `rows`.
    pub(crate) fn select(&self, rows: &[u32]) -> Self {
        Self { is_held_out: gather(&self.is_held_out, rows) }
    }

    /// Returns the validation loss for these raw scores. See [`BoostingObjective`].
    pub(crate) fn loss(
        &self,
        objective: &BoostingObjective,
        targets: Targets,
        scores: &[f64],
        bounds: &[GradientBounds],
        interrupt: &Interrupt,
    ) -> Result<ValidationLoss, WorkError> {
        let mut total =
            ValidationLoss { validation_rows: vec![0; objective.classes()], ..Default::default() };
        let rows = objective.rows_per_check();
        let slices = scores.chunks(rows * objective.outputs).zip(self.is_held_out.chunks(rows));
        for (slice, (scores, is_held_out)) in slices.enumerate() {
            interrupt.check()?;
            total.add(&Self::loss_of_rows(objective, is_held_out, (targets, slice * rows), scores, bounds));
        }
        Ok(total)
    }

    /// Returns the loss of consecutive rows, starting at row `first` of `targets`.
    fn loss_of_rows(
        objective: &BoostingObjective,
        is_held_out: &[bool],
        (targets, first): (Targets, usize),
        scores: &[f64],
        bounds: &[GradientBounds],
    ) -> ValidationLoss {
        let outputs = objective.outputs;
        let scale = quantization_scale(bounds[0].gradient, RESIDUAL_BITS);
        let blocks = scores
            .par_chunks(ROWS_PER_BATCH * outputs)
            .zip(is_held_out.par_chunks(ROWS_PER_BATCH))
            .enumerate();
        let tallies = blocks.map(|(block, (scores, is_held_out))| {
            let mut tally =
                ValidationLoss { validation_rows: vec![0; objective.classes()], ..ValidationLoss::default() };
            let rows = first + block * ROWS_PER_BATCH..;
            for ((scores, is_held_out), row) in scores.chunks_exact(outputs).zip(is_held_out).zip(rows) {
                if !is_held_out {
                    continue;
                }
                let y = targets.y[row];
                let class = class_index(y, objective.classes()) as usize;
                tally.validation_rows[class] += 1;
                tally.loss +=
                    (targets.weight(row) * loss(objective, class, scores, y, scale)).round() as i128;
            }
            tally
        });
        let empty =
            || ValidationLoss { validation_rows: vec![0; objective.classes()], ..ValidationLoss::default() };
        tallies.reduce(empty, |mut total, other| {
            total.add(&other);
            total
        })
    }
}

/// Returns the loss of one row in quantization steps, without its sample weight.
fn loss(objective: &BoostingObjective, class: usize, scores: &[f64], y: f64, scale: f64) -> f64 {
    if let Some(loss) = objective.loss {
        return loss.value(y, scores[0]).min(MAX_REGRESSION_LOSS) / REGRESSION_LOSS_UNIT;
    }
    let log_loss = match objective.link {
        Link::Identity | Link::Mean => {
            let residual = (y - scores[0]).clamp(f64::MIN, f64::MAX) * scale;
            return residual * residual / 2.0;
        }
        Link::Logistic => {
            let negative_margin = if class == 1 { -scores[0] } else { scores[0] };
            f64::max(negative_margin, 0.0) + libm::log1p(libm::exp(-negative_margin.abs()))
        }
        Link::Softmax | Link::Shares => {
            let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
            let total = scores.iter().map(|score| libm::exp(score - max)).sum::<f64>();
            libm::log(total) + max - scores[class]
        }
    };
    objective.weight(class) * log_loss / LOG_LOSS_UNIT
}

impl ValidationLoss {
    /// Adds the loss and row counts of another shard.
    pub(crate) fn add(&mut self, other: &Self) {
        self.loss = self.loss.saturating_add(other.loss);
        self.validation_rows.resize(self.validation_rows.len().max(other.validation_rows.len()), 0);
        self.validation_rows.iter_mut().zip(&other.validation_rows).for_each(|(to, from)| *to += from);
    }

    /// Returns the mean loss. `bounds` must be those that the loss was computed with. Sample weights have a mean
    /// of 1 over the table, so the row counts stand in for their sum.
    pub(crate) fn mean(&self, objective: &BoostingObjective, bounds: &[GradientBounds]) -> f64 {
        let weights = self
            .validation_rows
            .iter()
            .enumerate()
            .map(|(class, &rows)| objective.weight(class) * rows as f64);
        let mean = self.loss as f64 / weights.sum::<f64>();
        match objective.link {
            Link::Identity | Link::Mean if objective.loss.is_some() => mean * REGRESSION_LOSS_UNIT,
            Link::Identity | Link::Mean => {
                let unit = 1.0 / quantization_scale(bounds[0].gradient, RESIDUAL_BITS);
                mean * unit * unit
            }
            Link::Logistic | Link::Softmax | Link::Shares => mean * LOG_LOSS_UNIT,
        }
    }
}

/// Returns true if none of the last `n_iter_no_change` losses improves on the loss before them by more than
/// `tol`.
///
/// A regression loss is in squared units of the target, so it can be small from the start. If the initial
/// loss is below 1, the tolerance is therefore relative to it.
pub(crate) fn should_stop(params: &Params, losses: &[f64]) -> bool {
    let patience = params.int("n_iter_no_change").max(1) as usize;
    let Some(reference) = losses.len().checked_sub(patience + 1) else { return false };
    let required = losses[reference] - params.float("tol") * losses[0].min(1.0);
    losses[reference + 1..].iter().all(|&loss| loss >= required)
}

/// Returns true if the model is cut back to its [`best_iteration`].
pub(crate) fn keeps_best(params: &Params) -> bool {
    params.bool("early_stopping") && params.bool("keep_best")
}

/// Returns the positive number of iterations after which the loss was lowest, the first of equals.
pub(crate) fn best_iteration(losses: &[f64]) -> Option<usize> {
    (1..losses.len()).min_by(|&a, &b| losses[a].total_cmp(&losses[b]))
}
