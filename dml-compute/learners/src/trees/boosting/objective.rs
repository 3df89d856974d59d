//! The loss functions of gradient boosting, their derivatives and the bounds on those.
//!
//! Derivatives are quantized to integers, and all shards must use the same scale for their histograms to add
//! up. The scale is derived from the largest derivative over all rows in the previous iteration, and from how
//! much that iteration's leaves can have changed it. Every worker can therefore compute it without an extra
//! round. The bounds leave out sample weights, so the scale also takes the largest weight into account.

use std::{borrow::Cow, collections::BTreeMap};

use dml_core::{Params, Task};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    class_weights::class_weights,
    logistic::{derivatives, probability},
    regression_loss::{RegressionLoss, percentage_step, quantile, weighted_quantile},
    row_sampling::SamplingPlan,
    score_update::SCORES_PER_CHECK,
    softmax::{self, PROBABILITY_BLOCK_ROWS, softmax_block},
    trend::LinearTrend,
};
use crate::{
    Fit, WorkError,
    trees::{
        forests::cart::class_index,
        interrupt::Interrupt,
        prediction::ensemble::{Link, TreeEnsemble, ValueLink, softmax},
    },
};

/// The number of rows per parallel batch.
pub(crate) const ROWS_PER_BATCH: usize = 1 << 12;

/// Upper bounds on the magnitudes of one output's gradients and Hessians.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GradientBounds {
    pub(crate) gradient: f64,
    pub(crate) hessian: f64,
}

impl GradientBounds {
    /// Returns bounds that cover the rows of both.
    pub(crate) fn max(self, other: Self) -> Self {
        Self { gradient: self.gradient.max(other.gradient), hessian: self.hessian.max(other.hessian) }
    }

    /// Returns the bounds for a single row, treating NaN as 0.
    #[inline]
    pub(crate) fn of((gradient, hessian): (f64, f64)) -> Self {
        Self { gradient: f64::max(0.0, gradient.abs()), hessian: f64::max(0.0, hessian.abs()) }
    }
}

/// The terms that the softmax probabilities of one row share.
#[derive(Clone, Copy, Default)]
pub(crate) struct SoftmaxNormalizer {
    pub(crate) max: f64,
    pub(crate) total: f64,
}

/// The [`GradientStats`](crate::trees::histograms::stats::GradientStats) that an objective needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatsLayout {
    /// Two channels, because every Hessian is 1.
    Residuals,
    /// Three packed channels.
    Packed,
    /// Three wide channels.
    Wide,
}

/// A loss function with its weights and monotone constraints.
#[derive(Debug, Clone)]
pub(crate) struct BoostingObjective {
    pub(crate) link: Link,
    pub(crate) outputs: usize,
    /// The weight of each class. Empty if all rows have the same weight.
    weights: Vec<f64>,
    class_rows: Vec<u64>,
    /// The target statistics, for regression only.
    target: TargetSummary,
    /// The number of rows across all shards.
    pub(crate) rows: u64,
    /// The regression loss, unless it is squared error.
    pub(crate) loss: Option<RegressionLoss>,
    /// The mean and the maximum of the sample weights, if the fit has them.
    sample_weights: Option<(f64, f64)>,
    /// See [`SplitRules::monotone`](crate::trees::growth::split_rules::SplitRules::monotone).
    pub(crate) monotone: Vec<i8>,
    /// The L2 penalty, in units of the Hessian.
    pub(crate) l2: f64,
    /// The sampling of rows by their gradients, if there is any.
    pub(crate) sampling: Option<SamplingPlan>,
    /// True if a class's derivatives are too small for 15 bits, relative to those of another.
    has_small_derivatives: bool,
}

/// Statistics of a regression target.
#[derive(Debug, Clone, Default)]
struct TargetSummary {
    mean: f64,
    min: f64,
    max: f64,
}

/// The share of the rows outside the largest class below which statistics are wide. In 15 bits, the gradients of that class
/// would start with fewer than 32 steps, and soon round to zero.
const MIN_PACKED_MINORITY: f64 = 0.001;
/// The ratio between two class weights above which statistics are wide.
const MAX_PACKED_WEIGHT_RATIO: f64 = 8.0;

