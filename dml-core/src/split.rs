//! Which rows a model learns from and which it is judged by: a function of the seed and of the row's number in the
//! dataset, so that it never depends on who reads the rows in which order.

use serde::{Deserialize, Serialize};

use crate::rng;

/// A division of the rows into a training part and a test part.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Split {
    /// Every row is for training, none for testing.
    All,
    /// Each row is for testing with this probability.
    Holdout {
        /// Chooses among the divisions.
        seed: u64,
        /// The expected part of the test rows, in (0, 1).
        fraction: f64,
    },
    /// The rows are dealt to `folds` parts of about equal size; part `fold` is for testing.
    Fold {
        /// Chooses among the divisions.
        seed: u64,
        /// How many parts there are, at least 2.
        folds: u32,
        /// Which part is left out.
        fold: u32,
    },
}

impl Split {
    /// Whether the row with this number is for testing.
    #[inline]
    pub fn is_test(&self, row: u64) -> bool {
        match *self {
            Self::All => false,
            Self::Holdout { seed, fraction } => {
                let (place, wanted) = (dealt(seed, row, HAND), fraction * HAND as f64);
                place as f64 + 1.0 <= wanted
                    || (place as f64) < wanted && rng::uniform(!seed, row) < wanted % 1.0
            }
            Self::Fold { seed, folds, fold } => dealt(seed, row, u64::from(folds)) == u64::from(fold),
        }
    }

    /// About which share of the rows is for training.
    pub fn training_share(&self) -> f64 {
        match *self {
            Self::All => 1.0,
            Self::Holdout { fraction, .. } => 1.0 - fraction,
            Self::Fold { folds, .. } => 1.0 - 1.0 / f64::from(folds),
        }
    }
}

/// Of so many neighbouring rows a holdout takes its part, so that small tables have theirs, too.
const HAND: u64 = 10;

/// Rows are dealt out like cards: of `parts` neighbours each goes to another part, which one the seed decides.
#[inline]
fn dealt(seed: u64, row: u64, parts: u64) -> u64 {
    let parts = parts.max(1);
    let draw = rng::draw(seed, row / parts);
    // Of rows that have an order a holdout need not take those that follow each other.
    let step = [1, 3, 7, 9][(draw >> 62) as usize];
    let step = if parts == HAND { step } else { 1 };
    (row % parts * step + draw % parts) % parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folds_share_the_rows_out() {
        for row in 0..1000 {
            let hits = (0..5).filter(|&fold| Split::Fold { seed: 9, folds: 5, fold }.is_test(row)).count();
            assert_eq!(hits, 1);
        }
        for fold in 0..5 {
            let rows = (0..23).filter(|&row| Split::Fold { seed: 9, folds: 5, fold }.is_test(row)).count();
            assert!((4..=5).contains(&rows), "{rows} in part {fold}");
        }
    }

    #[test]
    fn small_tables_have_their_holdout() {
        for seed in 0..50 {
            let tests = |fraction, rows| {
                let split = Split::Holdout { seed, fraction };
                (0..rows).filter(|&row| split.is_test(row)).count()
            };
            assert_eq!((tests(0.2, 10), tests(0.2, 100), tests(0.5, 30)), (2, 20, 15));
            assert!((20..=30).contains(&tests(0.25, 100)));
        }
    }

    #[test]
    fn a_holdout_has_about_its_size() {
        let split = Split::Holdout { seed: 1, fraction: 0.2 };
        let tests = (0..10_000).filter(|&row| split.is_test(row)).count();
        assert_eq!(tests, 2_000);
        assert!((0..10_000).all(|row| !Split::All.is_test(row)));
        assert_eq!((split.training_share(), Split::All.training_share()), (0.8, 1.0));
        assert_eq!(Split::Fold { seed: 9, folds: 5, fold: 2 }.training_share(), 0.8);
    }
}
