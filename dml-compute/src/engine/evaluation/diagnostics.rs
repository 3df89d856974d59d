//! The statistics behind permutation importance, prediction plots and learning curves.

use dml_core::{Digest, job::LearningProblem};
use serde::{Deserialize, Serialize};

use super::evaluate::{Evaluation, LabeledChunk, sampling_seed};
use crate::{
    learner::Scores,
    metrics::{Curves, LearningTally, PermutationTally, PredictionSample, SelectionLoss},
};

/// The statistics of one model on some of its rows, other than those for metrics.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Diagnostics {
    pub(crate) permuted: PermutationTally,
    /// Empty for classification.
    predictions: PredictionSample,
    pub(crate) learning: LearningTally,
}

impl Diagnostics {
    /// Offers the predictions for some rows of a chunk to the sample.
    pub(crate) fn sample(&mut self, content: Digest, chunk: &LabeledChunk, rows: &[usize], scores: &Scores) {
        let Scores::Values(values) = scores else { return };
        let seed = sampling_seed(content, "sample");
        for (row, value) in rows.iter().zip(values) {
            self.predictions.record(seed, chunk.first_row + *row as u64, chunk.truth[*row], *value);
        }
    }

    pub(crate) fn add(&mut self, next: Self) {
        self.permuted.add(next.permuted);
        self.predictions.add(next.predictions);
        self.learning.add(next.learning);
    }

    /// Stores the permutation importance, and the curves other than ROC.
    pub(super) fn add_to(&self, evaluation: &mut Evaluation, problem: &LearningProblem, loss: SelectionLoss) {
        let curves = Curves {
            roc: evaluation.curves.take().unwrap_or_default().roc,
            predicted: self.predictions.points(),
            learning: self.learning.curve(problem.task),
        };
        evaluation.curves = Some(curves).filter(|curves| *curves != Curves::default());
        evaluation.permutation = self.permuted.loss_importance(loss, &problem.features);
    }
}
