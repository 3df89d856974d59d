//! Weighted confusion counts, and the metrics that depend only on predicted labels.

use std::collections::BTreeMap;

use dml_core::Metric;
use serde::{Deserialize, Serialize};

use super::{MAX_CONFUSION, Metrics, interval, weights::Weight};

/// Minimum number of rows per class for normal approximations, by the usual rule of thumb.
const MIN_ROWS_PER_CLASS: f64 = 30.0;

/// Counts or integer weights by true class, then predicted class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ConfusionCounts(BTreeMap<u32, BTreeMap<u32, u64>>);

/// The weight of each true class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClassWeights(BTreeMap<u32, Weight>);

/// The counts of one class against the rest.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClassCounts {
    pub(super) hits: f64,
    pub(super) actual: f64,
    pub(super) predicted: f64,
}

impl ClassCounts {
    /// Returns the precision, which is 0 if the class is never predicted.
    pub(super) fn precision(self) -> f64 {
        self.hits / self.predicted.max(1.0)
    }

    pub(super) fn recall(self) -> f64 {
        self.hits / self.actual
    }

    pub(super) fn f1(self) -> f64 {
        2.0 * self.hits / self.f1_denominator()
    }

    /// Returns the total cost, given that of a false positive and that of a false negative.
    pub(super) fn cost(self, [false_positive, false_negative]: [f64; 2]) -> f64 {
        false_positive * (self.predicted - self.hits) + false_negative * (self.actual - self.hits)
    }

    fn f1_denominator(self) -> f64 {
        self.actual + self.predicted
    }
}

/// Returns the Matthews correlation coefficient (for several classes, Gorodkin 2004), or 0 if the true or the predicted
/// class is constant.
pub(super) fn matthews_correlation(classes: &[ClassCounts]) -> f64 {
    let sum = |term: &dyn Fn(&ClassCounts) -> f64| classes.iter().map(term).sum::<f64>();
    let total = sum(&|class| class.actual);
    let covariance = sum(&|class| class.hits * total - class.actual * class.predicted);
    let actual = sum(&|class| class.actual * (total - class.actual));
    let predicted = sum(&|class| class.predicted * (total - class.predicted));
    if actual > 0.0 && predicted > 0.0 { covariance / (actual * predicted).sqrt() } else { 0.0 }
}

impl ClassWeights {
    pub(super) fn record(&mut self, class: u32, weight: Weight) {
        self.0.entry(class).or_default().add(weight);
    }

    pub(super) fn add(&mut self, next: Self) {
        next.0.into_iter().for_each(|(class, weight)| self.record(class, weight));
    }

    pub(super) fn of(&self, class: u32) -> Weight {
        self.0.get(&class).copied().unwrap_or_default()
    }

    /// Returns the total weight of the classes for which `is_included` is `true`.
    pub(super) fn sum(&self, is_included: impl Fn(u32) -> bool) -> Weight {
        let mut sum = Weight::default();
        self.0.iter().filter(|(class, _)| is_included(**class)).for_each(|(_, weight)| sum.add(*weight));
        sum
    }

    pub(super) fn total(&self) -> Weight {
        self.sum(|_| true)
    }

    /// Returns `true` if each of the first `classes` classes has enough rows for normal approximations.
    pub(super) fn has_enough_rows(&self, classes: u32) -> bool {
        (0..classes).all(|class| self.of(class).effective_rows() >= MIN_ROWS_PER_CLASS)
    }

    /// Returns `true` if two classes have enough rows. A mean loss then does not rest on the few rows of a rare one.
    pub(super) fn has_two_large_classes(&self) -> bool {
        self.0.values().filter(|class| class.effective_rows() >= MIN_ROWS_PER_CLASS).count() >= 2
    }
}

impl ConfusionCounts {
    pub(super) fn record(&mut self, truth: u32, prediction: u32, count: u64) {
        if count > 0 {
            *self.0.entry(truth).or_default().entry(prediction).or_default() += count;
        }
    }

    pub(super) fn add(&mut self, next: Self) {
        next.cells().for_each(|(truth, prediction, count)| self.record(truth, prediction, count));
    }

    /// Returns the weights of the classes, given that these are counts of unweighted rows.
    pub(super) fn unweighted_classes(&self) -> ClassWeights {
        let mut weights = ClassWeights::default();
        self.cells().for_each(|(truth, _, rows)| weights.record(truth, Weight::unweighted(rows)));
        weights
    }

    /// Returns the dense matrix, or `None` for more than [`MAX_CONFUSION`] classes.
    pub(super) fn matrix(&self, classes: u32) -> Option<Vec<Vec<u64>>> {
        let cell = |truth, prediction| self.0.get(&truth).and_then(|row| row.get(&prediction)).copied();
        let row = |truth| (0..classes).map(|prediction| cell(truth, prediction).unwrap_or(0)).collect();
        (classes as usize <= MAX_CONFUSION).then(|| (0..classes).map(row).collect())
    }

