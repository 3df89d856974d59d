//! The evaluation of a model, and the choice among several.

use std::{cmp::Ordering, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use crate::{
    engine::Evaluation,
    error::WorkError,
    forecast::ForecastSummary,
    metrics::{
        CalibrationCurve, Curves, DecisionThreshold, Metrics, PrecisionRecallCurve, Report, Scoring,
        ThresholdCurve, ValidationSummary, compare, rank,
    },
};

/// The result of an evaluation job. Its JSON form is that of
/// [`Evaluation`] plus [`Self::EXTRA_KEYS`], `baseline_margins`, `biases`, `thresholds`, `decision_weights` and `forecast`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Assessment {
    /// The metrics, feature importance and curves that every evaluation has.
    #[serde(flatten)]
    pub evaluation: Evaluation,
    /// The metrics of each fold, or of five hashed parts of a holdout that keep groups together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Metrics>,
    /// If the parts are periods, the mean prediction minus the mean target in each. For two classes, those are the probability
    /// and the share of the positive one, and more classes have no bias.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub biases: Vec<Option<f64>>,
    /// The metrics of the best constant prediction for the training rows, on the same test rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Report>,
    /// The gain over the baseline that is significant in a paired test, for the default loss and that of the objective.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub baseline_margins: BTreeMap<String, f64>,
    /// The mean number of boosting iterations over the folds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iterations: Option<u32>,
    /// The positive class of a binary target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positive: Option<String>,
    /// The decision threshold. If it is tuned, this one is best on all validation rows, while the metrics of each part
    /// use the one that is best on the other parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threshold: Option<f64>,
    /// The reliability curve of a classifier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calibration: Option<CalibrationCurve>,
    /// One precision-recall curve for each ROC curve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub precision_recall: Vec<PrecisionRecallCurve>,
    /// The confusion matrix of a binary classifier at other thresholds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thresholds: Option<ThresholdCurve>,
    /// The [decision weights](crate::Model::decision_weights) by class, which are cross-fitted like a tuned threshold.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub decision_weights: BTreeMap<String, f64>,
    /// How a forecaster has read its table. Its `baseline` is the seasonal naive forecast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<ForecastSummary>,
    /// It is not stored.
    #[serde(skip)]
    pub(crate) cross_fit: CrossFit,
}

/// The choices that each of [`Assessment::parts`] was scored with, which were fitted on the other parts. A list is empty
/// if that choice was not fitted.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct CrossFit {
    pub(crate) thresholds: Vec<DecisionThreshold>,
    pub(crate) decision_weights: Vec<Vec<f64>>,
    /// The positive weights of an ensemble's members, by their index in the training.
    pub(crate) member_weights: Vec<Vec<(u32, f64)>>,
    /// `true` if some of the scored rows stand for several.
    pub(crate) has_repeats: bool,
}

impl Assessment {
    /// The JSON keys that an [`Evaluation`] does not have.
    pub const EXTRA_KEYS: [&str; 7] =
        ["parts", "baseline", "iterations", "positive", "threshold", "calibration", "precision_recall"];

    /// Creates an assessment without the results that need the models or their training rows.
    pub(crate) fn new(scoring: &Scoring, summary: ValidationSummary, sample_fraction: Option<f64>) -> Self {
        let evaluation = Evaluation {
            report: summary.report.with_sample_fraction(sample_fraction),
            importance: None,
            permutation: None,
            curves: (!summary.roc.is_empty()).then(|| Curves { roc: summary.roc, ..Curves::default() }),
        };
        Self {
            parts: summary.parts,
            positive: scoring.positive_label().cloned(),
            threshold: summary.threshold,
            calibration: summary.calibration,
            precision_recall: summary.precision_recall,
            thresholds: summary.thresholds,
            cross_fit: CrossFit { thresholds: summary.part_thresholds, ..CrossFit::default() },
            ..Self::of(evaluation)
        }
    }

    /// Creates an assessment that adds nothing to an evaluation.
    pub(crate) fn of(evaluation: Evaluation) -> Self {
        Self {
            evaluation,
            parts: Vec::new(),
            biases: Vec::new(),
            baseline: None,
            baseline_margins: BTreeMap::new(),
            iterations: None,
            positive: None,
            threshold: None,
            calibration: None,
            precision_recall: Vec::new(),
            thresholds: None,
            decision_weights: BTreeMap::new(),
            forecast: None,
            cross_fit: CrossFit::default(),
        }
    }

