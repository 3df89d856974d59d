//! Weighted sufficient statistics and metrics of one part of the validation rows.

use dml_core::{Metric, Task};
use ndarray::ArrayView1;
use serde::{Deserialize, Serialize};

use super::{
    COST, CalibrationCurve, DecisionThreshold, Metrics, PrecisionRecallCurve, RegressionTally, RocCurve,
    Scoring, ThresholdGoal, argmax,
    auc::{ScoreHistogram, set_roc_auc},
    classification::log_loss,
    confusion::{ClassWeights, ConfusionCounts, mean, square},
    interval,
    objective::ObjectiveLoss,
    precision_recall::average_precision,
    threshold::{confusion_at, decide},
    weights::{MeanLoss, Weight},
};
use crate::learner::Scores;

/// The counterpart of [`Tally`](super::Tally) with sample weights and all metrics. Losses are floating-point sums, so tallies must
/// be merged in a fixed order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum PartTally {
    Classification(ClassStatistics),
    Regression(ValueStatistics),
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClassStatistics {
    weights: ClassWeights,
    confusion: ConfusionCounts,
    /// The confusion matrix that is reported, which counts rows regardless of their weights.
    row_confusion: ConfusionCounts,
    log_loss: MeanLoss,
    brier: MeanLoss,
    /// One histogram for each of [`Scoring::ranked_classes`].
    histograms: Vec<ScoreHistogram>,
    /// The unweighted histogram of the positive class, if the threshold is tuned.
    row_histogram: ScoreHistogram,
    /// The highest probability of each row, and whether its class is right. Empty for a binary target.
    top_label: ScoreHistogram,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ValueStatistics {
    weight: Weight,
    errors: RegressionTally,
    objective: MeanLoss,
}

impl PartTally {
    pub(crate) fn new(scoring: &Scoring) -> Self {
        match scoring.task {
            Task::Regression => Self::Regression(ValueStatistics::default()),
            Task::Classification => Self::Classification(ClassStatistics {
                histograms: vec![ScoreHistogram::default(); scoring.ranked_classes().len()],
                ..ClassStatistics::default()
            }),
        }
    }

    /// Records one row of `scores` with its target value or class index, unless that is NaN. An index past the classes
    /// represents any unknown class.
    pub(crate) fn record(
        &mut self,
        scoring: &Scoring,
        scores: &Scores,
        row: usize,
        truth: f64,
        weight: Weight,
    ) {
        match (self, scores) {
            _ if !truth.is_finite() => {}
            (Self::Classification(statistics), Scores::Probabilities(p)) => {
                statistics.record(scoring, p.row(row), truth as usize, weight);
            }
            (Self::Regression(statistics), Scores::Values(values)) => {
                statistics.weight.add(weight);
                statistics.errors.record_weighted(values[row], truth, weight.sum);
                if let Some(objective) = scoring.objective {
                    statistics.objective.record(objective.of(values[row], truth), weight);
                }
            }
            (Self::Classification(_), Scores::Values(_))
            | (Self::Regression(_), Scores::Probabilities(_)) => {}
        }
    }

    /// Merges the tally of subsequent rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        match (self, next) {
            (Self::Classification(statistics), Self::Classification(next)) => statistics.add(next),
            (Self::Regression(statistics), Self::Regression(next)) => {
                statistics.weight.add(next.weight);
                statistics.errors.add(next.errors);
                statistics.objective.add(next.objective);
            }
            (Self::Classification(_), Self::Regression(_))
            | (Self::Regression(_), Self::Classification(_)) => {}
        }
    }

    pub(crate) fn metrics(&self, scoring: &Scoring) -> Metrics {
        match self {
            Self::Classification(statistics) => statistics.metrics(scoring),
            Self::Regression(statistics) => statistics.metrics(scoring.objective),
        }
    }

    /// Returns this tally merged with `others`.
    pub(super) fn with_all<'a>(mut self, others: impl IntoIterator<Item = &'a Self>) -> Self {
        for other in others {
            self.add(other.clone());
        }
        self
    }

    /// Returns `true` if a class has too few rows for normal approximations.
    pub(super) fn has_rare_class(&self, scoring: &Scoring) -> bool {
        matches!(self, Self::Classification(statistics) if !statistics.weights.has_enough_rows(scoring.classes as u32))
    }

    /// Returns the weight of all recorded rows.
    pub(crate) fn weight(&self) -> Weight {
        match self {
            Self::Classification(statistics) => statistics.weights.total(),
            Self::Regression(statistics) => statistics.weight,
        }
    }

    pub(super) fn class_statistics(&mut self) -> Option<&mut ClassStatistics> {
        match self {
            Self::Classification(statistics) => Some(statistics),
            Self::Regression(_) => None,
        }
    }
}

impl ValueStatistics {
    fn metrics(&self, objective: Option<ObjectiveLoss>) -> Metrics {
        let mut metrics = self.errors.weighted_metrics(self.weight);
        if let Some(objective) = objective.filter(|objective| *objective != ObjectiveLoss::Absolute) {
            let (loss, variance) = self.objective.estimate(self.weight);
            let metric = objective.metric();
            let bounds = interval::normal(metric, loss, variance);
            metrics.set(metric, objective.to_metric(loss));
            metrics.set_interval(metric, bounds.map(|bounds| bounds.map(|bound| objective.to_metric(bound))));
        }
        metrics
    }
}

impl ClassStatistics {
    fn record(&mut self, scoring: &Scoring, p: ArrayView1<f64>, class: usize, weight: Weight) {
        let prediction = decide(p, scoring.fixed_threshold(), &scoring.decision_weights);
        self.record_decision(scoring, p, prediction, class, weight);
    }