impl BoostingObjective {
    pub(crate) fn new(fit: &Fit) -> Result<Self, WorkError> {
        let (link, outputs) = match (fit.task, fit.classes) {
            (Task::Regression, _) => (Link::Identity, 1),
            (Task::Classification, 2) => (Link::Logistic, 1),
            (Task::Classification, classes) => (Link::Softmax, classes.max(1)),
        };
        let weights = class_weights(fit)?;
        let class_rows = fit.rows.class_rows();
        let mut loss = None;
        let (target, rows) = match fit.task {
            Task::Regression => {
                let moments = fit.rows.target().ok_or_else(|| WorkError::Corrupt {
                    what: "the preprocessing statistics",
                    why: "the regression target has no summary".into(),
                })?;
                loss = RegressionLoss::new(fit, &moments)?;
                (TargetSummary { mean: moments.mean, min: moments.min, max: moments.max }, moments.count)
            }
            Task::Classification => (TargetSummary::default(), class_rows.iter().sum()),
        };
        let sample_weights = fit.rows.weight_moments().map(|moments| (moments.mean, moments.max));
        let monotone = monotone_directions(fit);
        let mut l2 = fit.params.float("l2_regularization");
        if let Some(RegressionLoss::Tweedie { power, .. }) = loss {
            l2 *= event_weight(fit, power, rows)?;
        }
        let has_small_derivatives = is_imbalanced(&class_rows, &weights);
        let fitted_rows = rows as f64 * fit.rows.row_share();
        let sampling = SamplingPlan::new(fit.params, fitted_rows, fit.classes);
        Ok(Self {
            link,
            outputs,
            weights,
            class_rows,
            target,
            rows,
            loss,
            sample_weights,
            monotone,
            l2,
            sampling,
            has_small_derivatives,
        })
    }

