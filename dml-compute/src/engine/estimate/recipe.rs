//! Memory estimates for the stages that follow validation.

use dml_core::{Effort, Metric, ModelSpec, Params, Recipe, TrainingSpec};

use super::{BASE_BYTES, FOLD_BYTES, MemoryEstimator};
use crate::{
    engine::{
        evaluation::assess::MAX_DECISION_SCORES,
        selection::{
            calibrate::sample_bytes,
            ensemble_selection::MAX_BYTES,
            select::{MAX_ROWS, MAX_SCORES},
        },
        trial_sample::TrialSample,
    },
    memory::GROWTH,
};

/// The most copies of a member at one time while models are combined: in a file, embedded in a model, and decoded from that.
const MEMBER_COPIES: f64 = 3.0;

impl MemoryEstimator<'_> {
    /// Returns the estimate for the jobs that copy the rows of the trials. Their reduce step holds all parts and the whole.
    pub fn sample(&self, training: &TrainingSpec) -> u64 {
        match self.sample_bytes(training) {
            0 => 0,
            bytes => self.prepare(training) + (1 + GROWTH as u64) * bytes,
        }
    }

    pub(super) fn sample_bytes(&self, training: &TrainingSpec) -> u64 {
        if training.prepare.units <= 1 {
            return 0;
        }
        TrialSample::expected_bytes(self.dataset, &training.recipe()).unwrap_or(0.0) as u64
    }

    /// Returns the estimate for the job that selects the winner or fits the weights of the ensemble.
    pub fn select(&self, training: &TrainingSpec) -> u64 {
        let candidates = &training.models[..training.candidate_count()];
        let columns = training.problem.features.len() as f64;
        let reports = candidates.len() as f64 * (FOLD_BYTES + 256.0 * columns);
        if training.ensemble_index().is_none() {
            return (BASE_BYTES + reports) as u64;
        }
        // A row has its scores, its target, its weight and the input of the selection.
        let classes = self.table(training).shape.classes.max(1) as f64;
        let rows = f64::min(self.dataset.rows.min(MAX_ROWS as u64) as f64, MAX_SCORES as f64 / classes);
        // A metric of the order may add a copy of the scores.
        let is_ranked = matches!(
            training.metric.as_deref().and_then(Metric::from_name),
            Some(Metric::RocAuc | Metric::AveragePrecision)
        );
        let copy = if is_ranked { 8.0 * rows * classes } else { 0.0 };
        let predictions = (1.0 + GROWTH) * 8.0 * rows * (classes + 3.0) + copy;
        let predicting = candidates
            .iter()
            .map(|model| self.evaluate(training, model).max(self.calibrate(training, model)))
            .max()
            .unwrap_or(0);
        predicting.saturating_add((reports + (candidates.len() + 1) as f64 * predictions) as u64)
    }

    /// Returns the bytes of the predictions on which a model's decision weights are tuned, if it gets any.
    pub(super) fn decision_scores(&self, params: &Params, classes: usize) -> Option<f64> {
        Recipe::from_params(params).decision_metric()?;
        let rows = self.dataset.rows.min((MAX_DECISION_SCORES / classes.max(1)) as u64);
        Some((1.0 + GROWTH) * 8.0 * rows as f64 * (classes + 3) as f64)
    }

    /// Returns the estimate for calibrating a model's prediction intervals, or 0 if it gets none.
    pub(super) fn calibrate(&self, training: &TrainingSpec, model: &ModelSpec) -> u64 {
        if !training.has_intervals() {
            return 0;
        }
        // The final model and the last state of its fit stay in memory while the validation models predict.
        let fit = self.fit_estimate(&self.table(training), &model.kind, &model.params, model.plan);
        let sample = sample_bytes(self.dataset.rows, training.problem.features.len());
        self.evaluate(training, model).saturating_add((fit.model + fit.loaded) as u64).saturating_add(sample)
    }

    /// Returns the estimate for the job that produces the final model with this index.
    pub fn finish(&self, training: &TrainingSpec, index: usize) -> u64 {
        let table = self.table(training);
        let recipe = training.recipe();
        let is_bagged = recipe.effort == Effort::Best && recipe.race.is_none();
        let models_per_bag = if is_bagged { training.validation_splits().len() as f64 } else { 1.0 };
        let bytes = |model: &ModelSpec| {
            models_per_bag * self.fit_estimate(&table, &model.kind, &model.params, model.plan).model
        };
        if training.ensemble_index() == Some(index) {
            let sizes = || training.models[..index].iter().map(bytes);
            let members = sizes().sum::<f64>().min(sizes().fold(MAX_BYTES as f64, f64::max));
            let combining = (BASE_BYTES + MEMBER_COPIES * members) as u64;
            // After a holdout, each member predicts a sample beside the ensemble and its decoded members.
            let is_holdout = training.validation_splits().len() == 1;
            let predicting = training.models[..index].iter().map(|model| self.calibrate(training, model));
            let predicting = predicting.max().filter(|_| is_holdout).unwrap_or(0);
            return combining.max(predicting.saturating_add((2.0 * members) as u64));
        }
        let model = &training.models[index];
        self.fit(training, model)
            .max(self.calibrate(training, model))
            .max((BASE_BYTES + MEMBER_COPIES * bytes(model)) as u64)
    }
}
