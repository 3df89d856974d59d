//! Held-out rows for evaluating any subset of an ensemble's members and for fitting stacking weights.
//!
//! No member was trained on these rows. A large table is sampled from several chunks with a seed derived from
//! the dataset, so every worker uses the same rows. Taking the first rows instead would be biased for a
//! sorted table.

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
};

use dml_core::{
    Dataset, Method, Metric, Params, Recipe, Split, Task, job::LearningProblem, rng, sort::SharedSort,
};
use ndarray::Array1;

use super::evaluate::{class_labels, sampling_seed, true_targets};
use crate::{
    engine::{
        Inputs, read_chunk,
        splits::row_split::{RowSplitter, Side, SplitRule},
    },
    ensemble::{combine, stacking_weights, uniform_weights},
    error::WorkError,
    learner::Scores,
    metrics::{Metrics, PartTally, Report, Scoring, Tally, Weight},
    model::{self, Model, Predictor, align_classes},
};

/// A sample of the rows that no member of an ensemble was trained on.
///
/// The test rows of a split depend on the recipe, so the first member that is [scored](Self::scores) determines the sample.
pub struct HeldOut {
    dataset: Arc<Dataset>,
    problem: LearningProblem,
    classes: Vec<String>,
    split: Split,
    most: usize,
    /// The sample for members from before recipe 3.
    plain: Sample,
    /// The sample for the first member that was scored.
    chosen: OnceLock<Sample>,
    /// Set if the members' recipe has a metric that a [`Tally`] lacks.
    scoring: OnceLock<Scoring>,
}

/// Sampled test rows of one rule.
#[derive(Clone)]
struct Sample {
    rule: SplitRule,
    /// The sampled chunks, each with the indices of its sampled rows.
    rows: Vec<(usize, Vec<usize>)>,
    truth: Array1<f64>,
    /// For each row, `true` if stacking fits its weights on the row and `false` if it is evaluated on it.
    fits_weights: Vec<bool>,
}

/// The weights and metrics of a set of ensemble members.
#[derive(Debug, Clone, PartialEq)]
pub struct EnsembleEvaluation {
    /// The weight of each member.
    pub weights: Vec<f64>,
    /// Metrics of the combined predictions.
    pub report: Report,
}

/// Number of chunks to spread the sample over, if the dataset has that many.
const SAMPLED_CHUNKS: usize = 8;

impl HeldOut {
    /// Samples at most `most` test rows of `split`. `learned` lists the classes that the members were trained
    /// on.
    pub fn read(
        dataset: Arc<Dataset>,
        problem: LearningProblem,
        split: &Split,
        learned: &[String],
        most: usize,
        inputs: &dyn Inputs,
    ) -> Result<Self, WorkError> {
        let classes = class_labels(&dataset, &problem, learned.to_vec());
        let rule = SplitRule::new(*split, &Params::default());
        let plain = Sample::read(&dataset, &problem, &classes, rule, most, inputs)?;
        let chosen = OnceLock::new();
        Ok(Self { dataset, problem, classes, split: *split, most, plain, chosen, scoring: OnceLock::new() })
    }

    /// Returns the sample, which follows `rule` unless a member has already been scored.
    fn choose(&self, rule: &SplitRule, inputs: &dyn Inputs) -> Result<&Sample, WorkError> {
        let sample = match self.chosen.get() {
            Some(chosen) => return Ok(chosen),
            None if *rule == self.plain.rule => self.plain.clone(),
            None => {
                Sample::read(&self.dataset, &self.problem, &self.classes, rule.clone(), self.most, inputs)?
                    .distinguished_from(&self.plain)
            }
        };
        Ok(self.chosen.get_or_init(|| sample))
    }

    /// Returns a member's predictions for the sampled rows. Fails if its recipe trains on some of them.
    pub fn scores<M: Deref<Target = Model> + Sync>(
        &self,
        member: &Predictor<M>,
        inputs: &dyn Inputs,
    ) -> Result<Scores, WorkError> {
        let model = member.model();
        let rule = if model.params.provenance().stratifies {
            SplitRule::new(self.split, &model.params)
        } else {
            self.plain.rule.clone()
        };
        let sample = self.choose(&rule, inputs)?;
        let metric = Recipe::from_params(&model.params).metric;
        if model.task == Task::Regression && metric.is_some_and(|metric| metric != Metric::Mae.name()) {
            self.scoring.get_or_init(|| Scoring::new(model.task, &[], &model.params));
        }
        let mut parts = Vec::new();
        for (chunk, rows) in &sample.rows {
            let batch = read_chunk(&self.dataset, *chunk, inputs)?;
            if rule != sample.rule {
                let splitter = RowSplitter::new(&self.dataset, &self.problem, &rule, *chunk, &batch)?;
                if rows.iter().any(|row| splitter.side(*row) == Side::Training) {
                    let why = "the members have different test rows: train them with the same recipe";
                    return Err(WorkError::Input(why.into()));
                }
            }
            let scores = member.score_rows(&batch, rows, &|| inputs.check_interrupt())?;
            parts.push(align_classes(scores, &model.classes, &self.classes));
        }
        Ok(model::concat_scores(self.problem.task, self.classes.len(), parts))
    }

