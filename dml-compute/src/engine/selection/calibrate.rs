//! Calibrates final models on the predictions of their validation models.
//!
//! A final model has more training rows than its validation models, so its errors are smaller. The disagreement between
//! the models of the folds, or between the holdout's model and the refit, estimates by how much. The intervals are
//! narrowed accordingly, by up to 29%.

use dml_core::{
    ColumnType, Dataset, JobKind, JobSpec, Recipe, Split, Summary, Task, Work, job::LearningProblem,
    recipe::Stage, sort::SharedSort,
};

use super::{finish::load_models, refit_gain::TrainingSample};
use crate::{
    engine::{
        Assessment, Engine, Inputs, RoundOutcome, Selection,
        evaluation::{evaluate::Evaluator, out_of_fold::OutOfFold},
        kind_of,
    },
    error::WorkError,
    learner::Scores,
    model::Model,
    preprocess::{
        calibration::{AmountScale, Intervals, SpreadInput, Temperature, TemperatureLosses, ValidationRow},
        pipeline::Sections,
    },
    registry::Registry,
};

/// Approximate number of sampled validation rows. The standard error of a coverage of 0.9 is then 0.004.
const SAMPLE_ROWS: u64 = 5000;
/// A model that predicts slowly gets the rows that take this many multiplications, but at least `MIN_SAMPLE_ROWS`.
const SAMPLE_COST: u64 = 1 << 32;
const MIN_SAMPLE_ROWS: u64 = 500;
/// Maximum number of chunks to read. They are evenly spaced, because the table may be sorted.
const MAX_CHUNKS: usize = 64;
/// Maximum number of features on which the width of an interval depends.
const MAX_FEATURES: usize = 64;
/// The sample of training rows is smaller by this factor, or by the number of folds if that is larger.
const TRAINING_SAMPLE_DIVISOR: usize = 4;
/// The weight in an ensemble from which a single decision tree leaves the intervals as validated.
const MAX_TREE_WEIGHT: f64 = 0.25;
const SAMPLE_SEED: u64 = u64::from_be_bytes(*b"interval");

impl Engine {
    /// Applies [`Self::calibrate`] to the last outcome of a job.
    pub(crate) fn calibrate_outcome(
        &self,
        job: &JobSpec,
        mut outcome: RoundOutcome,
        inputs: &dyn Inputs,
    ) -> Result<RoundOutcome, WorkError> {
        if outcome.finished {
            outcome.state = self.calibrate(job, outcome.state, inputs)?;
        }
        Ok(outcome)
    }

    /// Adds prediction intervals or decision weights to a job's result if it is a final model.
    pub(crate) fn calibrate(
        &self,
        job: &JobSpec,
        result: Vec<u8>,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let Work::Fit { problem, split, params, .. } = &job.work else { return Ok(result) };
        let kind = kind_of(job)?;
        let recipe = Recipe::from_params(params);
        if let JobKind::Stage { stage: Stage::Finish { candidate, .. }, .. } = &kind
            && recipe.decision_metric().is_some()
        {
            let assessment = Assessment::from_json(&inputs.blob(candidate.report)?)?;
            let mut model = Model::from_bytes(&result)?;
            drop(result);
            model.pipeline.sections.decision_weights = assessment.decision_weights_for(&model.classes);
            return Ok(model.to_bytes());
        }
        if problem.task != Task::Regression {
            return Ok(result);
        }
        // The selection job has fitted an ensemble's intervals. Those of a holdout can be narrowed only now that the
        // refitted members exist.
        if let JobKind::Stage { stage: Stage::Assemble { selection, .. }, .. } = &kind {
            let Some(sample) = Selection::training_sample(&inputs.blob(*selection)?)? else {
                return Ok(result);
            };
            let mut model = Model::from_bytes(&result)?;
            drop(result);
            sample.adapt_intervals(&mut model, &self.registry, &*inputs.dataset(problem.dataset)?, inputs)?;
            return Ok(model.to_bytes());
        }
        // Find the validation models, whose errors on their test rows give the intervals. A fit on a holdout is its own
        // validation model.
        let (models, splits) = if let JobKind::Stage { stage: Stage::Finish { candidate, .. }, .. } = &kind {
            (load_models(&candidate.models, inputs)?, candidate.splits.clone())
        } else if kind == JobKind::Fit && matches!(split, Split::Holdout { .. }) && !recipe.has_final_stage()
        {
            (vec![Model::from_bytes(&result)?], vec![*split])
        } else {
            return Ok(result);
        };
        let dataset = inputs.dataset(problem.dataset)?;
        let mut sample = ValidationSample::new(&self.registry, &dataset, problem, &splits, inputs);
        if kind == JobKind::Fit {
            // The validated model is the final one.
            sample.training = None;
        }
        sample.add(models, 1.0)?;
        let mut model = Model::from_bytes(&result)?;
        drop(result);
        // Fit the intervals, then narrow them. `set_intervals` does so for folds, and `adapt_intervals` for a holdout,
        // so they are never narrowed twice.
        sample.set_intervals(&recipe, &mut model.pipeline.sections);
        if let Some(training) = sample.into_holdout_sample() {
            training.adapt_intervals(&mut model, &self.registry, &dataset, inputs)?;
        }
        Ok(model.to_bytes())
    }
}

