//! Estimates how much smaller the errors of a final model are than those of its validation models.
//!
//! Part of a validation model's squared error is variance that comes from the rows it lacks. The mean of the fold models
//! does not have that part (Krogh and Vedelsby 1995, "Neural network ensembles, cross validation, and active learning"),
//! and a refit of a stable algorithm is close to that mean. No row is new to two models, so the variance is measured on
//! rows that both were trained on. Mean absolute values stand in for standard deviations, which outliers would decide.

use std::collections::BTreeMap;

use dml_core::Dataset;
use serde::{Deserialize, Serialize};

use crate::{
    engine::{Inputs, evaluation::evaluate::ChunkScorer, read_chunk},
    error::WorkError,
    learner::Scores,
    model::Model,
    preprocess::calibration::ValidationRow,
    registry::Registry,
};

/// Models differ less on their training rows than on new ones, by about the factor by which they err less. The correction
/// for that is limited to this factor, because the residuals of a model that memorizes its rows say nothing about new ones.
const MAX_TRAINING_CORRECTION: f64 = 4.0;
/// Maximum share of the squared error to remove.
const MAX_GAIN: f64 = 0.5;

/// The predictions of the validation models for a sample of their training rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TrainingSample {
    /// The rows by chunk, then by their index in it.
    chunks: BTreeMap<usize, BTreeMap<usize, TrainingRow>>,
    /// The mean absolute error on the validation rows.
    validation_error: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct TrainingRow {
    truth: f64,
    weight: f64,
    /// The prediction of each split that trains on the row.
    predictions: BTreeMap<usize, f64>,
}

impl TrainingSample {
    /// Adds `weight` times the predictions of a split's model for some of its training rows.
    pub(crate) fn add(
        &mut self,
        scorer: &ChunkScorer,
        rows: &[usize],
        split: usize,
        weight: f64,
    ) -> Result<(), WorkError> {
        let chunk = scorer.chunk;
        let mut record = |rows: &[usize], scores: Scores| {
            let Scores::Values(values) = scores else { return };
            for (&index, value) in rows.iter().zip(values) {
                let row = self.chunks.entry(chunk.index).or_default().entry(index).or_default();
                row.truth = chunk.truth[index];
                row.weight = chunk.splitter.weight(index);
                *row.predictions.entry(split).or_default() += weight * value;
            }
        };
        scorer.score(rows, |rows, scores, _| record(rows, scores))
    }

    pub(super) fn set_validation_error(&mut self, rows: &[ValidationRow]) {
        let error: f64 = rows.iter().map(|row| row.weight * (row.truth - row.prediction).abs()).sum();
        self.validation_error = error / rows.iter().map(|row| row.weight).sum::<f64>();
    }

    /// Returns `true` if JSON can represent all numbers.
    pub(super) fn is_finite(&self) -> bool {
        let mut numbers =
            self.rows().flat_map(|row| row.predictions.values().chain([&row.truth, &row.weight]));
        self.validation_error.is_finite() && numbers.all(|number| number.is_finite())
    }

    /// Narrows the intervals of `refit`, which were calibrated on the model of a holdout.
    pub(super) fn adapt_intervals(
        &self,
        refit: &mut Model,
        registry: &Registry,
        dataset: &Dataset,
        inputs: &dyn Inputs,
    ) -> Result<(), WorkError> {
        let ratio = self.ratio_after_holdout(refit, registry, dataset, inputs)?;
        if let Some(intervals) = &mut refit.pipeline.sections.intervals {
            intervals.scale(ratio);
        }
        Ok(())
    }

    fn rows(&self) -> impl Iterator<Item = &TrainingRow> {
        self.chunks.values().flat_map(BTreeMap::values)
    }

    /// Returns the ratio of the final model's errors to those of the models of `folds` folds. It is 1 for fewer than three.
    pub(super) fn ratio_after_folds(&self, folds: usize) -> f64 {
        let mut difference = 0.0_f64;
        let mut error = 0.0_f64;
        let mut total = 0.0_f64;
        for row in self.rows() {
            for (first, second) in row.predictions.values().zip(row.predictions.values().skip(1)) {
                difference += row.weight * (first - second).abs();
                error += row.weight * (first - row.truth).abs();
                total += row.weight;
            }
        }
        let error = error.max(total * self.validation_error / MAX_TRAINING_CORRECTION);
        error_ratio(difference / error, 1.0 - 1.0 / folds as f64)
    }