    /// Parses the result of an evaluation job. That of an earlier recipe may lack all but the [`Evaluation`].
    pub fn from_json(bytes: &[u8]) -> Result<Self, WorkError> {
        serde_json::from_slice(bytes)
            .map_err(|error| WorkError::Corrupt { what: "a report", why: error.to_string() })
    }

    /// Serializes the assessment as the result of an evaluation job.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("an assessment is plain data")
    }

    /// Returns the metrics of all validation rows.
    pub fn report(&self) -> &Report {
        &self.evaluation.report
    }

    /// Returns the decision weights, if any, for a final model with these classes.
    pub(crate) fn decision_weights_for(&self, classes: &[String]) -> Option<Vec<f64>> {
        let weight = |class: &String| self.decision_weights.get(class).copied().unwrap_or(1.0);
        (!self.decision_weights.is_empty()).then(|| classes.iter().map(weight).collect())
    }

    /// Returns the mean of a metric over all parts but one, or `None` if none of them defines it.
    fn mean_without(&self, left_out: usize, metric: &str) -> Option<f64> {
        let others = self.parts.iter().enumerate().filter(|(index, _)| *index != left_out);
        self.mean_over_parts(others.filter_map(|(_, part)| Some((part, part.get(metric)?))))
    }

    /// Averages one value per part. Folds count equally, as in a report, and the parts of a holdout by their rows.
    fn mean_over_parts<'a>(&self, values: impl Iterator<Item = (&'a Metrics, f64)>) -> Option<f64> {
        let mut sum = 0.0;
        let mut total = 0.0;
        for (part, value) in values {
            let weight = if self.report().std.is_some() { 1.0 } else { part.rows as f64 };
            sum += weight * value;
            total += weight;
        }
        (total > 0.0).then(|| sum / total)
    }
}

/// Returns the index of the best candidate by [`rank`], or `None` if there is none. The first of equals wins.
pub fn winner(metric: &str, candidates: &[&Assessment]) -> Option<usize> {
    let value = |index: usize, name: &str| candidates[index].report().get(name);
    (0..candidates.len()).min_by(|a, b| rank(metric, |name| value(*a, name), |name| value(*b, name)))
}

/// Returns the report of the [`winner`] without the optimism of having been selected, or `None` if there are no
/// candidates. They must have been evaluated on the same splits.
///
/// Each part is scored by the candidate that is best on the other parts (Tsamardinos, Greasidou and Borboudakis 2018,
/// "Bootstrapping the out-of-sample predictions for efficient and accurate cross-validation"). The winner's metrics and
/// intervals move by the mean difference that this makes, so a clear winner keeps its report.
pub fn cross_fitted(metric: &str, candidates: &[&Assessment]) -> Option<Report> {
    let best = candidates[winner(metric, candidates)?];
    let comparable = candidates.iter().copied().filter(|candidate| candidate.parts.len() == best.parts.len());
    let choose = |part: usize| {
        let by_other_parts = |a: &&Assessment, b: &&Assessment| {
            rank(metric, |name| a.mean_without(part, name), |name| b.mean_without(part, name))
        };
        // The winner comes first, so that it keeps ties.
        &[best].into_iter().chain(comparable.clone()).min_by(by_other_parts).unwrap_or(best).parts[part]
    };
    let chosen: Vec<Metrics> = (0..best.parts.len()).map(|part| choose(part).clone()).collect();
    let own = best.report();
    if chosen == best.parts {
        return Some(own.clone());
    }

    let labels = own.confusion.as_ref().map_or(&[][..], |confusion| &confusion.labels);
    let summary = Metrics::summarize(&chosen, labels);
    let mut report = Report { confusion: summary.confusion, ..own.clone() };
    for name in own.metric_names() {
        // Differences, because the mean of a metric such as RMSE over small parts is not its value for the whole.
        let pairs = best.parts.iter().zip(&chosen);
        let differences = pairs.filter_map(|(own, chosen)| Some((own, chosen.get(name)? - own.get(name)?)));
        report.shift(name, best.mean_over_parts(differences).unwrap_or(0.0));
    }
    for (name, std) in report.std.iter_mut().flatten() {
        *std = summary.std.as_ref().and_then(|chosen| chosen.get(name)).copied().unwrap_or(*std);
    }
    // The best of a whole holdout need not be best in the mean over its parts. Selection never improves the score.
    let change = report.get(metric).zip(own.get(metric)).map(|(new, old)| compare(metric, new, old));
    Some(if change == Some(Ordering::Less) { own.clone() } else { report })
}
