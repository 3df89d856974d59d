//! Stratified splits by systematic sampling: the rows of a chunk are shuffled within their class, lined up class by
//! class, and taken at even distances. Each class, and the whole chunk, then has its share to within one row.

use dml_core::{Split, rng};

use super::permutation::shuffled;

/// Removes the test rows of `split` from the rows of each class, and returns them.
pub(super) fn take_test_rows(classes: &mut [Vec<usize>], split: Split, chunk: usize) -> Vec<usize> {
    let (Split::Holdout { seed, .. } | Split::Fold { seed, .. }) = split else { return Vec::new() };
    let seed = rng::draw(seed, chunk as u64);
    let start = rng::uniform(seed, u64::MAX);
    let is_test = |position: usize| match split {
        Split::All => false,
        Split::Holdout { fraction, .. } => {
            let taken_before = |position: usize| (position as f64 * fraction + start) as u64;
            taken_before(position + 1) > taken_before(position)
        }
        Split::Fold { folds, fold, .. } => {
            (position + (start * f64::from(folds)) as usize) % folds.max(1) as usize == fold as usize
        }
    };
    let mut test = Vec::new();
    let mut first = 0;
    for rows in classes {
        let all = std::mem::take(rows);
        let ranks = shuffled(rng::draw(seed, first as u64), all.len());
        for (row, rank) in all.iter().zip(ranks) {
            if is_test(first + rank) {
                test.push(*row);
            } else {
                rows.push(*row);
            }
        }
        first += all.len();
    }
    test
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_has_its_share_and_folds_partition_the_rows() {
        let take = |split| take_test_rows(&mut [Vec::from_iter(0..94), Vec::from_iter(94..100)], split, 0);
        for seed in 0..50 {
            let folds = [0, 1, 2, 3, 4].map(|fold| take(Split::Fold { seed, folds: 5, fold }));
            let holdout = take(Split::Holdout { seed, fraction: 0.2 });
            for test in folds.iter().chain([&holdout]) {
                assert_eq!(test.len(), 20);
                assert!((1..=2).contains(&test.iter().filter(|row| **row >= 94).count()));
            }
            let mut all = folds.concat();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..100));
        }
    }
}