    /// Returns the weighted mean of members' [scores](Self::scores), with a probability for each of `classes`.
    #[doc(hidden)]
    pub fn mean(&self, members: &[(Scores, f64)], classes: &[String]) -> Option<Scores> {
        let (scores, weights): (Vec<&Scores>, Vec<f64>) =
            members.iter().map(|(scores, weight)| (scores, *weight)).unzip();
        Some(align_classes(combine(Method::Stacking, &weights, &scores)?, &self.classes, classes))
    }

    /// Computes the members' weights and evaluates their combined predictions, given each member's scores.
    /// Stacking fits the weights on about half of the rows and is evaluated on the rest; other methods are
    /// evaluated on all rows. Returns `None` if there are no members, or their scores differ in shape from each other or
    /// from the sample, as do those of a recipe that only another instance has scored.
    pub fn evaluate(&self, method: Method, members: &[&Scores]) -> Option<EnsembleEvaluation> {
        let sample = self.chosen.get().unwrap_or(&self.plain);
        let has_other_rows = |scores: &&Scores| match scores {
            Scores::Values(values) => values.len() != sample.truth.len(),
            Scores::Probabilities(p) => p.nrows() != sample.truth.len(),
        };
        if members.iter().any(has_other_rows) {
            return None;
        }
        let stacked = method == Method::Stacking;
        let weights = if stacked {
            stacking_weights(members, &sample.truth, |row| sample.fits_weights[row])
        } else {
            uniform_weights(members.len())
        };
        let combined = combine(method, &weights, members)?;
        let rows = sample.truth.iter().zip(&sample.fits_weights);
        let truth =
            rows.map(|(truth, fits_weights)| if stacked && *fits_weights { f64::NAN } else { *truth });
        let truth: Array1<f64> = truth.collect();
        let metrics = if let Some(scoring) = self.scoring.get() {
            let mut tally = PartTally::new(scoring);
            for (row, truth) in truth.iter().enumerate() {
                tally.record(scoring, &combined, row, *truth, Weight::unweighted(1));
            }
            tally.metrics(scoring)
        } else {
            let mut tally = Tally::new(self.problem.task, self.classes.len());
            tally.record(&combined, truth.view());
            tally.metrics()
        };
        Some(EnsembleEvaluation { weights, report: Metrics::summarize(&[metrics], &self.classes) })
    }
}

impl Sample {
    /// Scores do not name their rows, so only their number tells the samples of two recipes apart. If it would not, this
    /// repeats the last row without a target, which counts in no result.
    fn distinguished_from(mut self, other: &Self) -> Self {
        if self.truth.len() == other.truth.len()
            && self.rows != other.rows
            && let Some((_, rows)) = self.rows.iter_mut().rfind(|(_, rows)| !rows.is_empty())
        {
            rows.extend_from_within(rows.len() - 1..);
            self.truth = self.truth.iter().copied().chain([f64::NAN]).collect();
            self.fits_weights.push(false);
        }
        self
    }

    fn read(
        dataset: &Dataset,
        problem: &LearningProblem,
        classes: &[String],
        rule: SplitRule,
        most: usize,
        inputs: &dyn Inputs,
    ) -> Result<Self, WorkError> {
        let order_seed = sampling_seed(dataset.id(), "held-out");
        let stacking_seed = sampling_seed(dataset.id(), "stacking");
        let mut chunks: Vec<usize> = (0..dataset.chunks.len()).collect();
        chunks.shared_sort_by_key(|chunk| rng::draw(order_seed, *chunk as u64));
        let rows_per_chunk = most.div_ceil(chunks.len().clamp(1, SAMPLED_CHUNKS));
        let mut rows = Vec::new();
        let mut truth = Vec::new();
        let mut fits_weights = Vec::new();
        for chunk in chunks {
            let batch = read_chunk(dataset, chunk, inputs)?;
            let all = true_targets(dataset, problem, classes, &batch)?;
            let splitter = RowSplitter::new(dataset, problem, &rule, chunk, &batch)?;
            let is_held = |row: &usize| !all[*row].is_nan() && splitter.side(*row) == Side::Test;
            let mut held: Vec<usize> = (0..all.len()).filter(is_held).collect();
            let first = dataset.first_row(chunk);
            held.sort_by_key(|row| rng::draw(order_seed, first + *row as u64));
            held.truncate(rows_per_chunk.min(most - truth.len()));
            held.sort_unstable();
            truth.extend(held.iter().map(|row| all[*row]));
            fits_weights
                .extend(held.iter().map(|row| rng::draw(stacking_seed, splitter.split_key(*row)) >> 63 == 0));
            rows.push((chunk, held));
            if truth.len() >= most {
                break;
            }
        }
        Ok(Self { rule, rows, truth: Array1::from_vec(truth), fits_weights })
    }
}
