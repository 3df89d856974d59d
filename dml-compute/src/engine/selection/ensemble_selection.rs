//! Ensemble selection (Caruana et al. 2004, "Ensemble selection from libraries of models"): repeatedly adds, with
//! replacement, the candidate that gives the mean of the chosen ones the lowest loss on held-out rows.

use std::collections::BTreeMap;

use dml_core::{Params, Task};
use ndarray::Axis;
use rayon::prelude::*;

use crate::{
    engine::evaluation::out_of_fold::OutOfFold,
    learner::Scores,
    metrics::{RankingLoss, SelectionLoss, WeightScale},
};

/// Number of greedy steps, and so the resolution of the weights.
const STEPS: usize = 25;

/// Maximum number of models in an ensemble.
const MAX_MODELS: usize = crate::model::MAX_MEMBERS;

/// Maximum total size of the members. The best candidate is used even if it alone is larger.
pub(crate) const MAX_BYTES: u64 = 256 << 20;

/// The factor by which the log loss of a diverged classifier exceeds that of a constant.
const DIVERGED_LOSS: f64 = 1.1;

/// The factor on 1 - ROC AUC within which the candidate with the lowest log loss ranks about as well as any.
const SIMILAR_RANKING: f64 = 1.25;

/// The cost of including a candidate, which may be a bag of several models.
#[derive(Debug, Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Footprint {
    pub(crate) models: usize,
    pub(crate) bytes: u64,
}

/// A held-out row.
struct Row {
    part: usize,
    /// The target value or class index.
    truth: f64,
    weight: f64,
}

/// Held-out rows with each candidate's predictions for them.
pub(super) struct Library {
    rows: Vec<Row>,
    /// For each candidate and row, the probabilities that `ranking` needs, or else the [decisive score](decisive_scores).
    predictions: Vec<Vec<f64>>,
    footprints: Vec<Footprint>,
    /// For each candidate, `true` if it must get no weight.
    is_excluded: Vec<bool>,
    loss: SelectionLoss,
    /// The loss that takes the place of `loss`, with the scale of its weights.
    ranking: Option<(RankingLoss, WeightScale)>,
}

impl Library {
    /// Creates the library for selecting by `metric`, or returns `None` if the candidates have predicted different rows.
    /// `params` are those of any candidate.
    pub(super) fn new(
        task: Task,
        metric: &str,
        params: &Params,
        candidates: &[&OutOfFold],
        footprints: Vec<Footprint>,
    ) -> Option<Self> {
        let sizes =
            |candidate: &OutOfFold| Vec::from_iter(candidate.parts.iter().map(|part| part.truth.len()));
        let first = candidates.first()?;
        if candidates.iter().any(|candidate| sizes(candidate) != sizes(first)) {
            return None;
        }
        let mut rows = Vec::new();
        for (index, part) in first.parts.iter().enumerate() {
            let row =
                |(at, truth): (usize, &f64)| Row { part: index, truth: *truth, weight: part.weight(at) };
            rows.extend(part.truth.iter().enumerate().map(row));
        }
        SelectionLoss::balance(metric, params, rows.iter_mut().map(|row| (row.truth, &mut row.weight)));
        let ranking = RankingLoss::new(metric, &first.classes, params);
        let scores = |candidate: &&OutOfFold| match &ranking {
            Some(ranking) => ranked_scores(candidate, ranking),
            None => decisive_scores(candidate),
        };
        let predictions = candidates.iter().map(scores).collect();
        let mean_weight = rows.iter().map(|row| row.weight).sum::<f64>() / rows.len() as f64;
        let mut library = Self {
            rows,
            predictions,
            footprints,
            is_excluded: vec![false; candidates.len()],
            loss: SelectionLoss::new(task, metric, params),
            ranking: ranking.map(|ranking| (ranking, WeightScale::new(mean_weight))),
        };
        if library.ranking.as_ref().is_some_and(|(ranking, _)| ranking.is_roc_auc()) {
            library.prefer_log_loss(candidates);
        }
        if task == Task::Classification {
            library.exclude_diverged(candidates);
        }
        Some(library)
    }

