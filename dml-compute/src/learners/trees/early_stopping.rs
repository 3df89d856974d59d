//! Early stopping: rows are held back, and when the loss on them has not fallen for some iterations, the fit ends. All
//! trees stay, as in scikit-learn. Losses are summed up as integers, so that shards of the rows make the same sum.

use dml_core::{Params, rng};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    binned::BinnedTable,
    cart::class_index,
    ensemble::Link,
    objective::{BoostingObjective, GradientBounds, ROWS_PER_BATCH},
    stats::quantization_scale,
};
use crate::learner::Fit;

/// Residuals are rounded to so many bits before they are squared.
const BITS: i32 = 25;
/// What 1 stands for in a log-loss, as a power of two.
const UNIT: f64 = 1.0 / (1u64 << 40) as f64;

/// Which of a table's rows are held back: by the hash of their number, or of that of the rows which belong together.
pub(crate) struct ValidationSet {
    pub(crate) is_held_out: Vec<bool>,
}

/// The loss on the rows of a shard that are held back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ValidationLoss {
    loss: i128,
    /// How many rows of each class are held back; of a regression, how many rows.
    held: Vec<u64>,
    /// How many are not.
    others: u64,
}

impl ValidationSet {
    /// None if the parameters do not ask for it.
    pub(crate) fn new(fit: &Fit, table: &BinnedTable) -> Option<Self> {
        if !fit.params.bool("early_stopping") {
            return None;
        }
        let share = fit.params.float("validation_fraction");
        let seed = rng::draw(fit.seed, u64::MAX);
        let numbers = if table.group_keys.is_empty() { &table.row_ids } else { &table.group_keys };
        Some(Self { is_held_out: numbers.iter().map(|&number| rng::unit(seed, number) < share).collect() })
    }

    /// The loss of these sums: see [`BoostingObjective`].
    pub(crate) fn loss(
        &self,
        objective: &BoostingObjective,
        y: &[f64],
        sums: &[f64],
        reach: &[GradientBounds],
    ) -> ValidationLoss {
        let outputs = objective.outputs;
        let scale = quantization_scale(reach[0].gradient, BITS);
        let blocks = sums
            .par_chunks(ROWS_PER_BATCH * outputs)
            .zip(self.is_held_out.par_chunks(ROWS_PER_BATCH))
            .zip(y.par_chunks(ROWS_PER_BATCH));
        let tallies = blocks.map(|((sums, held), y)| {
            let mut tally =
                ValidationLoss { held: vec![0; objective.classes()], ..ValidationLoss::default() };
            for ((sums, held), &y) in sums.chunks_exact(outputs).zip(held).zip(y) {
                if !held {
                    tally.others += 1;
                    continue;
                }
                let class = class_index(y, objective.classes()) as usize;
                tally.held[class] += 1;
                tally.loss += loss(objective, class, sums, y, scale);
            }
            tally
        });
        let nothing = || ValidationLoss { held: vec![0; objective.classes()], ..ValidationLoss::default() };
        tallies.reduce(nothing, |mut all, more| {
            all.add(&more);
            all
        })
    }
}

/// The loss of one row, as a whole number.
fn loss(objective: &BoostingObjective, class: usize, sums: &[f64], y: f64, scale: f64) -> i128 {
    let log_loss = match objective.link {
        Link::Identity | Link::Mean => {
            let residual = (y - sums[0]).clamp(f64::MIN, f64::MAX) * scale;
            return (residual * residual / 2.0).round() as i128;
        }
        Link::Logistic => {
            let wrong = if class == 1 { -sums[0] } else { sums[0] };
            f64::max(wrong, 0.0) + libm::log1p(libm::exp(-wrong.abs()))
        }
        Link::Softmax | Link::Shares => {
            let most = sums.iter().copied().fold(f64::NEG_INFINITY, f64::max);
            let total = sums.iter().map(|sum| libm::exp(sum - most)).sum::<f64>();
            libm::log(total) + most - sums[class]
        }
    };
    (objective.weight(class) * log_loss / UNIT).round() as i128
}

impl ValidationLoss {
    /// Takes the rows of another shard.
    pub(crate) fn add(&mut self, other: &Self) {
        self.loss = self.loss.saturating_add(other.loss);
        self.held.resize(self.held.len().max(other.held.len()), 0);
        self.held.iter_mut().zip(&other.held).for_each(|(to, from)| *to += from);
        self.others += other.others;
    }

    /// Whether there are rows to judge by.
    pub(crate) fn has_rows(&self) -> bool {
        self.held.iter().any(|&rows| rows > 0)
    }

    /// Whether none are left to learn from.
    pub(crate) fn has_no_training_rows(&self) -> bool {
        self.others == 0
    }

    /// The mean loss, with the reach that it was summed up with.
    pub(crate) fn mean(&self, objective: &BoostingObjective, reach: &[GradientBounds]) -> f64 {
        let weights =
            self.held.iter().enumerate().map(|(class, &rows)| objective.weight(class) * rows as f64);
        let mean = self.loss as f64 / weights.sum::<f64>();
        match objective.link {
            Link::Identity | Link::Mean => {
                let unit = 1.0 / quantization_scale(reach[0].gradient, BITS);
                mean * unit * unit
            }
            Link::Logistic | Link::Softmax | Link::Shares => mean * UNIT,
        }
    }
}

/// Whether none of the last losses is lower, by the tolerance, than the one before them. A regression's loss has the unit of
/// the target, squared: where it is small from the beginning, the tolerance is a part of it.
pub(crate) fn should_stop(params: &Params, losses: &[f64]) -> bool {
    let patience = params.int("n_iter_no_change").max(1) as usize;
    let Some(reference) = losses.len().checked_sub(patience + 1) else { return false };
    let least = losses[reference] - params.float("tol") * losses[0].min(1.0);
    losses[reference + 1..].iter().all(|&loss| loss >= least)
}