    /// Returns the objective whose gradients choose the splits in the iteration with this seed.
    pub(super) fn for_iteration(&self, seed: u64) -> Cow<'_, Self> {
        let Some(RegressionLoss::Percentage { .. }) = self.loss else { return Cow::Borrowed(self) };
        let loss = RegressionLoss::Percentage { is_exact: seed.is_multiple_of(2) };
        Cow::Owned(Self { loss: Some(loss), ..self.clone() })
    }

    pub(crate) fn layout(&self) -> StatsLayout {
        match (self.sample_weights, self.loss) {
            (Some(_), _) | (_, Some(RegressionLoss::Huber { .. } | RegressionLoss::Tweedie { .. })) => {
                StatsLayout::Wide
            }
            (None, _) if self.link == Link::Identity => StatsLayout::Residuals,
            (None, _) if self.has_small_derivatives => StatsLayout::Wide,
            (None, _) => StatsLayout::Packed,
        }
    }

    /// Returns the sample weights of rows, or nothing if the fit has none. They are divided by their mean, so
    /// that their unit does not change the strength of the L2 penalty.
    pub(crate) fn row_weights(&self, fit: &Fit, row_ids: &[u64]) -> Result<Vec<f64>, WorkError> {
        let Some((mean, _)) = self.sample_weights else { return Ok(Vec::new()) };
        let mut weights = fit.rows.weights(row_ids)?.unwrap_or_default();
        weights.iter_mut().for_each(|weight| *weight /= mean);
        Ok(weights)
    }

    /// Returns the maximum of [`BoostingObjective::row_weights`].
    pub(super) fn max_row_weight(&self) -> f64 {
        self.sample_weights.map_or(1.0, |(mean, max)| max / mean)
    }

    /// Returns the highest multiplicity of a sampled row.
    pub(super) fn max_multiplicity(&self) -> f64 {
        self.sampling.map_or(1.0, SamplingPlan::max_multiplicity)
    }

    /// Returns the model before the first tree.
    pub(crate) fn initial_model(&self, fit: &Fit) -> Result<TreeEnsemble, WorkError> {
        let width = fit.rows.width();
        if fit.task == Task::Classification {
            return Ok(TreeEnsemble::new(self.link, width, self.class_base(fit)?));
        }
        let link = self.loss.map_or(ValueLink::Identity, RegressionLoss::link);
        let has_trend = fit.params.bool("linear_trend");
        let mut targets = self.weighted_sample(fit)?;
        let mut trend = None;
        if has_trend
            || matches!(
                self.loss,
                Some(RegressionLoss::SquaredLog { .. } | RegressionLoss::Percentage { .. })
            )
        {
            let sample = fit.rows.shared_sample()?;
            let targets = targets.get_or_insert_with(|| sample.y.iter().map(|&y| (y, 1.0)).collect());
            targets.iter_mut().for_each(|(y, _)| *y = link.raw_score(*y));
            if has_trend {
                trend = LinearTrend::fit(&sample.x, targets, fit.interrupt())?;
            }
        }
        let base = self.regression_base(fit, targets)?;
        Ok(TreeEnsemble::new(self.link, width, vec![base]).with_value_link(link, trend))
    }

    /// Returns the targets and weights of the row sample, or `None` if the fit has no weights.
    ///
    /// Weighted base scores are estimated from the sample, because every shard needs them before its first
    /// round. The sample of a small table is the whole table.
    fn weighted_sample(&self, fit: &Fit) -> Result<Option<Vec<(f64, f64)>>, WorkError> {
        if self.sample_weights.is_none() {
            return Ok(None);
        }
        let sample = fit.rows.shared_sample()?;
        let weights = self.row_weights(fit, &sample.rows)?;
        Ok(Some(sample.y.iter().copied().zip(weights).collect()))
    }

    /// Returns the best constant raw score: the mean target, its logarithm, or a quantile. `sample` has the targets and
    /// weights of the row sample if they are weighted, transformed or detrended.
    fn regression_base(&self, fit: &Fit, sample: Option<Vec<(f64, f64)>>) -> Result<f64, WorkError> {
        let level = match self.loss {
            Some(RegressionLoss::Quantile { level, .. }) => level,
            Some(RegressionLoss::Huber { .. }) => 0.5,
            Some(RegressionLoss::Tweedie { .. }) => {
                let mean = sample.and_then(|sample| weighted_mean(&sample)).filter(|&mean| mean > 0.0);
                return Ok(libm::log(mean.unwrap_or(self.target.mean)));
            }
            Some(RegressionLoss::Percentage { .. }) => {
                return Ok(sample.and_then(|mut sample| percentage_step(&mut sample)).unwrap_or(0.0));
            }
            Some(RegressionLoss::SquaredLog { .. }) | None => {
                return Ok(sample.and_then(|sample| weighted_mean(&sample)).unwrap_or(self.target.mean));
            }
        };
        let base = match sample {
            Some(mut sample) => weighted_quantile(&mut sample, level),
            None => quantile(&mut fit.rows.shared_sample()?.y.to_vec(), level),
        };
        Ok(base.unwrap_or(self.target.mean))
    }

    /// Returns the best constant raw scores: the log-odds or the log class priors. A class without rows counts as
    /// half a row.
    fn class_base(&self, fit: &Fit) -> Result<Vec<f64>, WorkError> {
        let mut sampled = vec![(0.0, 0.0); self.classes()];
        for (y, weight) in self.weighted_sample(fit)?.unwrap_or_default() {
            let (rows, total) = &mut sampled[class_index(y, self.classes()) as usize];
            *rows += 1.0;
            *total += weight;
        }
        let mass = |class: usize| {
            let count = self.class_rows.get(class).copied().filter(|&count| count > 0);
            let (rows, total) = sampled[class];
            let mean_weight = if total > 0.0 { total / rows } else { 1.0 };
            count.map_or(0.5, |count| count as f64) * self.weight(class) * mean_weight
        };
        Ok(match self.link == Link::Logistic {
            true => vec![libm::log(mass(1) / mass(0))],
            false => (0..self.outputs).map(|k| libm::log(mass(k) / self.rows as f64)).collect(),
        })
    }

    /// Returns the number of trees per iteration, which is 0 if there is only one class.
    pub(crate) fn trees_per_iteration(&self) -> usize {
        if self.link == Link::Softmax && self.outputs < 2 { 0 } else { self.outputs }
    }

    /// Returns the weight of a row of this class.
    pub(crate) fn weight(&self, class: usize) -> f64 {
        self.weights.get(class).copied().unwrap_or(1.0)
    }

    /// Returns false if every class has the weight 1.
    pub(super) fn has_class_weights(&self) -> bool {
        !self.weights.is_empty()
    }

    /// Returns the number of classes, or 1 for regression.
    pub(crate) fn classes(&self) -> usize {
        if self.link == Link::Logistic { 2 } else { self.outputs }
    }

    /// Returns the derivative bounds of each output at the base scores.
    pub(crate) fn initial_bounds(&self, base: &[f64]) -> Vec<GradientBounds> {
        if let Some(loss) = self.loss {
            return vec![loss.initial_bounds(self.target.min, self.target.max, base[0])];
        }
        match self.link {
            Link::Identity | Link::Mean => {
                let max_residual =
                    f64::max((self.target.max - base[0]).abs(), (self.target.min - base[0]).abs());
                vec![GradientBounds { gradient: max_residual, hessian: 1.0 }]
            }
            Link::Logistic => {
                let p = probability(base[0]);
                let class_bounds =
                    (0..2).map(|class| GradientBounds::of(derivatives(self.weight(class), class as f64, p)));
                vec![class_bounds.fold(GradientBounds::default(), GradientBounds::max)]
            }
            Link::Softmax | Link::Shares => {
                let mut probabilities = base.to_vec();
                softmax(&mut probabilities);
                let output_bounds = |k: usize| {
                    let classes = (0..self.outputs).map(|class| {
                        GradientBounds::of(self.softmax_derivatives(class, k, probabilities[k]))
                    });
                    classes.fold(GradientBounds::default(), GradientBounds::max)
                };
                (0..self.outputs).map(output_bounds).collect()
            }
        }
    }

    /// Returns the largest derivatives of a regression at these raw scores.
    pub(crate) fn max_derivatives(&self, y: &[f64], scores: &[f64]) -> GradientBounds {
        let rows = y.iter().zip(scores).map(|(&y, &score)| GradientBounds::of(self.derivatives(0, y, score)));
        rows.fold(GradientBounds::default(), GradientBounds::max)
    }

    /// Returns the derivative bounds of each output after an iteration, given the bounds before it and the
    /// largest magnitude of its leaf values.
    ///
    /// A residual changes by at most the leaf value. A class's odds, and hence its probability and
    /// derivatives, grow by at most the exponential of the leaf value. With softmax the exponent doubles,
    /// because one class's score can rise while the others fall.
    pub(crate) fn next_bounds(&self, before: &[GradientBounds], max_leaf: f64) -> Vec<GradientBounds> {
        if let Some(loss) = self.loss {
            return before.iter().map(|&bounds| loss.next_bounds(bounds, max_leaf)).collect();
        }
        let max_weight = (0..self.classes()).map(|class| self.weight(class)).fold(0.0, f64::max);
        let (max_log_odds_change, max_hessian) = match self.link {
            Link::Identity | Link::Mean => {
                return before
                    .iter()
                    .map(|bounds| GradientBounds { gradient: bounds.gradient + max_leaf, hessian: 1.0 })
                    .collect();
            }
            Link::Logistic => (max_leaf, 0.25),
            Link::Softmax | Link::Shares => (2.0 * max_leaf, self.hessian_factor() / 4.0),
        };
        let growth = libm::exp(max_log_odds_change);
        let after = |bounds: &GradientBounds| GradientBounds {
            gradient: (bounds.gradient * growth).min(max_weight),
            hessian: (bounds.hessian * growth).min(max_weight * max_hessian),
        };
        before.iter().map(after).collect()
    }

    /// Returns the class probabilities for softmax, in the layout of [`stored_index`](super::softmax::stored_index).
    /// Returns `None` for the other losses, whose derivatives are computed directly from the raw scores.
    pub(crate) fn predictions(
        &self,
        scores: &[f64],
        interrupt: &Interrupt,
    ) -> Result<Option<Vec<f64>>, WorkError> {
        if self.link != Link::Softmax || self.outputs < 2 {
            return Ok(None);
        }
        let block_len = PROBABILITY_BLOCK_ROWS * self.outputs;
        let slice_len = (self.rows_per_check() * self.outputs).next_multiple_of(block_len);
        let mut probabilities = vec![0.0; scores.len().next_multiple_of(block_len)];
        for (scores, probabilities) in scores.chunks(slice_len).zip(probabilities.chunks_mut(slice_len)) {
            interrupt.check()?;
            let blocks = scores.par_chunks(block_len).zip(probabilities.par_chunks_mut(block_len));
            blocks
                .with_min_len(ROWS_PER_BATCH / block_len + 1)
                .for_each(|(scores, block)| _ = softmax_block(scores, block));
        }
        Ok(Some(probabilities))
    }

    /// Returns each row's [`SoftmaxNormalizer`], which replaces its probabilities if they take too much memory.
    pub(crate) fn normalizers(
        &self,
        scores: &[f64],
        interrupt: &Interrupt,
    ) -> Result<Vec<SoftmaxNormalizer>, WorkError> {
        let mut normalizers = Vec::with_capacity(scores.len() / self.outputs);
        for scores in scores.chunks(self.rows_per_check() * self.outputs) {
            interrupt.check()?;
            let done = normalizers.len();
            normalizers.resize(done + scores.len() / self.outputs, SoftmaxNormalizer::default());
            let block_len = PROBABILITY_BLOCK_ROWS * self.outputs;
            let blocks =
                normalizers[done..].par_chunks_mut(PROBABILITY_BLOCK_ROWS).zip(scores.par_chunks(block_len));
            let new_block = || vec![0.0; block_len];
            blocks.for_each_init(new_block, |block, (normalizers, scores)| {
                let (maxima, totals) = softmax_block(scores, block);
                for (lane, normalizer) in normalizers.iter_mut().enumerate() {
                    *normalizer = SoftmaxNormalizer { max: maxima[lane], total: totals[lane] };
                }
            });
        }
        Ok(normalizers)
    }

    /// Returns the number of rows whose raw scores are processed between two interrupt checks.
    pub(super) fn rows_per_check(&self) -> usize {
        SCORES_PER_CHECK.div_ceil(self.outputs)
    }

    /// Returns the negative gradient and the Hessian of output `k` for one row, without its sample weight.
    /// `predicted` is the probability of class `k` for softmax, and the raw score otherwise.
    #[inline]
    pub(crate) fn derivatives(&self, k: usize, y: f64, predicted: f64) -> (f64, f64) {
        match self.link {
            Link::Identity | Link::Mean => {
                self.loss.map_or((y - predicted, 1.0), |loss| loss.derivatives(y, predicted))
            }
            Link::Logistic => {
                let class = class_index(y, 2);
                derivatives(self.weight(class as usize), f64::from(class), probability(predicted))
            }
            Link::Softmax | Link::Shares => {
                self.softmax_derivatives(class_index(y, self.outputs) as usize, k, predicted)
            }
        }
    }

    /// Returns K / (K - 1), by which Friedman's multiclass step scales the diagonal of the Hessian because
    /// the K classes are updated together.
    pub(super) fn hessian_factor(&self) -> f64 {
        self.outputs as f64 / (self.outputs as f64 - 1.0)
    }

    /// Returns the negative gradient and the Hessian of output `k` for a row of `class`.
    #[inline]
    pub(super) fn softmax_derivatives(&self, class: usize, k: usize, p: f64) -> (f64, f64) {
        softmax::derivatives(self.weight(class), class == k, p, self.hessian_factor())
    }
}

