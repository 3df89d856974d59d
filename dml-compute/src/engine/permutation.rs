//! Measures permutation importance by shuffling each feature within the test rows of a chunk.
//!
//! The cost never dominates an evaluation. Test rows are sampled by row number, so that the extra predictions
//! about equal those of the evaluation itself, clamped between [`MIN_PREDICTIONS`] and [`MAX_PREDICTIONS`].
//! If sampling leaves fewer than [`MIN_SAMPLED_ROWS`] rows per feature, no importance is reported.
//!
//! Rows are permuted within their chunk, so the result does not depend on how chunks are assigned to units.
//! If a table with many chunks is sorted by a feature, that feature's importance is underestimated.

use dml_core::{Dataset, Split, rng};
use ndarray::{Array1, Array2, Axis};

use crate::{
    error::WorkError,
    learner::Scores,
    metrics::{PermutationTally, loss},
    model::{Model, Predictor},
};

/// Lower bound on the prediction budget. This many predictions take negligible time.
const MIN_PREDICTIONS: f64 = 16_384.0;

/// Upper bound on the prediction budget, regardless of table size.
const MAX_PREDICTIONS: f64 = 65_536.0;

/// With fewer rows than this, the importance would be noise.
const MIN_SAMPLED_ROWS: f64 = 50.0;

/// Samples test rows and permutes their features.
pub(super) struct Permuter {
    seed: u64,
    /// Fraction of the test rows that is sampled.
    share: f64,
}

/// The test rows of a chunk, with their targets and a model's predictions.
pub(super) struct TestRows<'a> {
    /// Row numbers in the dataset.
    pub(super) rows: Vec<u64>,
    /// Encoded features.
    pub(super) x: &'a Array2<f64>,
    pub(super) truth: &'a Array1<f64>,
    pub(super) scores: &'a Scores,
}

impl Permuter {
    /// Returns `None` if there are no test rows or too many features.
    pub(super) fn new(dataset: &Dataset, seed: u64, features: usize, splits: &[Split]) -> Option<Self> {
        let test_fraction = |split: &Split| match *split {
            Split::All => 0.0,
            Split::Holdout { fraction, .. } => fraction,
            Split::Fold { folds, .. } => 1.0 / f64::from(folds),
        };
        let rows = dataset.rows as f64 * splits.iter().map(test_fraction).sum::<f64>();
        let share = (rows.clamp(MIN_PREDICTIONS, MAX_PREDICTIONS) / (rows * features as f64)).min(1.0);
        (rows > 0.0 && (share == 1.0 || share * rows >= MIN_SAMPLED_ROWS)).then_some(Self { seed, share })
    }

    /// Permutes each feature in turn and records the losses. `align` maps the model's scores to the class
    /// order of the targets.
    pub(super) fn record(
        &self,
        (model, predictor): (&Model, &Predictor<&Model>),
        chunk: usize,
        test_rows: TestRows,
        align: impl Fn(Scores) -> Scores,
        tally: &mut PermutationTally,
    ) -> Result<(), WorkError> {
        let rows = test_rows.rows.iter().enumerate();
        let chosen: Vec<usize> =
            rows.filter(|(_, row)| rng::uniform(self.seed, **row) < self.share).map(|(i, _)| i).collect();
        if chosen.is_empty() {
            return Ok(());
        }
        let x = test_rows.x.select(Axis(0), &chosen);
        let truth = test_rows.truth.select(Axis(0), &chosen);
        let scores = match test_rows.scores {
            Scores::Probabilities(p) => Scores::Probabilities(p.select(Axis(0), &chosen)),
            Scores::Values(values) => Scores::Values(values.select(Axis(0), &chosen)),
        };
        let baseline = loss(&scores, truth.view());
        let mut permuted = x.clone();
        let mut losses = Vec::new();
        let mut end = 0;
        for (feature, encoded) in model.pipeline.columns().iter().enumerate() {
            let columns = end..end + encoded.code.width();
            end = columns.end;
            if columns.is_empty() {
                losses.push(baseline);
                continue;
            }
            let order = shuffled(rng::draw(rng::draw(self.seed, feature as u64), chunk as u64), chosen.len());
            for column in columns.clone() {
                for (to, from) in order.iter().enumerate() {
                    permuted[[to, column]] = x[[*from, column]];
                }
            }
            losses.push(loss(&align(predictor.score_encoded(&permuted)?), truth.view()));
            for column in columns {
                permuted.column_mut(column).assign(&x.column(column));
            }
        }
        tally.record(chosen.len() as u64, baseline, losses);
        Ok(())
    }
}

/// Returns a seeded permutation of `0..n` (Fisher-Yates shuffle; Durstenfeld 1964).
fn shuffled(seed: u64, n: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..n).collect();
    for last in (1..n).rev() {
        order.swap(last, rng::below(seed, last as u64, last as u64 + 1) as usize);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permutations_are_uniform() {
        let mut seen = std::collections::BTreeMap::new();
        (0..6000).for_each(|seed| *seen.entry(shuffled(seed, 3)).or_insert(0) += 1);
        assert_eq!(seen.len(), 6);
        assert!(seen.values().all(|n: &i32| (n - 1000).abs() < 130), "{seen:?}");
    }

    #[test]
    fn the_work_is_bounded() {
        let share = |rows, features| {
            let dataset = Dataset { rows, columns: Vec::new(), chunks: Vec::new() };
            let splits = [Split::Holdout { seed: 0, fraction: 0.2 }];
            Permuter::new(&dataset, 0, features, &splits).map(|permuter| permuter.share)
        };
        assert_eq!(share(344, 7), Some(1.0));
        assert_eq!(share(1_000_000, 32), Some(65_536.0 / (200_000.0 * 32.0)));
        assert_eq!(share(1_000_000, 2_000), None);
        assert_eq!(share(100, 1_000), None);
    }
}
