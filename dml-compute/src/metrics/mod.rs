//! Evaluation metrics. Work units accumulate sufficient statistics in a [`Tally`], and tallies merge for any
//! partitioning of the rows. [`Metrics`] are computed from the merged tally, and a [`Report`] summarizes the
//! folds of a validation.
//!
//! Classification tallies are integers, so they do not depend on the merge order either. A metric is never
//! NaN. It is omitted where it is undefined: R² for a constant target, AUC for a single class, and every
//! metric for no rows.
//!
//! A training has further metrics, sample weights and decision thresholds. Its statistics
//! are kept per part of the validation rows; see [`Assessment`](crate::engine::Assessment).

mod auc;
mod baseline;
mod calibration;
mod classification;
mod confusion;
mod curves;
mod decision_weights;
mod gain;
mod interval;
mod jackknife;
mod labels;
mod leaderboard;
mod learning_curve;
mod live;
mod model_objective;
mod objective;
mod paired;
mod paired_panel;
mod paired_tally;
mod part;
mod permutation;
mod precision_recall;
mod ranking_loss;
mod rare_class;
mod regression;
mod report;
mod resolution;
mod sample;
mod scoring;
mod segments;
mod selection_loss;
mod threshold;
mod threshold_curve;
mod threshold_goal;
mod warnings;
mod weights;

use dml_core::Task;
use ndarray::ArrayView1;
use serde::{Deserialize, Serialize};

pub(crate) use baseline::BaselineTally;
pub use calibration::{CalibrationBin, CalibrationCurve};
pub use classification::ClassificationTally;
pub(crate) use classification::{MAX_AUC_CLASSES, argmax};
pub use curves::{Curves, RocCurve};
pub(crate) use decision_weights::DecisionTuner;
pub(crate) use gain::{GainTally, has_significant_gain};
pub(crate) use interval::wilson;
pub(crate) use jackknife::{JACKKNIFE_BLOCKS, weighted_intervals};
pub(crate) use labels::label_value;
#[doc(hidden)]
pub use labels::matching_class;
#[doc(hidden)]
pub use leaderboard::DEVIANCES;
pub use leaderboard::{OBJECTIVE_METRICS, heading, ranking_metrics, report_columns};
pub(crate) use learning_curve::LearningTally;
pub use learning_curve::{LearningCurve, LearningPoint};
#[doc(hidden)]
pub use live::LiveTally;
#[doc(hidden)]
pub use model_objective::ModelObjective;
pub(crate) use objective::{DEFAULT_TWEEDIE_POWER, deviance_metric, deviance_power, requested_power};
pub use paired::{PAIRED_BLOCKS, PairedDifference, paired_differences};
#[doc(hidden)]
pub use paired_panel::{MIN_PANEL, PanelValue, panel_differences, step_differences};
pub(crate) use paired_tally::PairedTally;
pub(crate) use part::PartTally;
pub use permutation::{PermutationImportance, PermutationTally};
pub use precision_recall::PrecisionRecallCurve;
pub(crate) use ranking_loss::RankingLoss;
#[doc(hidden)]
pub use rare_class::detects_rare_class;
pub(crate) use rare_class::probability_warning;
pub use regression::RegressionTally;
pub use report::{
    Confusion, MAX_CONFUSION, Metrics, Report, compare, leaderboard_columns, primary, rank, tie_breaker,
};
pub(crate) use resolution::{MAX_FULL_SCORES, ScoreResolution};
pub use sample::PredictionSample;
pub(crate) use scoring::{Scoring, ValidationSummary};
pub use segments::{Breakdown, Segment, SegmentScores, WeakSegment};
pub(crate) use segments::{Outcome, SegmentTally, weak_segments};
pub(crate) use selection_loss::SelectionLoss;
pub use threshold::DecisionThreshold;
pub(crate) use threshold::{decide, positive_class};
pub use threshold_curve::ThresholdCurve;
pub use threshold_goal::THRESHOLD_METRICS;
pub(crate) use threshold_goal::unknown_threshold;
#[doc(hidden)]
pub use threshold_goal::{COST, ThresholdGoal};
pub use warnings::baseline_warning;
pub(crate) use warnings::{leakage_warning, perfect_score_features};
pub(crate) use weights::{Weight, WeightScale};

use crate::learner::Scores;

/// Sufficient statistics of predictions and their true targets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Tally {
    /// Statistics for classification.
    Classification(ClassificationTally),
    /// Statistics for regression.
    Regression(RegressionTally),
}

impl Tally {
    /// Creates an empty tally. `classes` is ignored for regression.
    pub fn new(task: Task, classes: usize) -> Self {
        match task {
            Task::Classification => Self::Classification(ClassificationTally::new(classes)),
            Task::Regression => Self::Regression(RegressionTally::default()),
        }
    }

    /// Records predictions and their targets, given as values or class indices. Skips rows whose target is
    /// NaN or an invalid class index, and ignores scores for the wrong task.
    pub fn record(&mut self, scores: &Scores, truth: ArrayView1<f64>) {
        match (self, scores) {
            (Self::Classification(tally), Scores::Probabilities(rows)) => {
                rows.rows().into_iter().zip(truth).for_each(|(row, class)| tally.record(row, *class));
            }
            (Self::Regression(tally), Scores::Values(values)) => {
                values.iter().zip(truth).for_each(|(value, truth)| tally.record(*value, *truth));
            }
            (Self::Classification(_), Scores::Values(_))
            | (Self::Regression(_), Scores::Probabilities(_)) => {}
        }
    }

    /// Merges the tally of subsequent rows into this one.
    pub fn add(&mut self, next: Self) {
        match (self, next) {
            (Self::Classification(tally), Self::Classification(next)) => tally.add(next),
            (Self::Regression(tally), Self::Regression(next)) => tally.add(next),
            (Self::Classification(_), Self::Regression(_))
            | (Self::Regression(_), Self::Classification(_)) => {}
        }
    }

    /// Computes the metrics of all recorded rows.
    pub fn metrics(&self) -> Metrics {
        match self {
            Self::Classification(tally) => tally.metrics(),
            Self::Regression(tally) => tally.metrics(),
        }
    }
}

#[cfg(test)]
mod tests;