    /// Stores accuracy, balanced accuracy and macro F1. There must be at least one row.
    pub(super) fn set_accuracy_metrics(&self, metrics: &mut Metrics, classes: u32, weights: &ClassWeights) {
        let counts = self.class_counts();
        let total = weights.total();
        let weight = total.sum as f64;
        let accuracy = counts.values().map(|class| class.hits).sum::<f64>() / weight;
        let accuracy = accuracy.min(1.0);
        metrics.set(Metric::Accuracy, accuracy);
        metrics.set_interval(Metric::Accuracy, Some(interval::wilson(accuracy, total.effective_rows())));

        let present = counts.iter().filter(|(_, counts)| counts.actual > 0.0);
        let recalls: Vec<(f64, f64)> =
            present.map(|(class, counts)| (counts.recall(), weights.of(*class).effective_rows())).collect();
        metrics.set(Metric::BalancedAccuracy, mean(recalls.iter().map(|(recall, _)| *recall)));
        metrics.set_interval(Metric::BalancedAccuracy, interval::mean_of_proportions(&recalls));

        let seen = counts.range(..classes).map(|(_, counts)| counts.f1());
        let macro_f1 = mean(seen.clone());
        metrics.set(Metric::MacroF1, macro_f1);
        // Gradient of the sum of per-class F1 scores with respect to a cell's share of the confusion matrix.
        let gradient = |truth: u32, prediction: u32| {
            let hit = if truth == prediction { 2.0 / counts[&truth].f1_denominator() } else { 0.0 };
            let dilution = |class| counts[&class].f1() / counts[&class].f1_denominator();
            weight * (hit - dilution(truth) - dilution(prediction))
        };
        let spread = self.cells().map(|(truth, prediction, count)| {
            count as f64 * weights.of(truth).per_effective_row() * square(gradient(truth, prediction))
        });
        let variance = spread.sum::<f64>()
            / square(seen.count() as f64)
            / (weight * (weight - total.per_effective_row()));
        let interval = interval::normal(Metric::MacroF1, macro_f1, variance);
        metrics.set_interval(Metric::MacroF1, interval.filter(|_| weights.has_enough_rows(classes)));
    }

    /// Stores MCC, and the precision, recall and F1 of the `positive` class. Without one, precision and recall are
    /// averaged over the classes that occur or are predicted.
    pub(super) fn set_retrieval_metrics(
        &self,
        metrics: &mut Metrics,
        positive: Option<u32>,
        weights: &ClassWeights,
    ) {
        let by_class = self.class_counts();
        let all: Vec<ClassCounts> = by_class.values().copied().collect();
        // A fold that has one class, and predicts only that, must not count as 0 in the mean over the folds.
        if all.len() > 1 {
            metrics.set(Metric::Mcc, matthews_correlation(&all));
        }
        let Some(positive) = positive else {
            metrics.set(Metric::Precision, mean(all.iter().map(|class| class.precision())));
            metrics.set(Metric::Recall, mean(all.iter().map(|class| class.hits / class.actual.max(1.0))));
            return;
        };
        let Some(&counts) = by_class.get(&positive) else { return };
        // The Wilson interval for the hits among some positive rows and the false positives.
        let share_of_hits = |positives: f64| {
            let negatives = counts.predicted - counts.hits;
            let squares = positives * weights.of(positive).per_effective_row()
                + negatives * weights.sum(|class| class != positive).per_effective_row();
            let total = positives + negatives;
            (total > 0.0).then(|| interval::wilson(counts.hits / total, total * total / squares))
        };
        metrics.set(Metric::Precision, counts.precision());
        metrics.set_interval(Metric::Precision, share_of_hits(counts.hits));
        metrics.set(Metric::Recall, counts.recall());
        let recalls = (counts.actual > 0.0).then(|| (counts.recall(), weights.of(positive).effective_rows()));
        metrics.set_interval(Metric::Recall, recalls.map(|(recall, rows)| interval::wilson(recall, rows)));
        metrics.set(Metric::F1, counts.f1());
        // F1 is an increasing function of the Jaccard index, which is a proportion.
        let jaccard = share_of_hits(counts.actual);
        let interval = jaccard.map(|bounds| bounds.map(|index| 2.0 * index / (1.0 + index)));
        metrics.set_interval(Metric::F1, interval);
    }

    /// Returns the counts of each class that occurs or is predicted.
    pub(super) fn class_counts(&self) -> BTreeMap<u32, ClassCounts> {
        let mut classes: BTreeMap<u32, ClassCounts> = BTreeMap::new();
        for (truth, prediction, count) in self.cells() {
            classes.entry(prediction).or_default().predicted += count as f64;
            let class = classes.entry(truth).or_default();
            class.actual += count as f64;
            if truth == prediction {
                class.hits = count as f64;
            }
        }
        classes
    }

    fn cells(&self) -> impl Iterator<Item = (u32, u32, u64)> {
        self.0
            .iter()
            .flat_map(|(truth, row)| row.iter().map(|(prediction, count)| (*truth, *prediction, *count)))
    }
}

pub(super) fn square(value: f64) -> f64 {
    value * value
}

/// Returns the mean, or NaN if there are no values.
pub(super) fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, n) = values.fold((0.0, 0.0), |(sum, n), v| (sum + v, n + 1.0));
    sum / n
}