/// A sample of the validation rows of a regression, with the weighted predictions of some candidates.
pub(crate) struct ValidationSample<'a> {
    registry: &'a Registry,
    dataset: &'a Dataset,
    problem: &'a LearningProblem,
    splits: &'a [Split],
    inputs: &'a dyn Inputs,
    /// The probability of sampling a row, which the first candidate decides.
    fraction: Option<f64>,
    rows: Vec<ValidationRow>,
    features: Vec<SpreadInput>,
    /// `None` if the intervals are to stay as validated.
    training: Option<TrainingSample>,
}

impl<'a> ValidationSample<'a> {
    pub(crate) fn new(
        registry: &'a Registry,
        dataset: &'a Dataset,
        problem: &'a LearningProblem,
        splits: &'a [Split],
        inputs: &'a dyn Inputs,
    ) -> Self {
        Self {
            registry,
            dataset,
            problem,
            splits,
            inputs,
            fraction: None,
            rows: Vec::new(),
            features: Vec::new(),
            // With two folds, no two models share a row.
            training: (splits.len() != 2).then(TrainingSample::default),
        }
    }

    /// Adds `weight` times the predictions of a candidate, which has one model per split.
    pub(crate) fn add(&mut self, models: Vec<Model>, weight: f64) -> Result<(), WorkError> {
        let Some(last) = models.last() else { return Ok(()) };
        let count = self.dataset.chunks.len();
        let read = count.min(MAX_CHUNKS);
        // Count from the end, where a table that is sorted by time has its test rows.
        let chunks = Vec::from_iter((1..=read).map(|at| at * count / read - 1));
        let fraction = self.fraction.unwrap_or_else(|| self.sampling_fraction(last, &chunks));
        let is_first = self.fraction.replace(fraction).is_none();
        if is_first {
            self.features = spread_inputs(last, self.registry)?;
        }
        // Training rows say little about new groups or later periods, and a refitted tree varies as much as a fold's.
        let is_unstable = last.kind == "decision_tree" && weight >= MAX_TREE_WEIGHT;
        // The user's own folds may differ from the training rows in either way.
        let has_own_folds = Recipe::from_params(&last.params).fold_column.is_some();
        if is_unstable || has_own_folds || self.problem.group.is_some() || last.params.time_column().is_some()
        {
            self.training = None;
        }
        let training_fraction =
            fraction * self.test_share() / self.splits.len().max(TRAINING_SAMPLE_DIVISOR) as f64;
        let models = models.into_iter().zip(self.splits.iter().copied()).collect();
        let evaluator =
            Evaluator::from_models(self.registry, self.dataset, self.problem, models, self.inputs);
        let mut predictions: Vec<f64> = Vec::new();
        for (split, model) in evaluator.models.iter().enumerate() {
            evaluator.scan(model, chunks.iter().copied(), |scorer| {
                let chunk = scorer.chunk;
                if let Some(training) = &mut self.training {
                    let rows = scorer.sample(0..chunk.truth.len(), false, SAMPLE_SEED, training_fraction);
                    training.add(scorer, &rows, split, weight)?;
                }
                // All candidates share the seed and the fraction, so they predict the same rows in the same order. Only
                // the first records the rows, and the predictions are added up by position.
                let sampled = scorer.sample(0..chunk.truth.len(), true, SAMPLE_SEED, fraction);
                let (_, columns) = scorer.features();
                for &row in sampled.iter().filter(|_| is_first) {
                    self.features.iter_mut().for_each(|feature| feature.push(columns, row));
                    self.rows.push(ValidationRow {
                        prediction: 0.0,
                        truth: chunk.truth[row],
                        weight: chunk.splitter.weight(row),
                        split_key: chunk.splitter.split_key(row),
                    });
                }
                scorer.score(&sampled, |_, scores, _| {
                    if let Scores::Values(values) = scores {
                        predictions.extend(values);
                    }
                })
            })?;
        }
        if predictions.len() != self.rows.len() {
            let why = "its candidates have predicted different rows".into();
            return Err(WorkError::Corrupt { what: "a selection", why });
        }
        self.rows.iter_mut().zip(predictions).for_each(|(row, value)| row.prediction += weight * value);
        if let Some(training) = &mut self.training {
            training.set_validation_error(&self.rows);
        }
        Ok(())
    }

