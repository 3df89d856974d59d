//! The metrics of logged predictions. Unlike in training, the label is the one that was served, and there may be no probabilities.

use std::collections::BTreeMap;

use dml_core::Metric;

use super::{
    MAX_AUC_CLASSES, Metrics, ModelObjective, RegressionTally, Weight,
    auc::{ScoreHistogram, set_roc_auc},
    confusion::{ConfusionCounts, mean, square},
    interval,
    objective::ObjectiveLoss,
    precision_recall::average_precision,
};

/// Sufficient statistics of served predictions and their outcomes.
#[derive(Debug, Clone, Default)]
pub struct LiveTally {
    rows: u64,
    regression: RegressionTally,
    confusion: ConfusionCounts,
    /// The number of classes, including those that only outcomes have.
    classes: u32,
    /// The number of rows, the sum and the sum of squares of each loss.
    losses: BTreeMap<Metric, (u64, f64, f64)>,
    /// The scores of each class against the rest. With two classes, only those of the second.
    rankings: Vec<Ranking>,
    is_quantized: bool,
    omits_rankings: bool,
}

#[derive(Debug, Clone, Default)]
struct Ranking {
    exact: Vec<(f64, bool)>,
    histogram: ScoreHistogram,
}

impl LiveTally {
    /// Returns the number of recorded rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Records a regression's prediction.
    pub fn record_value(&mut self, value: f64, truth: f64) {
        self.rows += 1;
        self.regression.record(value, truth);
        self.record_loss(Metric::Mape, ((value - truth) / truth).abs());
        if truth >= 0.0 {
            self.record_loss(Metric::Rmsle, square(libm::log1p(value.max(0.0)) - libm::log1p(truth)));
        }
    }

    /// Like [`Self::record_value`], with the loss of an objective. Merged tallies must have the same one.
    pub fn record_value_for(&mut self, objective: &ModelObjective, value: f64, truth: f64) {
        self.record_value(value, truth);
        // Every regression has the other losses.
        if let Some(loss @ (ObjectiveLoss::Pinball { .. } | ObjectiveLoss::Deviance { .. })) = objective.loss
        {
            self.record_loss(loss.metric(), loss.of(value, truth));
        }
    }

    /// Records a classification. Of two classes, the second is the positive one.
    pub fn record_class(&mut self, predicted: u32, truth: u32, probabilities: &[f64]) {
        self.rows += 1;
        self.classes = self.classes.max(predicted.max(truth) + 1).max(probabilities.len() as u32);
        self.confusion.record(truth, predicted, 1);
        if probabilities.len() < 2 {
            return;
        }
        let is_binary = probabilities.len() == 2;
        let of_truth = probabilities.get(truth as usize).copied().unwrap_or(0.0);
        // scikit-learn clips at the same bound.
        self.record_loss(Metric::LogLoss, -libm::log(of_truth.max(f64::EPSILON)));
        let brier = 1.0 - 2.0 * of_truth + probabilities.iter().map(|p| square(*p)).sum::<f64>();
        self.record_loss(Metric::Brier, if is_binary { brier / 2.0 } else { brier });
        if self.omits_rankings || probabilities.len() > MAX_AUC_CLASSES {
            return;
        }
        let first = usize::from(is_binary);
        self.rankings.resize_with(probabilities.len() - first, Ranking::default);
        for (ranking, class) in self.rankings.iter_mut().zip(first..) {
            if self.is_quantized {
                ranking.histogram.record(probabilities[class], class == truth as usize);
            } else {
                ranking.exact.push((probabilities[class], class == truth as usize));
            }
        }
    }

    fn record_loss(&mut self, metric: Metric, loss: f64) {
        let (rows, sum, squares) = self.losses.entry(metric).or_default();
        *rows += 1;
        *sum += loss;
        *squares += square(loss);
    }

    /// Returns the number of scores that are kept one by one.
    pub fn exact_scores(&self) -> usize {
        self.rankings.iter().map(|ranking| ranking.exact.len()).sum()
    }

    /// Returns the number of occupied bins in the histograms of the scores.
    pub fn histogram_bins(&self) -> usize {
        self.rankings.iter().map(|ranking| ranking.histogram.levels()).sum()
    }