    /// Returns the ratio of the errors of `refit` to those of the model of a holdout.
    fn ratio_after_holdout(
        &self,
        refit: &Model,
        registry: &Registry,
        dataset: &Dataset,
        inputs: &dyn Inputs,
    ) -> Result<f64, WorkError> {
        let ensemble = refit.decode_ensemble()?;
        let members: Vec<(&Model, f64)> = match &ensemble {
            Some(ensemble) => ensemble.members.iter().map(|(member, weight)| (member, *weight)).collect(),
            None => vec![(refit, 1.0)],
        };
        let mut differences = Vec::from_iter(self.rows().map(|row| row.predictions.values().sum::<f64>()));
        // A loaded model can be large, so load one member at a time.
        for (member, weight) in members {
            let predictor = member.predictor(registry)?;
            let mut predictions: Vec<f64> = Vec::new();
            for (chunk, rows) in &self.chunks {
                let batch = read_chunk(dataset, *chunk, inputs)?;
                let rows = Vec::from_iter(rows.keys().copied());
                if let Scores::Values(values) =
                    predictor.score_rows(&batch, &rows, &|| inputs.check_interrupt())?
                {
                    predictions.extend(values);
                }
            }
            differences.iter_mut().zip(predictions).for_each(|(rest, value)| *rest -= weight * value);
        }
        let difference: f64 = self.rows().zip(differences).map(|(row, value)| row.weight * value.abs()).sum();
        let total: f64 = self.rows().map(|row| row.weight).sum();
        // The refit has more iterations, which exaggerates the difference on training rows, so it needs no correction.
        Ok(error_ratio(difference / (total * self.validation_error), 1.0))
    }
}

/// Returns the factor by which errors shrink without `share` of a model's variance, given the difference between two
/// models relative to their errors.
fn error_ratio(relative_difference: f64, share: f64) -> f64 {
    let variance = relative_difference * relative_difference / 2.0;
    if variance.is_finite() { (1.0 - (share * variance).min(MAX_GAIN)).sqrt() } else { 1.0 }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use arrow_array::RecordBatch;
    use dml_core::IntervalCoverage;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::{
        Engine, plan,
        table::{ReadOptions, TableReader},
        testing::noise,
    };

    /// With this many features, least squares is far better on 120 rows than on 80.
    const FEATURES: u64 = 52;

    fn target(row: u64) -> f64 {
        noise(row, 1) + noise(row, 0) * (1.0 + noise(row, 1) / 2.0)
    }

    fn csv(rows: Range<u64>) -> String {
        let names = Vec::from_iter((1..=FEATURES).map(|column| format!("x{column}")));
        let lines = rows.map(|row| {
            let cells = Vec::from_iter((1..=FEATURES).map(|column| noise(row, column).to_string()));
            format!("{},{}", cells.join(","), target(row))
        });
        format!("{},y\n{}\n", names.join(","), Vec::from_iter(lines).join("\n"))
    }

    /// Trains on 120 rows from `first`, and returns the 90 % intervals of the next 300.
    fn intervals(first: u64, effort: &str, validation: Json) -> Vec<[f64; 2]> {
        let engine = Engine::new(Registry::default());
        let request = json!({
            "dataset": "table", "target": "y", "models": [{"kind": "linear"}], "effort": effort, "validation": validation,
        });
        let table = csv(first..first + 120);
        let trained =
            plan::train(&engine, &serde_json::from_value(request).unwrap(), table.as_bytes()).unwrap();
        let mut chunks: Vec<RecordBatch> = Vec::new();
        let table = csv(first + 120..first + 420);
        TableReader::new(ReadOptions::default()).read(table.as_bytes(), &mut chunks).unwrap();
        let predictor = trained.model.predictor(engine.registry()).unwrap();
        let Scores::Values(values) = predictor.scores(&chunks[0]).unwrap() else {
            panic!("not a regression")
        };
        predictor.bounds(&chunks[0], values.as_slice().unwrap(), IntervalCoverage::new(0.9).unwrap()).unwrap()
    }

    #[test]
    fn a_refit_that_beats_its_fold_models_has_the_stated_coverage() {
        let mut covered = 0;
        for first in (0..16_u64).map(|table| table * 1000) {
            for ([lower, upper], row) in
                intervals(first, "fast", json!({"folds": 3})).into_iter().zip(first + 120..)
            {
                covered += u32::from((lower..=upper).contains(&target(row)));
            }
        }
        // The errors of the fold models would give 0.96.
        let coverage = f64::from(covered) / (16.0 * 300.0);
        assert!((0.88..=0.93).contains(&coverage), "{coverage}");
    }

    #[test]
    fn the_intervals_of_a_holdout_narrow_for_a_refit_and_for_its_ensemble() {
        let width = |effort: &str| {
            let [lower, upper] = intervals(0, effort, json!({"holdout": 0.3}))[0];
            upper - lower
        };
        for effort in ["default", "best"] {
            // The expected ratio comes from NumPy's least squares on the same rows.
            let ratio = width(effort) / width("fast");
            assert!((ratio - 0.985_328).abs() < 1e-4, "{effort}: {ratio}");
        }
    }
}