    /// Selects by the log loss instead of the ranking, unless it misleads. It is less noisy, so the weights overfit less.
    fn prefer_log_loss(&mut self, candidates: &[&OutOfFold]) {
        let scores = Vec::from_iter(candidates.iter().map(|candidate| decisive_scores(candidate)));
        let log_loss = |scores: &[f64]| -> f64 {
            self.rows
                .iter()
                .zip(scores)
                .map(|(row, score)| row.weight * self.loss.of(*score, row.truth))
                .sum()
        };
        let losses = Vec::from_iter((0..scores.len()).map(|at| (log_loss(&scores[at]), self.loss_of(at))));
        let best_ranking = losses.iter().map(|(_, ranking)| *ranking).fold(f64::INFINITY, f64::min);
        let favorite = losses.iter().min_by(|a, b| a.0.total_cmp(&b.0));
        if favorite.is_some_and(|(_, ranking)| *ranking <= SIMILAR_RANKING * best_ranking) {
            self.predictions = scores;
            self.ranking = None;
        }
    }

    /// Excludes the diverged classifiers, unless all have diverged. The best candidate is never excluded.
    fn exclude_diverged(&mut self, candidates: &[&OutOfFold]) {
        let diverged = Vec::from_iter(candidates.iter().map(|candidate| self.has_diverged(candidate)));
        if diverged.contains(&false) && diverged.contains(&true) {
            let losses = Vec::from_iter((0..candidates.len()).map(|candidate| self.loss_of(candidate)));
            let best = losses.iter().copied().fold(f64::INFINITY, f64::min);
            self.is_excluded =
                diverged.iter().zip(losses).map(|(diverged, loss)| *diverged && loss > best).collect();
        }
    }

    /// Returns `true` if a classifier's log loss is clearly worse than a constant's, both on the rows as they are and with
    /// balanced classes. A sound model with class weights fails only the first test.
    fn has_diverged(&self, candidate: &OutOfFold) -> bool {
        // The weight and the loss of each class.
        let mut classes = BTreeMap::<usize, (f64, f64)>::new();
        for (row, score) in self.rows.iter().zip(decisive_scores(candidate)) {
            let (weight, loss) = classes.entry(row.truth as usize).or_default();
            *weight += row.weight;
            *loss += row.weight * SelectionLoss::Log.of(score, row.truth);
        }
        let sum = |term: &dyn Fn(f64, f64) -> f64| {
            classes.values().map(|class| term(class.0, class.1)).sum::<f64>()
        };
        let total = sum(&|weight, _| weight);
        let count = classes.len() as f64;
        let is_sound = sum(&|_, loss| loss)
            <= DIVERGED_LOSS * sum(&|weight, _| weight * libm::log(total / weight))
            || sum(&|weight, loss| loss / weight) <= DIVERGED_LOSS * count * libm::log(count);
        !is_sound
    }

    /// Returns the loss of one candidate on all rows.
    pub(super) fn loss_of(&self, candidate: usize) -> f64 {
        self.loss(self.rows.iter(), &self.predictions[candidate])
    }

