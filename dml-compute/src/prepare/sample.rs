//! A sample of rows that is the same however the table is cut: those with the smallest hashes (bottom-k sampling; Cohen and
//! Kaplan 2007, "Summarizing data using bottom-k sketches"). It is held column by column.
//!
//! As it is known about how many rows there are, rows whose hash is so great that they cannot be among the smallest but
//! by a miracle are not taken at all: each of many parts then holds its share of the sample, and not a whole one.

use dml_core::rng;
use serde::{Deserialize, Serialize};

use super::{moments::TargetValue, values::ColumnValues};

/// Some training rows as the table has them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RowSample {
    seed: u64,
    capacity: u64,
    /// The greatest hash of a row that is taken.
    greatest: u64,
    /// The numbers of the rows in the dataset, ascending.
    rows: Vec<u64>,
    /// The target of each.
    targets: Vec<TargetValue>,
    /// The features, in the problem's order.
    features: Vec<SampledColumn>,
}

/// One feature of each sampled row; none where it is blank.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum SampledColumn {
    /// Numbers, dates in days or instants in milliseconds.
    Numbers(Vec<SampledNumber>),
    /// Categories.
    Texts(Vec<Option<String>>),
}

/// A number, or NaN for a blank: half the memory of the option that it is stored as.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(from = "Option<f64>", into = "Option<f64>")]
pub(crate) struct SampledNumber(f64);

const MOST_ROWS: u64 = 1 << 14;
const MOST_CELLS: u64 = 1 << 20;
const LEAST_ROWS: u64 = 64;

impl RowSample {
    /// Of about so many rows; `is_number` tells what each feature holds.
    pub(crate) fn new(seed: u64, rows: f64, is_number: impl Iterator<Item = bool>) -> Self {
        let cells = |is_number| {
            if is_number { SampledColumn::Numbers(Vec::new()) } else { SampledColumn::Texts(Vec::new()) }
        };
        let features: Vec<SampledColumn> = is_number.map(cells).collect();
        let capacity = (MOST_CELLS / (features.len() as u64).max(1)).clamp(LEAST_ROWS, MOST_ROWS);
        // More than are wanted, as rows may be fewer than was thought.
        let share = (capacity + capacity / 4 + LEAST_ROWS) as f64 / rows.max(1.0);
        // The cast ends at the greatest number.
        let greatest = (share * 2f64.powi(64)) as u64;
        Self { seed, capacity, greatest, rows: Vec::new(), targets: Vec::new(), features }
    }

    /// Takes those of some rows that belong to it: of rows of `columns`, which are counted from the `first` in the
    /// dataset, with these targets. They come after those that it has.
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
            keep(&mut chosen, &kept);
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
        self.settle();
    }

    /// Takes the rows of the part that follows, whose class `c` is `codes[c]` here.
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
        self.settle();
    }

    /// Keeps the rows with the smallest hashes, in the order of the table.
    fn settle(&mut self) {
        let Some(kept) = self.smallest(self.rows.iter().copied()) else { return };
        keep(&mut self.rows, &kept);
        keep(&mut self.targets, &kept);
        for cells in &mut self.features {
            match cells {
                SampledColumn::Numbers(cells) => keep(cells, &kept),
                SampledColumn::Texts(cells) => keep(cells, &kept),
            }
        }
    }

    /// The places, ascending, of those among some rows for which there is room; none if there is for all.
    fn smallest(&self, rows: impl ExactSizeIterator<Item = u64>) -> Option<Vec<usize>> {
        if rows.len() as u64 <= self.capacity {
            return None;
        }
        let keys: Vec<_> = rows.zip(0..).map(|(row, at)| (self.hash(row), at)).collect();
        let first_out = *keys.clone().select_nth_unstable(self.capacity as usize).1;
        Some(keys.into_iter().filter(|key| *key < first_out).map(|(_, at)| at).collect())
    }

    fn hash(&self, row: u64) -> u64 {
        rng::draw(self.seed, row)
    }

    /// The numbers of the rows in the dataset, ascending.
    pub(crate) fn rows(&self) -> &[u64] {
        &self.rows
    }

    /// The target of each row.
    pub(crate) fn targets(&self) -> &[TargetValue] {
        &self.targets
    }

    /// A feature of each row.
    pub(crate) fn column(&self, feature: usize) -> &SampledColumn {
        &self.features[feature]
    }

    /// Whether there are so many features, and every row has each.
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

/// Keeps the items at these places, which ascend.
fn keep<T>(items: &mut Vec<T>, places: &[usize]) {
    places.iter().enumerate().for_each(|(to, from)| items.swap(to, *from));
    items.truncate(places.len());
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

    /// A sample of so many rows at most, of a table with so many.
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
    fn what_is_left_out_at_once_does_not_belong_to_it() {
        let (few, many) = (sample(64, 20_000, 0..20_000), sample(64, 0, 0..20_000));
        assert!(few.greatest < u64::MAX / 50 && many.greatest == u64::MAX);
        assert_eq!((few.rows(), few.rows().len()), (many.rows(), 64));
    }
}