    fn sampling_fraction(&self, model: &Model, chunks: &[usize]) -> f64 {
        let wanted =
            (SAMPLE_COST / model.prediction_cost(self.registry).max(1)).clamp(MIN_SAMPLE_ROWS, SAMPLE_ROWS);
        let rows: u64 = chunks.iter().map(|chunk| self.dataset.chunks[*chunk].rows).sum();
        let unlabeled = self.dataset.column(&self.problem.target).map_or(0, |column| column.nulls);
        let labeled_share = 1.0 - unlabeled as f64 / self.dataset.rows as f64;
        wanted as f64 / (rows as f64 * labeled_share * self.test_share())
    }

    fn test_share(&self) -> f64 {
        if let [Split::Holdout { fraction, .. }] = self.splits { *fraction } else { 1.0 }
    }

    /// Returns the sample that adapts the intervals of a holdout, once the refit exists.
    pub(super) fn into_holdout_sample(self) -> Option<TrainingSample> {
        let is_holdout = self.splits.len() == 1;
        self.training.filter(|training| is_holdout && training.is_finite())
    }

    /// Stores the intervals of the final model or, with a holdout, of the validated one.
    pub(crate) fn set_intervals(&self, recipe: &Recipe, sections: &mut Sections) {
        // The bias of one period need not have the same sign in the next.
        let is_symmetric = recipe.time.is_some();
        let target = self.dataset.column(&self.problem.target).map(|column| &column.summary);
        // Negative targets may be confined to the test rows, or to rows without weight.
        let is_amount = sections.min_prediction.is_some()
            || matches!(target, Some(Summary::Numeric { min, .. }) if *min >= 0.0);
        if is_amount {
            (sections.amount_scale, sections.intervals) =
                AmountScale::fit(&self.rows, &self.features, is_symmetric).unzip();
        } else {
            sections.intervals = Intervals::fit(&self.rows, &self.features, is_symmetric);
        }
        if let (Some(intervals), Some(training)) = (&mut sections.intervals, &self.training) {
            intervals.scale(training.ratio_after_folds(self.splits.len()));
        }
    }
}

/// Returns the bytes of a [`ValidationSample`] and of fitting intervals to it.
pub(crate) fn sample_bytes(rows: u64, features: usize) -> u64 {
    let training_rows = rows.min(SAMPLE_ROWS / TRAINING_SAMPLE_DIVISOR as u64);
    rows.min(SAMPLE_ROWS) * (256 + 20 * features.min(MAX_FEATURES) as u64) + 512 * training_rows
}