    /// Returns the loss of the predictions for some rows, which is never NaN.
    fn loss<'a>(&self, rows: impl Iterator<Item = &'a Row> + Clone, predictions: &[f64]) -> f64 {
        let loss = match &self.ranking {
            Some((ranking, scale)) => {
                ranking.of(rows.map(|row| (row.truth as usize, scale.row(row.weight))), predictions)
            }
            None => {
                rows.zip(predictions).map(|(row, score)| row.weight * self.loss.of(*score, row.truth)).sum()
            }
        };
        if loss.is_nan() { f64::INFINITY } else { loss }
    }

    /// Returns the weight of each candidate, fitted on all parts but `left_out`. The weights sum to 1.
    pub(super) fn select(&self, left_out: Option<usize>) -> Vec<f64> {
        let width = self.ranking.as_ref().map_or(1, |(ranking, _)| ranking.classes.len());
        let is_used = |row: &Row| Some(row.part) != left_out;
        let rows = Vec::from_iter(self.rows.iter().filter(|row| is_used(row)));
        let cells =
            Vec::from_iter((0..self.rows.len() * width).filter(|cell| is_used(&self.rows[cell / width])));
        let mut counts = vec![0_u32; self.predictions.len()];
        let mut sums = vec![0.0; cells.len()];
        let mut best = (f64::INFINITY, Vec::new());
        for step in 1..=STEPS {
            let loss_with = |candidate: usize| {
                let predictions = &self.predictions[candidate];
                let means =
                    cells.iter().zip(&sums).map(|(cell, sum)| (sum + predictions[*cell]) / step as f64);
                (self.loss(rows.iter().copied(), &Vec::from_iter(means)), candidate)
            };
            let eligible = (0..counts.len()).into_par_iter().filter(|candidate| {
                !self.is_excluded[*candidate] && self.is_within_limits(&counts, *candidate)
            });
            let losses: Vec<_> = eligible.map(loss_with).collect();
            let Some(&(loss, chosen)) = losses.iter().min_by(|a, b| a.0.total_cmp(&b.0)) else { break };
            counts[chosen] += 1;
            sums.iter_mut().zip(&cells).for_each(|(sum, cell)| *sum += self.predictions[chosen][*cell]);
            // A step can make the ensemble worse, so keep the best one so far.
            if step == 1 || loss < best.0 {
                best = (loss, counts.iter().map(|count| f64::from(*count) / step as f64).collect());
            }
        }
        best.1
    }

    /// Returns `true` if the ensemble stays within its limits with `candidate`.
    fn is_within_limits(&self, counts: &[u32], candidate: usize) -> bool {
        if counts[candidate] > 0 || counts.iter().all(|count| *count == 0) {
            return true;
        }
        let members = || (0..counts.len()).filter(|at| counts[*at] > 0 || *at == candidate);
        members().map(|at| self.footprints[at].models).sum::<usize>() <= MAX_MODELS
            && members().map(|at| self.footprints[at].bytes).sum::<u64>() <= MAX_BYTES
    }
}

/// Returns each row's predicted value, or the probability of its true class.
fn decisive_scores(predictions: &OutOfFold) -> Vec<f64> {
    let of_parts = predictions.parts.iter().flat_map(|part| {
        part.truth.iter().enumerate().map(|(row, truth)| match &part.scores {
            Scores::Values(values) => values.get(row).copied().unwrap_or(f64::NAN),
            Scores::Probabilities(p) => p.get((row, *truth as usize)).copied().unwrap_or(0.0),
        })
    });
    of_parts.collect()
}

/// Returns each row's probabilities of the classes that `ranking` needs.
fn ranked_scores(predictions: &OutOfFold, ranking: &RankingLoss) -> Vec<f64> {
    let mut scores = Vec::new();
    for part in &predictions.parts {
        if let Scores::Probabilities(p) = &part.scores {
            scores.extend(p.slice_axis(Axis(1), ranking.classes.clone().into()));
        }
    }
    scores
}

#[cfg(test)]
mod tests {
    use dml_core::{Effort, Recipe, Threshold};
    use ndarray::{Array2, arr1};

    use super::*;
    use crate::engine::evaluation::out_of_fold::PartPredictions;

    fn predictions(classes: &[&str], scores: Scores, truth: Vec<f64>) -> OutOfFold {
        OutOfFold {
            classes: classes.iter().map(|class| (*class).into()).collect(),
            is_cross_validation: false,
            sample_fraction: None,
            parts: vec![PartPredictions {
                scores,
                truth,
                weights: None,
                blocks: Vec::new(),
                repeats: Vec::new(),
            }],
        }
    }

