//! The metrics of a model, summarized over the parts of its validation rows.
//!
//! A part is a cross-validation fold, or a hashed share of a holdout. A choice that is made on validation rows, such as
//! a threshold, is cross-fitted: each part is scored with the choice that is best on the other parts.

use std::ops::Range;

use dml_core::{Metric, Params, Recipe, Task, recipe::Threshold};

use super::{
    CalibrationCurve, DecisionThreshold, MAX_AUC_CLASSES, Metrics, PartTally, PrecisionRecallCurve, Report,
    RocCurve, ScoreResolution, ThresholdCurve, ThresholdGoal, Weight,
    auc::ScoreHistogram,
    jackknife,
    objective::ObjectiveLoss,
    threshold::{positive_class, tune},
};

/// The options that define the metrics of a model.
#[derive(Debug, Clone)]
pub(crate) struct Scoring {
    pub(super) task: Task,
    /// Number of probabilities per row.
    pub(super) classes: usize,
    /// The label of each class, possibly followed by one for unknown classes.
    pub(super) labels: Vec<String>,
    /// The positive class, if there are exactly two.
    pub(crate) positive: Option<usize>,
    pub(super) threshold: Option<Threshold>,
    /// The goal of the recipe's threshold, which remains after it has been [fixed](Self::with_threshold).
    pub(super) goal: Option<ThresholdGoal>,
    /// See [`Model::decision_weights`](crate::Model::decision_weights).
    pub(crate) decision_weights: Vec<f64>,
    pub(super) objective: Option<ObjectiveLoss>,
    has_threshold_curve: bool,
    pub(super) resolution: ScoreResolution,
}

/// The metrics and curves of all validation rows.
#[derive(Debug, Default)]
pub(crate) struct ValidationSummary {
    pub(crate) report: Report,
    pub(crate) parts: Vec<Metrics>,
    /// The fixed threshold, or the one that is tuned on all parts.
    pub(crate) threshold: Option<f64>,
    /// The threshold that has labeled each part, if it is tuned.
    pub(crate) part_thresholds: Vec<DecisionThreshold>,
    pub(crate) roc: Vec<RocCurve>,
    pub(crate) precision_recall: Vec<PrecisionRecallCurve>,
    pub(crate) calibration: Option<CalibrationCurve>,
    pub(crate) thresholds: Option<ThresholdCurve>,
}

impl Scoring {
    /// Takes the recipe and the objective from `params`. `classes` is empty for regression.
    pub(crate) fn new(task: Task, classes: &[String], params: &Params) -> Self {
        let recipe = Recipe::from_params(params);
        Self {
            task,
            classes: classes.len(),
            labels: classes.to_vec(),
            positive: positive_class(classes, recipe.positive.as_deref()),
            has_threshold_curve: !recipe.is_nested,
            goal: ThresholdGoal::of(recipe.threshold.as_ref()),
            threshold: recipe.threshold,
            decision_weights: Vec::new(),
            resolution: ScoreResolution::FULL,
            objective: ObjectiveLoss::from_params(params).filter(|_| task == Task::Regression),
        }
    }

    /// Replaces the recipe's threshold with a fixed one, or with none.
    pub(crate) fn with_threshold(self, probability: Option<f64>) -> Self {
        Self { threshold: probability.map(Threshold::Fixed), ..self }
    }

    pub(crate) fn with_resolution(self, resolution: ScoreResolution) -> Self {
        Self { resolution, ..self }
    }

    /// Reports all unknown classes as one more class with this label.
    pub(crate) fn with_unknown_class(mut self, label: &str) -> Self {
        self.labels.push(label.into());
        self
    }

    pub(crate) fn positive_label(&self) -> Option<&String> {
        self.labels.get(self.positive?)
    }

    /// Returns the classes that have ROC and precision-recall curves.
    pub(super) fn ranked_classes(&self) -> Range<usize> {
        match (self.positive, self.classes) {
            (Some(positive), _) => positive..positive + 1,
            (None, 3..=MAX_AUC_CLASSES) => 0..self.classes,
            (None, _) => 0..0,
        }
    }

    pub(super) fn fixed_threshold(&self) -> Option<DecisionThreshold> {
        let Some(Threshold::Fixed(probability)) = self.threshold else { return None };
        Some(DecisionThreshold { positive: self.positive?, probability })
    }

    /// Returns the positive class and the goal, if the threshold is to be tuned.
    pub(super) fn tuning(&self) -> Option<(usize, ThresholdGoal)> {
        self.positive.zip(self.goal).filter(|_| matches!(self.threshold, Some(Threshold::Tuned(_))))
    }

    /// Summarizes the metrics of one or more folds, whose rows have the weight `total`.
    pub(super) fn report(&self, folds: &[Metrics], total: Weight) -> Report {
        Metrics::summarize_weighted(folds, &self.labels, total.effective_rows())
    }

