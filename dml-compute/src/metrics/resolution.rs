//! The resolution of the score histograms of an evaluation.
//!
//! Each class has a histogram in every jackknife block. In a large evaluation the classes therefore share the
//! [levels](super::auc) of one histogram, so that its memory does not grow with their number.

use super::{MAX_AUC_CLASSES, auc::level};

/// The maximum number of test rows times classes with the full resolution.
pub(crate) const MAX_FULL_SCORES: f64 = (1 << 20) as f64;

/// The number of low bits of a score's level that histograms ignore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ScoreResolution(u32);

impl ScoreResolution {
    pub(crate) const FULL: Self = Self(0);

    /// Returns the resolution for this many classes and test rows.
    pub(crate) fn new(classes: usize, rows: f64) -> Self {
        let is_large = (3..=MAX_AUC_CLASSES).contains(&classes) && rows * classes as f64 > MAX_FULL_SCORES;
        if is_large { Self(classes.next_power_of_two().ilog2()) } else { Self::FULL }
    }

    /// Returns the maximum number of levels in a histogram.
    pub(crate) fn levels(self) -> f64 {
        f64::from(1_u32 << (u16::BITS - self.0))
    }

    /// Returns the middle one of the levels that count as ties with `score`.
    pub(super) fn level(self, score: f64) -> u16 {
        let width = 1_u16 << self.0;
        (level(score) & !(width - 1)) + width / 2
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{Params, Task, rng};
    use ndarray::Array2;

    use super::*;
    use crate::{
        learner::Scores,
        metrics::{PartTally, Scoring, Weight},
    };

    #[test]
    fn only_large_multiclass_evaluations_lose_resolution() {
        for (classes, rows) in [(2, 1e9), (33, 1e9), (32, 3e4)] {
            assert_eq!(ScoreResolution::new(classes, rows), ScoreResolution::FULL);
        }
        for classes in 3..=MAX_AUC_CLASSES {
            let levels = ScoreResolution::new(classes, 1e9).levels();
            assert!(classes as f64 * levels <= ScoreResolution::FULL.levels());
        }
    }

    #[test]
    fn the_lowest_resolution_shrinks_a_tally_and_hardly_changes_its_rankings() {
        const ROWS: usize = 9000;
        let mut p = Array2::from_shape_fn((ROWS, 3), |(row, class)| {
            libm::exp(4.0 * rng::uniform(1, (3 * row + class) as u64) + 1.5 * f64::from(row % 3 == class))
        });
        for mut row in p.rows_mut() {
            let sum = row.sum();
            row /= sum;
        }
        let scores = Scores::Probabilities(p);
        let evaluate = |resolution| {
            let labels = ["a", "b", "c"].map(String::from);
            let scoring =
                Scoring::new(Task::Classification, &labels, &Params::default()).with_resolution(resolution);
            let mut tally = PartTally::new(&scoring);
            for row in 0..ROWS {
                tally.record(&scoring, &scores, row, (row % 3) as f64, Weight::unweighted(1));
            }
            (tally.metrics(&scoring), postcard::to_allocvec(&tally).unwrap().len())
        };
        let (full, full_bytes) = evaluate(ScoreResolution::FULL);
        let (lowest, bytes) = evaluate(ScoreResolution::new(MAX_AUC_CLASSES, 1e9));
        assert!(8 * bytes < full_bytes, "{bytes} of {full_bytes} bytes");
        for (name, tolerance) in
            [("accuracy", 0.0), ("log_loss", 0.0), ("roc_auc", 1e-4), ("average_precision", 3e-3)]
        {
            assert!((lowest.get(name).unwrap() - full.get(name).unwrap()).abs() <= tolerance, "{name}");
        }
    }
}