    /// Selects among constant predictions for a target of 0.
    fn weights(values: &[f64], footprint: Footprint) -> Vec<f64> {
        let all = values.iter().map(|value| predictions(&[], Scores::Values(arr1(&[*value])), vec![0.0]));
        let all = Vec::from_iter(all);
        let footprints = vec![footprint; all.len()];
        let library =
            Library::new(Task::Regression, "rmse", &Params::default(), &Vec::from_iter(&all), footprints);
        library.unwrap().select(None)
    }

    /// Selects among probabilities of the positive class for 1,000 rows, of which the first 20 are positive.
    fn binary_weights(metric: &str, recipe: &Recipe, candidates: [fn(usize) -> f64; 2]) -> Vec<f64> {
        let all = candidates.map(|p| {
            let scores = Array2::from_shape_fn((1000, 2), |(row, class)| [1.0 - p(row), p(row)][class]);
            predictions(
                &["0", "1"],
                Scores::Probabilities(scores),
                (0..1000).map(|row| f64::from(row < 20)).collect(),
            )
        });
        let params = recipe.apply(&Params::default());
        let footprints = vec![Footprint::default(); 2];
        Library::new(Task::Classification, metric, &params, &all.each_ref(), footprints).unwrap().select(None)
    }

    #[test]
    fn errors_that_cancel_are_combined() {
        assert_eq!(weights(&[50.0, 1.0, -3.0], Footprint::default()), [0.0, 0.75, 0.25]);
    }

    #[test]
    fn a_candidate_that_does_not_help_gets_no_weight() {
        assert_eq!(weights(&[f64::NAN, 2.0, 1.0, 1.0], Footprint::default()), [0.0, 0.0, 1.0, 0.0]);
    }

    #[test]
    fn the_ensemble_stays_within_its_limits() {
        for footprint in [Footprint { models: 51, bytes: 0 }, Footprint { models: 1, bytes: 2 * MAX_BYTES }] {
            assert_eq!(weights(&[1.0, -3.0], footprint), [1.0, 0.0]);
        }
    }

    #[test]
    fn a_metric_of_the_order_prefers_the_better_order_to_the_lower_log_loss() {
        let calibrated: fn(usize) -> f64 = |row| if (5..35).contains(&row) { 0.5 } else { 0.005 };
        let ordered: fn(usize) -> f64 = |row| if row < 20 { 0.51 } else { 0.5 };
        let mut recipe = Recipe::new(Effort::Best);
        assert!(binary_weights("log_loss", &recipe, [calibrated, ordered])[0] > 0.9);
        recipe.threshold = Some(Threshold::Tuned("f1".into()));
        for metric in ["average_precision", "roc_auc", "f1"] {
            assert_eq!(binary_weights(metric, &recipe, [calibrated, ordered]), [0.0, 1.0], "{metric}");
        }
    }

    #[test]
    fn a_slightly_better_roc_auc_does_not_outweigh_the_log_loss() {
        // Both miss five positives, and the second has one false positive less.
        let calibrated: fn(usize) -> f64 = |row| if (5..35).contains(&row) { 0.5 } else { 0.005 };
        let timid: fn(usize) -> f64 = |row| if (5..34).contains(&row) { 0.51 } else { 0.5 };
        let recipe = Recipe::new(Effort::Best);
        assert_eq!(binary_weights("roc_auc", &recipe, [calibrated, timid]), [1.0, 0.0]);
    }

    #[test]
    fn a_diverged_classifier_gets_no_weight() {
        let sound: fn(usize) -> f64 = |row| if (10..30).contains(&row) { 0.5 } else { 0.01 };
        // It is certain of every row, and by chance right about some that the other one misses.
        let diverged: fn(usize) -> f64 = |row| f64::from(!(8..992).contains(&row));
        let recipe = Recipe::new(Effort::Best);
        for metric in ["log_loss", "average_precision"] {
            assert_eq!(binary_weights(metric, &recipe, [sound, diverged]), [1.0, 0.0], "{metric}");
        }
    }
}
