//! A columnar row sample that does not depend on how the table is partitioned. It keeps the rows with the
//! smallest hashes (bottom-k sampling; Cohen and Kaplan 2007, "Summarizing data using bottom-k sketches").
//!
//! Because the row count is roughly known, rows whose hash is almost certainly too large are rejected at
//! once. Each partial result then holds only its share of the sample, not a full one.

use dml_compute_learners::SparseMatrix;
use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{targets::TargetValue, values::ColumnValues};
use crate::memory::{MIN_SAMPLE_ROWS, sample_capacity};

/// A sample of training rows, before encoding.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RowSample {
    seed: u64,
    capacity: u64,
    /// The largest hash that is accepted.
    greatest: u64,
    /// Row numbers in the dataset, ascending.
    rows: Vec<u64>,
    /// The target of each row.
    targets: Vec<TargetValue>,
    /// The features, in the problem's order.
    features: Vec<SampledColumn>,
}

/// One feature's values in the sampled rows, including missing values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum SampledColumn {
    /// Numbers, dates in days or datetimes in milliseconds.
    Numbers(Vec<SampledNumber>),
    /// Categories.
    Texts(Vec<Option<String>>),
}

/// A number, or NaN if missing. It takes half the memory of the `Option<f64>` that it is serialized as.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(from = "Option<f64>", into = "Option<f64>")]
pub(crate) struct SampledNumber(f64);

impl RowSample {
    /// Creates an empty sample for about `rows` rows. `is_number` yields `true` for each numeric feature.
    pub(crate) fn new(seed: u64, rows: f64, is_number: impl Iterator<Item = bool>) -> Self {
        let cells = |is_number| {
            if is_number { SampledColumn::Numbers(Vec::new()) } else { SampledColumn::Texts(Vec::new()) }
        };
        let features: Vec<SampledColumn> = is_number.map(cells).collect();
        let capacity = sample_capacity(features.len());
        // Oversample, because there may be fewer rows than estimated.
        let share = (capacity + capacity / 4 + MIN_SAMPLE_ROWS) as f64 / rows.max(1.0);
        // The cast saturates at `u64::MAX`.
        let greatest = (share * 2f64.powi(64)) as u64;
        Self { seed, capacity, greatest, rows: Vec::new(), targets: Vec::new(), features }
    }

    /// Offers `rows` of a chunk that starts at row `first` of the dataset. They must come after all rows
    /// offered so far. `target` maps an index into `rows` to that row's target.
    pub(crate) fn add_rows(
        &mut self,
        first: u64,
        rows: &[usize],
        columns: &[ColumnValues],
        target: impl Fn(usize) -> TargetValue,
    ) {
        let mut chosen: Vec<usize> =
            (0..rows.len()).filter(|at| self.hash(first + rows[*at] as u64) <= self.greatest).collect();
        if let Some(kept) = self.smallest(chosen.iter().map(|at| first + rows[*at] as u64)) {
            retain_indices(&mut chosen, &kept);
        }
        let rows: Vec<usize> = chosen.iter().map(|at| rows[*at]).collect();
        let mut numbers = vec![0.0; rows.len()];
        for (cells, values) in self.features.iter_mut().zip(columns) {
            match cells {
                SampledColumn::Numbers(cells) => {
                    values.numbers(&rows, &mut numbers);
                    cells.extend(numbers.iter().copied().map(SampledNumber));
                }
                SampledColumn::Texts(cells) => cells.extend(rows.iter().map(|row| values.category(*row))),
            }
        }
        self.targets.extend(chosen.iter().map(|at| target(*at)));
        self.rows.extend(rows.iter().map(|row| first + *row as u64));
        self.shrink_to_capacity();
    }

    /// Gives a sample without features those of `matrix`. It shrinks to the rows that a sample of that width has.
    pub(super) fn set_sparse_features(&mut self, matrix: &SparseMatrix) {
        let wide = Self::new(self.seed, matrix.rows() as f64, std::iter::repeat_n(true, matrix.width()));
        self.capacity = wide.capacity;
        self.greatest = wide.greatest;
        let accepted =
            Vec::from_iter((0..self.rows.len()).filter(|at| self.hash(self.rows[*at]) <= self.greatest));
        retain_indices(&mut self.rows, &accepted);
        retain_indices(&mut self.targets, &accepted);
        self.shrink_to_capacity();
        let mut columns = vec![vec![SampledNumber(0.0); self.rows.len()]; matrix.width()];
        for (at, row) in self.rows.iter().enumerate() {
            matrix
                .entries(*row as usize)
                .for_each(|(column, value)| columns[column][at] = SampledNumber(value));
        }
        self.features = columns.into_iter().map(SampledColumn::Numbers).collect();
    }

    /// Replaces the missing texts of a feature with the result of `text` for their row numbers.
    pub(super) fn fill_texts(&mut self, feature: usize, text: impl Fn(u64) -> Option<String>) {
        if let Some(SampledColumn::Texts(cells)) = self.features.get_mut(feature) {
            let missing = cells.iter_mut().zip(&self.rows).filter(|(cell, _)| cell.is_none());
            missing.for_each(|(cell, row)| *cell = text(*row));
        }
    }

