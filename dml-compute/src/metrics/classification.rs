//! Sufficient statistics and metrics for classification.

use dml_core::Metric;
use ndarray::ArrayView1;
use serde::{Deserialize, Serialize};

use super::{
    Metrics, Weight,
    auc::{ScoreHistogram, set_roc_auc},
    confusion::ConfusionCounts,
    interval,
};

/// Maximum number of classes for which AUC is computed. Each class needs its own histogram.
pub(crate) const MAX_AUC_CLASSES: usize = 32;

/// Lower clipping bound for probabilities in the log loss.
const MIN_PROBABILITY: f64 = 1e-15;

/// Log losses are summed as integers in units of 2^-40, so the sum does not depend on the order.
const LOSS_UNIT: f64 = (1u64 << 40) as f64;

/// Sufficient statistics for classification: confusion counts, log loss sums and score histograms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ClassificationTally {
    classes: u32,
    rows: u64,
    confusion: ConfusionCounts,
    loss: u128,
    /// Sum of squared log losses, in the same units.
    loss_squared: u128,
    /// One-vs-rest histograms, one per class. With two classes, only that of the second.
    roc: Vec<ScoreHistogram>,
}

/// Returns the log loss for probability `p` of the true class, clipped to be finite.
pub(super) fn log_loss(p: f64) -> f64 {
    -libm::log(if p.is_nan() { MIN_PROBABILITY } else { p.clamp(MIN_PROBABILITY, 1.0) })
}

impl ClassificationTally {
    /// Creates an empty tally.
    pub fn new(classes: usize) -> Self {
        let curves = match classes {
            2 => 1,
            3..=MAX_AUC_CLASSES => classes,
            _ => 0,
        };
        Self {
            classes: classes as u32,
            rows: 0,
            confusion: ConfusionCounts::default(),
            loss: 0,
            loss_squared: 0,
            roc: vec![ScoreHistogram::default(); curves],
        }
    }

    /// Records a row's predicted probabilities and true class. The index `classes` represents any unknown
    /// class.
    pub(super) fn record(&mut self, probabilities: ArrayView1<f64>, class: f64) {
        if !(class >= 0.0 && class <= f64::from(self.classes)) || probabilities.len() < self.classes as usize
        {
            return;
        }
        let class = class as usize;
        self.rows += 1;
        self.confusion.record(class as u32, argmax(probabilities) as u32, 1);
        let loss = log_loss(probabilities.get(class).copied().unwrap_or(0.0));
        self.loss += (loss * LOSS_UNIT + 0.5) as u128;
        self.loss_squared += (loss * loss * LOSS_UNIT + 0.5) as u128;
        let first = if self.roc.len() == 1 { 1 } else { 0 };
        for (k, roc) in self.roc.iter_mut().enumerate() {
            roc.record(probabilities[first + k], class == first + k);
        }
    }

    pub(super) fn add(&mut self, next: Self) {
        self.rows += next.rows;
        self.loss += next.loss;
        self.loss_squared += next.loss_squared;
        self.confusion.add(next.confusion);
        self.roc.iter_mut().zip(next.roc).for_each(|(mine, next)| mine.add(next));
    }

    pub(super) fn metrics(&self) -> Metrics {
        let confusion = self.confusion.matrix(self.classes);
        let mut metrics = Metrics { rows: self.rows, confusion, ..Metrics::default() };
        if self.rows == 0 {
            return metrics;
        }
        let weights = self.confusion.unweighted_classes();
        self.confusion.set_accuracy_metrics(&mut metrics, self.classes, &weights);

        let has_enough_rows = weights.has_enough_rows(self.classes);
        let rows = self.rows as f64;
        let loss = self.loss as f64 / LOSS_UNIT / rows;
        metrics.set(Metric::LogLoss, loss);
        let variance = (self.loss_squared as f64 / LOSS_UNIT / rows - loss * loss) / (rows - 1.0);
        let interval = interval::normal(Metric::LogLoss, loss, variance);
        metrics.set_interval(Metric::LogLoss, interval.filter(|_| has_enough_rows));

        let histograms = self.roc.iter().map(|roc| (roc, roc.totals().map(Weight::unweighted)));
        set_roc_auc(&mut metrics, histograms, has_enough_rows);
        metrics
    }
}