    pub(super) fn record_decision(
        &mut self,
        scoring: &Scoring,
        p: ArrayView1<f64>,
        prediction: usize,
        class: usize,
        weight: Weight,
    ) {
        self.weights.record(class as u32, weight);
        self.confusion.record(class as u32, prediction as u32, weight.sum);
        self.row_confusion.record(class as u32, prediction as u32, weight.rows);
        let p_true = p.get(class).copied().unwrap_or(0.0);
        self.log_loss.record(log_loss(p_true), weight);
        let others = p.iter().enumerate().filter(|(other, _)| *other != class).map(|(_, p)| square(*p));
        let brier = square(1.0 - p_true) + others.sum::<f64>();
        // Both classes of a binary target have the same squared error, and by convention it counts once.
        self.brier.record(if scoring.positive.is_some() { brier / 2.0 } else { brier }, weight);
        if scoring.positive.is_none() && !p.is_empty() {
            let top = argmax(p);
            self.top_label.record_level(scoring.resolution.level(p[top]), top == class, weight.sum);
        }
        if class >= p.len() {
            // The model has no score for an unknown class, so rankings leave the row out.
            return;
        }
        for (ranked, histogram) in scoring.ranked_classes().zip(&mut self.histograms) {
            histogram.record_level(scoring.resolution.level(p[ranked]), class == ranked, weight.sum);
        }
        if let Some((positive, _)) = scoring.tuning() {
            self.row_histogram.record_weighted(p[positive], class == positive, weight.rows);
        }
    }

    fn add(&mut self, next: Self) {
        self.weights.add(next.weights);
        self.confusion.add(next.confusion);
        self.row_confusion.add(next.row_confusion);
        self.log_loss.add(next.log_loss);
        self.brier.add(next.brier);
        self.histograms.iter_mut().zip(next.histograms).for_each(|(mine, next)| mine.add(next));
        self.row_histogram.add(next.row_histogram);
        self.top_label.add(next.top_label);
    }

    /// Returns the histogram of the positive class of a binary target.
    pub(super) fn binary_histogram(&self) -> Option<&ScoreHistogram> {
        self.histograms.first().filter(|_| self.histograms.len() == 1)
    }

    /// Replaces the predicted labels with those at a tuned threshold.
    pub(super) fn relabel(&mut self, threshold: DecisionThreshold) {
        if let Some(histogram) = self.binary_histogram() {
            self.confusion = confusion_at(histogram, threshold);
            self.row_confusion = confusion_at(&self.row_histogram, threshold);
        }
    }

    fn metrics(&self, scoring: &Scoring) -> Metrics {
        let classes = scoring.labels.len() as u32;
        let total = self.weights.total();
        let confusion = self.row_confusion.matrix(classes);
        let mut metrics = Metrics { rows: total.rows, confusion, ..Metrics::default() };
        if total.rows == 0 {
            return metrics;
        }
        let positive = scoring.positive.map(|class| class as u32);
        self.confusion.set_accuracy_metrics(&mut metrics, classes, &self.weights);
        self.confusion.set_retrieval_metrics(&mut metrics, positive, &self.weights);
        if let Some((positive, ThresholdGoal::Cost(costs))) = positive.zip(scoring.goal) {
            let counts = self.confusion.class_counts().remove(&positive).unwrap_or_default();
            metrics.values.insert(COST.into(), counts.cost(costs) / total.sum as f64);
        }

        let has_enough_rows = self.weights.has_enough_rows(classes);
        let has_loss_intervals = has_enough_rows || self.weights.has_two_large_classes();
        for (metric, loss) in [(Metric::LogLoss, self.log_loss), (Metric::Brier, self.brier)] {
            let (loss, variance) = loss.estimate(total);
            let interval = interval::normal(metric, loss, variance);
            metrics.set(metric, loss);
            metrics.set_interval(metric, interval.filter(|_| has_loss_intervals));
        }

        let sides = |class: u32| [self.weights.sum(|other| other != class), self.weights.of(class)];
        let ranked = scoring.ranked_classes().map(|class| sides(class as u32));
        set_roc_auc(&mut metrics, self.histograms.iter().zip(ranked), has_enough_rows);
        let precision = mean(self.histograms.iter().filter_map(average_precision));
        metrics.set(Metric::AveragePrecision, precision);
        if let Some(positive) = positive.filter(|_| precision.is_finite()) {
            // A mean of proportions over the positive rows varies about as much as one proportion does.
            let interval = interval::wilson(precision, self.weights.of(positive).effective_rows());
            metrics.set_interval(Metric::AveragePrecision, Some(interval));
        }
        metrics
    }

    pub(super) fn roc_curves(&self, scoring: &Scoring) -> Vec<RocCurve> {
        self.labeled_histograms(scoring).filter_map(|(class, histogram)| histogram.curve(class)).collect()
    }

    pub(super) fn precision_recall_curves(&self, scoring: &Scoring) -> Vec<PrecisionRecallCurve> {
        let histograms = self.labeled_histograms(scoring);
        histograms.filter_map(|(class, histogram)| PrecisionRecallCurve::new(class, histogram)).collect()
    }

    pub(super) fn calibration(&self, scoring: &Scoring) -> Option<CalibrationCurve> {
        let histogram = self.binary_histogram().unwrap_or(&self.top_label);
        CalibrationCurve::new(scoring.positive_label(), histogram, self.weights.total())
    }

    fn labeled_histograms<'a>(
        &'a self,
        scoring: &'a Scoring,
    ) -> impl Iterator<Item = (&'a str, &'a ScoreHistogram)> {
        scoring.ranked_classes().map(|class| scoring.labels[class].as_str()).zip(&self.histograms)
    }
}
