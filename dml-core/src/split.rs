//! Train/test splits. A row's side is a function of the seed and the row's index in the dataset, so it does not depend
//! on which worker reads the rows or in what order.

use serde::{Deserialize, Serialize};

use crate::rng;

/// A division of the rows into a training set and a test set.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Split {
    /// All rows are in the training set.
    All,
    /// A random fraction of the rows is held out for testing.
    Holdout {
        /// Seed that selects the split.
        seed: u64,
        /// The expected fraction of test rows, in (0, 1).
        fraction: f64,
    },
    /// One fold of cross-validation: the rows are divided into `folds` folds of about equal size, and `fold` is the
    /// test set.
    Fold {
        /// Seed that selects the split.
        seed: u64,
        /// Number of folds, at least 2.
        folds: u32,
        /// Index of the held-out fold.
        fold: u32,
    },
}

impl Split {
    /// Returns `true` if the row with this index is in the test set.
    #[inline]
    pub fn is_test(&self, row: u64) -> bool {
        match *self {
            Self::All => false,
            Self::Holdout { seed, fraction } => {
                let position = position_in_block(seed, row, HOLDOUT_BLOCK);
                let quota = fraction * HOLDOUT_BLOCK as f64;
                // The lowest positions in each block are held out. If the block's quota is fractional, the next
                // position is held out with that probability.
                position as f64 + 1.0 <= quota
                    || (position as f64) < quota && rng::uniform(!seed, row) < quota % 1.0
            }
            Self::Fold { seed, folds, fold } => {
                position_in_block(seed, row, u64::from(folds)) == u64::from(fold)
            }
        }
    }

    /// Returns the approximate fraction of rows in the training set.
    pub fn training_share(&self) -> f64 {
        match *self {
            Self::All => 1.0,
            Self::Holdout { fraction, .. } => 1.0 - fraction,
            Self::Fold { folds, .. } => 1.0 - 1.0 / f64::from(folds),
        }
    }
}

/// Number of consecutive rows per block. A holdout takes its fraction from each block, so that small tables also get a
/// test set of the right size.
const HOLDOUT_BLOCK: u64 = 10;

/// Returns the row's position in a seeded permutation of its block of `parts` consecutive rows.
#[inline]
fn position_in_block(seed: u64, row: u64, block_len: u64) -> u64 {
    let block_len = block_len.max(1);
    let draw = rng::draw(seed, row / block_len);
    // A stride keeps a holdout of ordered data from always taking adjacent rows. Each stride is coprime to the block
    // size, so the result is still a permutation.
    let stride = [1, 3, 7, 9][(draw >> 62) as usize];
    let stride = if block_len == HOLDOUT_BLOCK { stride } else { 1 };
    (row % block_len * stride + draw % block_len) % block_len
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folds_partition_the_rows() {
        for row in 0..1000 {
            let hits = (0..5).filter(|&fold| Split::Fold { seed: 9, folds: 5, fold }.is_test(row)).count();
            assert_eq!(hits, 1);
        }
        for fold in 0..5 {
            let rows = (0..23).filter(|&row| Split::Fold { seed: 9, folds: 5, fold }.is_test(row)).count();
            assert!((4..=5).contains(&rows), "{rows} in fold {fold}");
        }
    }

    #[test]
    fn small_tables_get_a_proportional_holdout() {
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
    fn holdout_has_the_requested_size() {
        let split = Split::Holdout { seed: 1, fraction: 0.2 };
        let tests = (0..10_000).filter(|&row| split.is_test(row)).count();
        assert_eq!(tests, 2_000);
        assert!((0..10_000).all(|row| !Split::All.is_test(row)));
        assert_eq!((split.training_share(), Split::All.training_share()), (0.8, 1.0));
        assert_eq!(Split::Fold { seed: 9, folds: 5, fold: 2 }.training_share(), 0.8);
    }
}