    /// Adds the rows of another tally. Either all the tallies that are merged must be quantized, or none.
    pub fn merge(&mut self, other: Self) {
        self.rows += other.rows;
        self.regression.add(other.regression);
        self.confusion.add(other.confusion);
        self.classes = self.classes.max(other.classes);
        for (metric, (rows, sum, squares)) in other.losses {
            let total = self.losses.entry(metric).or_default();
            *total = (total.0 + rows, total.1 + sum, total.2 + squares);
        }
        self.rankings.resize_with(self.rankings.len().max(other.rankings.len()), Ranking::default);
        for (own, other) in self.rankings.iter_mut().zip(other.rankings) {
            own.exact.extend(other.exact);
            own.histogram.add(other.histogram);
        }
    }

    /// Bounds the memory from now on, by computing ROC AUC and average precision from histograms.
    pub fn quantize(&mut self) {
        self.is_quantized = true;
        for Ranking { exact, histogram } in &mut self.rankings {
            std::mem::take(exact)
                .into_iter()
                .for_each(|(score, is_positive)| histogram.record(score, is_positive));
        }
    }

    /// Gives up ROC AUC and average precision, and their memory.
    pub fn omit_rankings(&mut self) {
        self.omits_rankings = true;
        self.rankings.clear();
    }

    /// Computes the metrics that are defined for all recorded rows.
    pub fn into_metrics(mut self) -> Metrics {
        let mut metrics = self.regression.metrics();
        metrics.rows = self.rows;
        let weights = self.confusion.unweighted_classes();
        let has_enough_rows = weights.has_enough_rows(self.classes);
        if self.classes > 0 {
            self.confusion.set_accuracy_metrics(&mut metrics, self.classes, &weights);
            self.confusion.set_retrieval_metrics(&mut metrics, (self.classes <= 2).then_some(1), &weights);
        }
        self.losses.retain(|_, (rows, ..)| *rows == self.rows);
        for (&metric, (rows, sum, squares)) in &self.losses {
            let rows = *rows as f64;
            let loss = sum / rows;
            let bounds = interval::normal(metric, loss, (squares / rows - square(loss)) / (rows - 1.0));
            let finish = |value: f64| if metric == Metric::Rmsle { value.sqrt() } else { value };
            metrics.set(metric, finish(loss));
            metrics.set_interval(metric, bounds.filter(|_| has_enough_rows).map(|bounds| bounds.map(finish)));
        }
        if self.losses.contains_key(&Metric::LogLoss) {
            self.set_ranking_metrics(&mut metrics, has_enough_rows);
        }
        metrics
    }

    fn set_ranking_metrics(&mut self, metrics: &mut Metrics, has_enough_rows: bool) {
        let exact: Vec<(f64, f64)> =
            self.rankings.iter_mut().filter_map(|ranking| areas(&mut ranking.exact)).collect();
        self.quantize();
        let histograms = self.rankings.iter().map(|ranking| &ranking.histogram);
        set_roc_auc(
            metrics,
            histograms.map(|roc| (roc, roc.totals().map(Weight::unweighted))),
            has_enough_rows,
        );
        if !exact.is_empty() {
            metrics.set(Metric::RocAuc, mean(exact.iter().map(|(roc, _)| *roc)));
        }
        if let [only] = self.rankings.as_slice()
            && let Some(precision) =
                exact.first().map(|(_, precision)| *precision).or_else(|| average_precision(&only.histogram))
        {
            let precision = precision.min(1.0);
            metrics.set(Metric::AveragePrecision, precision);
            metrics.set_interval(
                Metric::AveragePrecision,
                Some(interval::wilson(precision, only.histogram.totals()[1] as f64)),
            );
        }
    }
}

