//! The loss by which ensembles are compared if only their order of the rows matters.

use std::ops::Range;

use dml_core::{Metric, Params, Recipe, Task};

use super::{
    Scoring, ThresholdGoal, Weight,
    auc::{ScoreHistogram, level},
    confusion::{mean, square},
    precision_recall::average_precision,
};

/// The factor on the squared error of the probabilities, which decides between equal rankings.
const TIE_BREAK: f64 = 1e-6;

/// The distance of ROC AUC or of average precision from 1.
pub(crate) struct RankingLoss {
    metric: Metric,
    /// The classes whose probabilities it needs.
    pub(crate) classes: Range<usize>,
}

impl RankingLoss {
    /// Returns the loss that stands for `metric`, or `None` if a [`SelectionLoss`](super::SelectionLoss) does.
    pub(crate) fn new(metric: &str, classes: &[String], params: &Params) -> Option<Self> {
        let mut metric = Metric::from_name(metric).filter(|metric| !metric.is_loss())?;
        if ![Metric::RocAuc, Metric::AveragePrecision].contains(&metric) {
            // Only a tuned threshold turns a better order into better labels.
            ThresholdGoal::of(Recipe::from_params(params).threshold.as_ref())?;
            metric = ThresholdGoal::Metric(metric).ranking_metric()?;
        }
        let classes = Scoring::new(Task::Classification, classes, params).ranked_classes();
        (!classes.is_empty()).then_some(Self { metric, classes })
    }

    pub(crate) fn is_roc_auc(&self) -> bool {
        self.metric == Metric::RocAuc
    }

    /// Returns the loss of rows that are given by their class and weight. `scores` has each row's probabilities of
    /// [`Self::classes`].
    pub(crate) fn of(&self, rows: impl Iterator<Item = (usize, Weight)> + Clone, scores: &[f64]) -> f64 {
        let mut squares = 0.0;
        let mut total = 0.0;
        let mut values = Vec::new();
        for (at, ranked) in self.classes.clone().enumerate() {
            let mut levels = Vec::with_capacity(scores.len() / self.classes.len());
            for ((class, weight), scores) in rows.clone().zip(scores.chunks_exact(self.classes.len())) {
                levels.push((level(scores[at]), class == ranked, weight.sum));
                squares += weight.sum as f64 * square(scores[at] - f64::from(class == ranked));
                total += weight.sum as f64;
            }
            let histogram = ScoreHistogram::from_rows(levels);
            values.extend(if self.is_roc_auc() { histogram.area() } else { average_precision(&histogram) });
        }
        let value = if values.is_empty() { 0.0 } else { mean(values.into_iter()) };
        1.0 - value + TIE_BREAK * squares / total
    }
}