/// Returns the class with the highest probability. Ties go to the first.
pub(crate) fn argmax(probabilities: ArrayView1<f64>) -> usize {
    let mut best = 0;
    for (class, p) in probabilities.iter().enumerate() {
        if *p > probabilities[best] || probabilities[best].is_nan() {
            best = class;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use ndarray::Array1;
    use proptest::prelude::*;

    use super::*;

    /// Generates a class count and rows of probabilities, each with a true class.
    fn rows() -> impl Strategy<Value = (usize, Vec<(Vec<f64>, usize)>)> {
        (2usize..5).prop_flat_map(|k| {
            let row = (proptest::collection::vec(0u32..9, k), 0..k).prop_map(|(weights, class)| {
                let sum = f64::from(weights.iter().sum::<u32>() + weights.len() as u32);
                (weights.into_iter().map(|w| f64::from(w + 1) / sum).collect(), class)
            });
            (Just(k), proptest::collection::vec(row, 1..40))
        })
    }

    fn tally(k: usize, rows: &[(Vec<f64>, usize)]) -> ClassificationTally {
        let mut tally = ClassificationTally::new(k);
        for (p, class) in rows {
            tally.record(Array1::from_vec(p.clone()).view(), *class as f64);
        }
        tally
    }

    proptest! {
        #[test]
        fn metrics_match_their_definitions((k, rows) in rows()) {
            let metrics = tally(k, &rows).metrics();
            let n = rows.len() as f64;
            let prediction = |p: &[f64]| (0..k).fold(0, |best, c| if p[c] > p[best] { c } else { best });
            let pairs: Vec<(usize, usize)> = rows.iter().map(|(p, class)| (*class, prediction(p))).collect();
            let count = |f: &dyn Fn(&(usize, usize)) -> bool| pairs.iter().filter(|pair| f(pair)).count() as f64;
            let mut recalls = vec![];
            let mut f1s = vec![];
            for c in 0..k {
                let tp = count(&|x| *x == (c, c));
                let actual = count(&|x| x.0 == c);
                let predicted = count(&|x| x.1 == c);
                if actual > 0.0 { recalls.push(tp / actual); }
                if actual + predicted > 0.0 {
                    let precision = tp / predicted.max(1.0);
                    let recall = tp / actual.max(1.0);
                    f1s.push(if tp > 0.0 { 2.0 * precision * recall / (precision + recall) } else { 0.0 });
                }
            }
            let average = |v: &[f64]| v.iter().sum::<f64>() / v.len() as f64;
            let loss = rows.iter().map(|(p, class)| -p[*class].ln()).sum::<f64>() / n;
            for (name, expected) in [
                ("accuracy", count(&|x| x.0 == x.1) / n),
                ("balanced_accuracy", average(&recalls)),
                ("macro_f1", average(&f1s)),
                ("log_loss", loss),
            ] {
                prop_assert!((metrics.get(name).unwrap() - expected).abs() < 1e-9, "{}", name);
            }
            let matrix = metrics.confusion.unwrap();
            prop_assert!((0..k).all(|t| (0..k).all(|g| matrix[t][g] as f64 == count(&|x| *x == (t, g)))));
        }

        #[test]
        fn tally_does_not_depend_on_partitioning((k, rows) in rows(), cut in 0usize..40) {
            let (left, right) = rows.split_at(cut.min(rows.len()));
            let mut forward = tally(k, left);
            let mut backward = tally(k, right);
            forward.add(tally(k, right));
            backward.add(tally(k, left));
            prop_assert_eq!(&forward, &tally(k, &rows));
            prop_assert_eq!(&forward, &backward);
        }
    }

    #[test]
    fn undefined_metrics_are_omitted() {
        let empty = ClassificationTally::new(3).metrics();
        assert!(empty.rows == 0 && empty.get("accuracy").is_none() && empty.get("roc_auc").is_none());
        let one = tally(2, &[(vec![0.25, 0.75], 1), (vec![0.5, 0.5], 1)]).metrics();
        assert_eq!((one.get("accuracy"), one.get("roc_auc")), (Some(0.5), None));
        assert_eq!(one.get("balanced_accuracy"), Some(0.5));
    }

    #[test]
    fn unknown_class_counts_as_wrong() {
        let metrics = tally(2, &[(vec![0.25, 0.75], 1), (vec![0.5, 0.5], 2)]).metrics();
        assert_eq!((metrics.rows, metrics.get("accuracy")), (2, Some(0.5)));
        assert_eq!(metrics.get("balanced_accuracy"), Some(0.5));
        assert!(metrics.get("log_loss").unwrap() > 17.0);
    }

    #[test]
    fn invalid_rows_are_tolerated() {
        let mut tally = ClassificationTally::new(2);
        for class in [f64::NAN, -1.0, 3.0, f64::INFINITY] {
            tally.record(Array1::from_vec(vec![0.5, 0.5]).view(), class);
        }
        assert_eq!(tally, ClassificationTally::new(2));
        tally.record(Array1::from_vec(vec![f64::NAN, 0.0]).view(), 1.0);
        tally.record(Array1::from_vec(vec![1.0, 0.0]).view(), 0.0);
        let metrics = tally.metrics();
        assert_eq!(metrics.get("accuracy"), Some(1.0));
        assert!((metrics.get("log_loss").unwrap() - 0.5 * 1e15f64.ln()).abs() < 1e-9);
    }
}