/// Returns the ROC AUC and the average precision, if there are both positive and negative rows.
fn areas(scores: &mut [(f64, bool)]) -> Option<(f64, f64)> {
    scores.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    let mut positives = 0.0;
    let mut negatives = 0.0;
    let mut ordered_pairs = 0.0;
    let mut precisions = 0.0;
    for tied in scores.chunk_by(|a, b| a.0 == b.0) {
        let hits = tied.iter().filter(|(_, is_positive)| *is_positive).count() as f64;
        let misses = tied.len() as f64 - hits;
        ordered_pairs += misses * (positives + hits / 2.0);
        positives += hits;
        negatives += misses;
        precisions += hits * positives / (positives + negatives);
    }
    (positives > 0.0 && negatives > 0.0)
        .then(|| (ordered_pairs / (positives * negatives), precisions / positives))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values in these tests are those of `sklearn.metrics`.
    fn assert_metrics(tally: LiveTally, expected: &[(&str, f64)], tolerance: f64) {
        let metrics = tally.into_metrics();
        for (name, value) in expected {
            assert!((metrics.values[*name] - value).abs() < tolerance, "{name}: {metrics:?}");
        }
    }

    #[test]
    fn a_served_threshold_and_close_or_tied_scores_match_scikit_learn() {
        let mut tally = LiveTally::default();
        for n in 0..200_u32 {
            let p = f64::from(n % 9 + 1) / 10.0 + f64::from(n % 4) * 1e-7;
            tally.record_class(u32::from(p > 0.25), u32::from(n * 7 % 11 <= n % 9), &[1.0 - p, p]);
        }
        let expected = [
            ("accuracy", 0.615),
            ("balanced_accuracy", 0.640437544107),
            ("macro_f1", 0.594470046083),
            ("mcc", 0.332359342161),
            ("log_loss", 0.583030027136),
            ("roc_auc", 0.767668111705),
            ("f1", 0.685714285714),
            ("precision", 0.545454545455),
            ("recall", 0.923076923077),
            ("brier", 0.1977500093),
            ("average_precision", 0.724383812716),
        ];
        assert_metrics(tally.clone(), &expected, 1e-10);
        tally.quantize();
        assert_eq!(tally.exact_scores(), 0);
        assert_metrics(tally, &expected, 0.05);
    }

    #[test]
    fn merged_tallies_have_the_metrics_of_all_rows() {
        for is_quantized in [false, true] {
            let [whole, mut first, second] = [0..90_u32, 0..40, 40..90].map(|rows| {
                let mut tally = LiveTally::default();
                for n in rows {
                    let p = f64::from(n % 9 + 1) / 10.0;
                    tally.record_class(u32::from(p > 0.5), u32::from(n % 7 <= n % 9), &[1.0 - p, p]);
                }
                if is_quantized {
                    tally.quantize();
                }
                tally
            });
            first.merge(second);
            let whole = whole.into_metrics().values;
            assert_metrics(
                first,
                &Vec::from_iter(whole.iter().map(|(name, value)| (name.as_str(), *value))),
                1e-12,
            );
        }
    }

    #[test]
    fn three_classes_match_scikit_learn() {
        let mut tally = LiveTally::default();
        for n in 0..100_u32 {
            let weights = [n % 3 + 1, n % 5 + 1, n % 7 + 1].map(f64::from);
            let total: f64 = weights.iter().sum();
            tally.record_class(n % 7 % 3, n % 5 % 3, &weights.map(|weight| weight / total));
        }
        let expected = [
            ("accuracy", 0.36),
            ("balanced_accuracy", 0.35),
            ("macro_f1", 0.343853675572),
            ("mcc", 0.024757481371),
            ("log_loss", 1.207561911467),
            ("roc_auc", 0.551284722222),
        ];
        assert_metrics(tally, &expected, 1e-10);
    }

    #[test]
    fn regression_matches_scikit_learn() {
        let mut tally = LiveTally::default();
        (1..50_u32).for_each(|n| tally.record_value(f64::from(n + n % 7), f64::from(n + 2)));
        let expected = [
            ("rmse", 2.2360679775),
            ("mae", 1.857142857143),
            ("r2", 0.975),
            ("mape", 0.101989680891),
            ("rmsle", 0.123211153382),
        ];
        assert_metrics(tally, &expected, 1e-10);
        assert!(LiveTally::default().into_metrics().values.is_empty());
    }
}