    /// Summarizes the parts as one test set of independent rows.
    pub(crate) fn summarize(&self, mut tallies: Vec<PartTally>) -> ValidationSummary {
        let tuned = self.cross_fit_threshold(&mut tallies, 1);
        let parts: Vec<Metrics> = tallies.iter().map(|tally| tally.metrics(self)).collect();
        let mut pooled = PartTally::new(self);
        tallies.into_iter().for_each(|tally| pooled.add(tally));
        let report = self.report(&[pooled.metrics(self)], pooled.weight());
        self.with_curves(report, parts, tuned, pooled)
    }

    /// Summarizes parts that each have `blocks` consecutive tallies, one for each block of the [`jackknife`]. A fold has
    /// blocks of its own, while the parts of a holdout share theirs.
    pub(crate) fn summarize_blocks(
        &self,
        mut tallies: Vec<PartTally>,
        blocks: usize,
        is_cross_validation: bool,
    ) -> ValidationSummary {
        let tuned = self.cross_fit_threshold(&mut tallies, blocks);
        let mut pooled = PartTally::new(self);
        let mut parts = Vec::new();
        for part in tallies.chunks(blocks) {
            let part = PartTally::new(self).with_all(part);
            parts.push(part.metrics(self));
            pooled.add(part);
        }
        if !is_cross_validation {
            let mut shared = vec![PartTally::new(self); blocks];
            for (at, tally) in tallies.into_iter().enumerate() {
                shared[at % blocks].add(tally);
            }
            tallies = shared;
        }
        let mut metrics = pooled.metrics(self);
        jackknife::set_intervals(
            &mut metrics,
            self,
            tallies,
            is_cross_validation,
            pooled.has_rare_class(self),
        );
        rebase_r2(&mut parts, &metrics);
        let mut report = self.report(&[metrics], pooled.weight());
        if is_cross_validation {
            report.std = self.report(&parts, pooled.weight()).std;
        }
        self.with_curves(report, parts, tuned, pooled)
    }

    fn with_curves(
        &self,
        report: Report,
        parts: Vec<Metrics>,
        tuned: Option<(f64, Vec<DecisionThreshold>)>,
        mut pooled: PartTally,
    ) -> ValidationSummary {
        let (tuned, part_thresholds) = tuned.unzip();
        let threshold = tuned.or(self.fixed_threshold().map(|threshold| threshold.probability));
        let mut summary = ValidationSummary { report, parts, threshold, ..ValidationSummary::default() };
        summary.part_thresholds = part_thresholds.unwrap_or_default();
        let rows = pooled.weight().rows;
        if let Some(statistics) = pooled.class_statistics() {
            let histogram = statistics.binary_histogram().filter(|_| self.has_threshold_curve);
            summary.thresholds = histogram.and_then(|scores| ThresholdCurve::new(scores, rows, threshold));
            summary.roc = statistics.roc_curves(self);
            summary.precision_recall = statistics.precision_recall_curves(self);
            summary.calibration = statistics.calibration(self);
        }
        summary
    }

    /// Labels each part by the threshold that is best on the others, and returns the one that is best on all, with those of
    /// the parts. A part has `blocks` consecutive tallies.
    pub(super) fn cross_fit_threshold(
        &self,
        tallies: &mut [PartTally],
        blocks: usize,
    ) -> Option<(f64, Vec<DecisionThreshold>)> {
        let (positive, goal) = self.tuning()?;
        let mut parts: Vec<_> = tallies.iter_mut().filter_map(PartTally::class_statistics).collect();
        let mut pooled = ScoreHistogram::default();
        for part in &parts {
            pooled.add(part.binary_histogram()?.clone());
        }
        let mut thresholds = Vec::new();
        for part in parts.chunks_mut(blocks) {
            let mut own = ScoreHistogram::default();
            for block in part.iter() {
                own.add(block.binary_histogram()?.clone());
            }
            let threshold = DecisionThreshold { positive, probability: tune(&pooled.without(&own), goal) };
            part.iter_mut().for_each(|block| block.relabel(threshold));
            thresholds.push(threshold);
        }
        Some((tune(&pooled, goal), thresholds))
    }
}

/// Relates the R² of each part to the variance of all targets, because that of a few rows can be almost 0.
pub(super) fn rebase_r2(parts: &mut [Metrics], pooled: &Metrics) {
    let Some((r2, rmse)) = pooled.score(Metric::R2).zip(pooled.score(Metric::Rmse)) else { return };
    for part in parts {
        if let Some(ratio) = part.score(Metric::Rmse).map(|own| own / rmse) {
            part.set(Metric::R2, 1.0 - (1.0 - r2) * ratio * ratio);
        }
    }
}