/// Returns true if nearly all rows are in one class, or one class is far heavier than another.
fn is_imbalanced(class_rows: &[u64], weights: &[f64]) -> bool {
    let rows = class_rows.iter().sum::<u64>();
    let minority = rows - class_rows.iter().copied().max().unwrap_or(0);
    let heaviest = weights.iter().copied().fold(0.0, f64::max);
    (minority as f64) < MIN_PACKED_MINORITY * rows as f64
        || weights.iter().any(|weight| weight * MAX_PACKED_WEIGHT_RATIO < heaviest)
}

/// Returns the factor on the L2 penalty of a Tweedie deviance, which is 1 for a target without zeros.
///
/// The derivatives are relative to the mean, so a rare event has the weight of all the zeros around it. The factor makes the
/// penalty as strong as one event, as it is for a rare class. A higher power punishes low predictions more, and needs more.
fn event_weight(fit: &Fit, power: f64, rows: u64) -> Result<f64, WorkError> {
    let sample = fit.rows.shared_sample()?;
    let events = sample.y.iter().filter(|&&y| y > 0.0).count();
    let rows_per_event = (sample.y.len() + 1) as f64 / (events + 1) as f64;
    // A gradient sum is at most about the number of rows, so a far higher penalty would stop the fit from learning.
    Ok(libm::pow(rows_per_event, power).min(4.0 * rows as f64))
}

/// Returns the weighted mean of `(value, weight)` pairs, or `None` if they have no weight.
fn weighted_mean(pairs: &[(f64, f64)]) -> Option<f64> {
    let total = pairs.iter().map(|&(_, weight)| weight).sum::<f64>();
    (total > 0.0).then(|| pairs.iter().map(|&(value, weight)| value * (weight / total)).sum())
}

/// Returns the columns with a monotone constraint, each with its direction.
pub fn monotone_columns(params: &Params) -> impl Iterator<Item = (&str, i8)> {
    let columns = params
        .0
        .keys()
        .filter_map(|name| Some((name.strip_prefix("monotone.")?, params.int(name).signum() as i8)));
    columns.filter(|&(_, direction)| direction != 0)
}

/// Returns the direction of each encoded feature, or nothing if none is constrained. A column that preprocessing
/// left out cannot affect predictions, so it needs no constraint.
fn monotone_directions(fit: &Fit) -> Vec<i8> {
    let columns: BTreeMap<&str, i8> = monotone_columns(fit.params).collect();
    if columns.is_empty() {
        return Vec::new();
    }
    fit.rows.feature_names().iter().map(|name| columns.get(name.as_str()).copied().unwrap_or(0)).collect()
}