/// Returns empty inputs for the features that a model uses, or for the most important if there are too many.
fn spread_inputs(model: &Model, registry: &Registry) -> Result<Vec<SpreadInput>, WorkError> {
    let mut used =
        Vec::from_iter((0..model.features.len()).filter(|at| model.pipeline.feature_width(*at) > 0));
    if used.len() > MAX_FEATURES {
        let importance = model.predictor(registry)?.importance().unwrap_or_default();
        let share = |feature: usize| importance.get(&model.features[feature].0).copied().unwrap_or(0.0);
        used.shared_sort_by(|a, b| share(*b).total_cmp(&share(*a)));
        used.truncate(MAX_FEATURES);
    }
    let input = |feature: usize| {
        let is_categorical = matches!(model.features[feature].1, ColumnType::Text | ColumnType::Boolean);
        let categories = is_categorical.then(|| model.pipeline.categories(feature).to_vec());
        SpreadInput { feature, categories, values: Vec::new() }
    };
    Ok(used.into_iter().map(input).collect())
}

impl OutOfFold {
    /// Fits a temperature, and applies it to all rows. Enough rows must lie outside the largest class, because a temperature
    /// multiplies the probability of a rare one.
    ///
    /// Thresholds must be on the final model's scale, so it is not cross-fitted. One parameter makes the log loss
    /// optimistic by only about 1 / rows.
    pub(super) fn calibrate_probabilities(&mut self) -> Option<Temperature> {
        const MIN_MINORITY_ROWS: usize = 30;
        let mut class_rows = vec![0; self.classes.len()];
        for class in self.parts.iter().flat_map(|part| &part.truth) {
            if let Some(rows) = class_rows.get_mut(*class as usize) {
                *rows += 1;
            }
        }
        let minority = class_rows.iter().sum::<usize>() - class_rows.iter().max()?;
        if minority < MIN_MINORITY_ROWS {
            return None;
        }
        let losses = self.parts.iter().map(|part| {
            if self.sample_fraction.is_some() && !part.repeats.is_empty() {
                // Without a pilot, a sampled row is evidence of one row only.
                let weights = Vec::from_iter((0..part.truth.len()).map(|row| part.weight(row)));
                return TemperatureLosses::new(&part.scores, &part.truth, Some(&weights), &[]);
            }
            TemperatureLosses::new(&part.scores, &part.truth, part.weights.as_deref(), &part.repeats)
        });
        let losses = Vec::from_iter(losses);
        let best = Temperature::fit(&losses)?;
        self.parts.iter_mut().for_each(|part| best.apply(&mut part.scores));
        Some(best)
    }
}

#[cfg(test)]
mod tests {
    use ndarray::Array2;

    use super::*;
    use crate::engine::evaluation::out_of_fold::PartPredictions;

    #[test]
    fn every_part_is_on_the_scale_of_the_final_model() {
        // The predicted odds are 3 to 1. They are right in the first part, and far too low in the second.
        let part = |period: u32| PartPredictions {
            scores: Scores::Probabilities(Array2::from_shape_fn((400, 2), |(_, class)| [0.25, 0.75][class])),
            truth: (0..400_u32).map(|row| f64::from(!row.is_multiple_of(period))).collect(),
            weights: None,
            blocks: Vec::new(),
            repeats: Vec::new(),
        };
        let mut predictions = OutOfFold {
            classes: vec!["no".into(), "yes".into()],
            is_cross_validation: true,
            sample_fraction: None,
            parts: vec![part(4), part(20)],
        };
        let mut expected = part(4).scores;
        predictions.calibrate_probabilities().unwrap().apply(&mut expected);
        assert!(predictions.parts.iter().all(|part| part.scores == expected));

        // Two rows of a class are too few to change its probability.
        predictions.parts = vec![part(200)];
        assert_eq!(predictions.calibrate_probabilities(), None);
    }
}