    /// Merges the sample of subsequent rows, whose class `c` has the code `codes[c]` here.
    pub(crate) fn merge(&mut self, other: Self, codes: &[u32]) {
        self.rows.extend(other.rows);
        self.targets.extend(other.targets.into_iter().map(|target| match target {
            TargetValue::Class(code) => TargetValue::Class(codes.get(code as usize).copied().unwrap_or(code)),
            TargetValue::Number(_) => target,
        }));
        for (mine, theirs) in self.features.iter_mut().zip(other.features) {
            match (mine, theirs) {
                (SampledColumn::Numbers(mine), SampledColumn::Numbers(theirs)) => mine.extend(theirs),
                (SampledColumn::Texts(mine), SampledColumn::Texts(theirs)) => mine.extend(theirs),
                (SampledColumn::Numbers(mine), SampledColumn::Texts(theirs)) => {
                    mine.resize(mine.len() + theirs.len(), None.into())
                }
                (SampledColumn::Texts(mine), SampledColumn::Numbers(theirs)) => {
                    mine.resize(mine.len() + theirs.len(), None)
                }
            }
        }
        self.shrink_to_capacity();
    }

    /// Keeps only the rows with the smallest hashes, in table order.
    fn shrink_to_capacity(&mut self) {
        let Some(kept) = self.smallest(self.rows.iter().copied()) else { return };
        retain_indices(&mut self.rows, &kept);
        retain_indices(&mut self.targets, &kept);
        for cells in &mut self.features {
            match cells {
                SampledColumn::Numbers(cells) => retain_indices(cells, &kept),
                SampledColumn::Texts(cells) => retain_indices(cells, &kept),
            }
        }
    }

    /// Returns the ascending indices of the `capacity` rows with the smallest hashes, or `None` if all rows
    /// fit.
    fn smallest(&self, rows: impl ExactSizeIterator<Item = u64>) -> Option<Vec<usize>> {
        if rows.len() as u64 <= self.capacity {
            return None;
        }
        let keys: Vec<_> = rows.zip(0..).map(|(row, at)| (self.hash(row), at)).collect();
        let first_excluded = *keys.clone().select_nth_unstable(self.capacity as usize).1;
        Some(keys.into_iter().filter(|key| *key < first_excluded).map(|(_, at)| at).collect())
    }

    fn hash(&self, row: u64) -> u64 {
        rng::draw(self.seed, row)
    }

    /// Returns the row numbers in the dataset, ascending.
    pub(crate) fn rows(&self) -> &[u64] {
        &self.rows
    }

    /// Returns the target of each row.
    pub(crate) fn targets(&self) -> &[TargetValue] {
        &self.targets
    }

    /// Returns one feature's values.
    pub(crate) fn column(&self, feature: usize) -> &SampledColumn {
        &self.features[feature]
    }

    /// Returns `true` if there are `features` columns and all lengths agree.
    pub(crate) fn is_consistent(&self, features: usize) -> bool {
        let rows = self.rows.len();
        self.features.len() == features
            && self.targets.len() == rows
            && self.features.iter().all(|cells| match cells {
                SampledColumn::Numbers(cells) => cells.len() == rows,
                SampledColumn::Texts(cells) => cells.len() == rows,
            })
    }
}

/// Keeps only the items at `indices`, which must be ascending.
fn retain_indices<T>(items: &mut Vec<T>, indices: &[usize]) {
    indices.iter().enumerate().for_each(|(to, from)| items.swap(to, *from));
    items.truncate(indices.len());
}

impl From<Option<f64>> for SampledNumber {
    fn from(number: Option<f64>) -> Self {
        Self(number.unwrap_or(f64::NAN))
    }
}

impl From<SampledNumber> for Option<f64> {
    fn from(SampledNumber(number): SampledNumber) -> Self {
        Some(number).filter(|number| !number.is_nan())
    }
}

impl PartialEq for SampledNumber {
    fn eq(&self, other: &Self) -> bool {
        Option::<f64>::from(*self) == Option::from(*other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Samples at most `capacity` of `rows`, with `all` as the estimated row count.
    fn sample(capacity: u64, all: u64, rows: impl IntoIterator<Item = u64>) -> RowSample {
        let mut sample =
            RowSample { capacity, ..RowSample::new(5, all as f64, std::iter::repeat_n(true, 1 << 14)) };
        sample.features.clear();
        for row in rows {
            sample.add_rows(row, &[0], &[], |_| TargetValue::Number(row as f64));
        }
        sample
    }

    proptest! {
        #[test]
        fn parts_merge_to_the_whole(cut in 0u64..500) {
            let whole = sample(64, 500, 0..500);
            let mut merged = sample(64, 500, 0..cut);
            merged.merge(sample(64, 500, cut..500), &[]);
            prop_assert_eq!(&merged, &whole);
            let mut smallest: Vec<u64> = (0..500).collect();
            smallest.sort_by_key(|row| whole.hash(*row));
            smallest[..64].sort_unstable();
            prop_assert_eq!(whole.rows(), &smallest[..64]);
            prop_assert!(whole.is_consistent(0) && !whole.is_consistent(1));
        }
    }

    #[test]
    fn early_rejection_does_not_change_the_sample() {
        let few = sample(64, 20_000, 0..20_000);
        let many = sample(64, 0, 0..20_000);
        assert!(few.greatest < u64::MAX / 50 && many.greatest == u64::MAX);
        assert_eq!((few.rows(), few.rows().len()), (many.rows(), 64));
    }
}
