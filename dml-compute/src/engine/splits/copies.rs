//! Detects copied rows, as left by oversampling or a faulty join. A model that is tested on copies of its training rows
//! is rewarded for memorizing them.
//!
//! Rows of a few discrete columns also repeat, but so will new rows. Repeats therefore count as copies only if they are
//! far more frequent than independent columns would make them, and mostly agree in the target.

use arrow_array::RecordBatch;
use dml_core::{Column, ColumnType, Dataset, Summary, job::LearningProblem, rng};
use serde::{Deserialize, Serialize};

use super::row_split::column_values;
use crate::{
    error::WorkError,
    preprocess::prepare::{ColumnValues, is_number},
    table::Note,
};

/// Number of distinct rows that are followed across chunks.
const SAMPLED_KEYS: usize = 4096;

/// Number of rows per chunk that estimate the probability of a natural repeat.
const CHANCE_ROWS: usize = 256;

/// Fewer distinct rows are the levels of a category rather than observations.
const MIN_DISTINCT: usize = 30;

/// Minimum number of copies, share of the rows, and multiple of the expected natural repeats.
pub(crate) const MIN_COPIES: u64 = 5;
pub(crate) const MIN_SHARE: f64 = 0.01;
const MIN_EXCESS: f64 = 10.0;

/// Rows with equal features.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct EqualRows {
    key: u64,
    rows: u64,
    /// The hash of their target, or `None` if it varies.
    target: Option<u64>,
}

/// Counts of the rows that repeat the features of an earlier one.
#[derive(Default, Serialize, Deserialize)]
struct Repeats {
    rows: u64,
    same_target: u64,
    varied_target: u64,
}

impl Repeats {
    fn count(sets: &[EqualRows]) -> Self {
        let mut repeats = Self::default();
        for set in sets {
            repeats.rows += set.rows;
            match set.target {
                Some(_) => repeats.same_target += set.rows - 1,
                None => repeats.varied_target += set.rows - 1,
            }
        }
        repeats
    }

    fn copied_share(&self) -> f64 {
        let are_copies = self.same_target >= MIN_COPIES.max(4 * self.varied_target);
        if are_copies { self.same_target as f64 / self.rows as f64 } else { 0.0 }
    }
}

/// Mergeable evidence of copies among the rows that have a target.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct CopySurvey {
    /// The sets with the smallest keys, which reveal copies in different chunks.
    sample: Vec<EqualRows>,
    /// Exact counts, which reveal many copies of a few rows that the sample lacks.
    within_chunks: Repeats,
    /// The probability that two rows are equal if the columns are independent; the lowest of any chunk.
    chance: Option<f64>,
}

impl CopySurvey {
    /// Returns the bytes that surveying a chunk of `rows` rows takes, and the bytes of a survey of that many rows.
    pub(crate) fn bytes(rows: f64) -> (f64, f64) {
        let set = size_of::<EqualRows>() as f64;
        (rows * (set + 32.0), rows.min(SAMPLED_KEYS as f64) * set)
    }

    /// Surveys a chunk, given the [`column_codes`] of its target. Also returns its [`row_keys`].
    pub(crate) fn of_chunk(
        dataset: &Dataset,
        problem: &LearningProblem,
        batch: &RecordBatch,
        targets: &[u64],
    ) -> Result<(Self, Vec<u64>), WorkError> {
        let count = targets.len() as u64;
        let sampled =
            Vec::from_iter((0..count).take(CHANCE_ROWS).map(|at| rng::permute(0, at, count) as usize));
        let mut chance = 1.0;
        let keys = hash_rows(dataset, problem, batch, |codes| {
            chance *= collision_probability(sampled.iter().map(|row| codes[*row]).collect());
        })?;
        let mut sample = Vec::with_capacity(targets.len());
        let labeled =
            keys.iter().copied().zip(targets.iter().copied()).filter(|(_, target)| *target != MISSING);
        sample.extend(labeled.map(|(key, target)| EqualRows { key, rows: 1, target: Some(target) }));
        merge_equal(&mut sample);
        let within_chunks = Repeats::count(&sample);
        sample.truncate(SAMPLED_KEYS);
        sample.shrink_to_fit();
        Ok((Self { sample, within_chunks, chance: Some(chance) }, keys))
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.sample.extend(other.sample);
        merge_equal(&mut self.sample);
        self.sample.truncate(SAMPLED_KEYS);
        self.within_chunks.rows += other.within_chunks.rows;
        self.within_chunks.same_target += other.within_chunks.same_target;
        self.within_chunks.varied_target += other.within_chunks.varied_target;
        self.chance = self.chance.into_iter().chain(other.chance).reduce(f64::min);
    }

    /// Returns the estimated share of the rows that are copies, or `None` if repeats are rare or natural.
    pub(crate) fn copied_share(&self) -> Option<f64> {
        let share = Repeats::count(&self.sample).copied_share().max(self.within_chunks.copied_share());
        // On average, a row can repeat half of the distinct rows.
        let distinct = self.within_chunks.rows as f64 * (1.0 - share);
        let natural_share = self.chance? * distinct / 2.0;
        (self.sample.len() >= MIN_DISTINCT && share >= MIN_SHARE.max(MIN_EXCESS * natural_share))
            .then_some(share)
    }
}

/// Returns the note about a table of which this share is copies.
pub(crate) fn copies_note(share: f64) -> Note {
    let message = format!(
        "about {:.0}% of the rows are copies of other rows, so identical rows stay on one side of every split; every \
         copy still counts in training and in the metrics, so remove those that new data will not have",
        100.0 * share
    );
    Note::info("copied-rows", message)
}

/// Returns a hash of each row's features.
pub(super) fn row_keys(
    dataset: &Dataset,
    problem: &LearningProblem,
    batch: &RecordBatch,
) -> Result<Vec<u64>, WorkError> {
    hash_rows(dataset, problem, batch, |_| ())
}

/// Computes [`row_keys`], and passes the [`cell_codes`] of each hashed column to `visit`.
fn hash_rows(
    dataset: &Dataset,
    problem: &LearningProblem,
    batch: &RecordBatch,
    mut visit: impl FnMut(&[u64]),
) -> Result<Vec<u64>, WorkError> {
    let features = std::collections::BTreeSet::from_iter(&problem.features);
    let rows = Vec::from_iter(0..batch.num_rows());
    let mut keys = vec![0_u64; rows.len()];
    for (at, column) in dataset.columns.iter().enumerate() {
        if !features.contains(&column.name) || is_row_id(column, dataset.rows) {
            continue;
        }
        let values = ColumnValues::by_name_with_hint(batch, at, &column.name, column.r#type)?;
        let codes = cell_codes(&values, is_number(column.r#type), &rows);
        visit(&codes);
        keys.iter_mut().zip(codes).for_each(|(key, code)| *key = rng::mix(*key ^ code));
    }
    Ok(keys)
}

/// Returns `true` for row numbers and unique strings, which may have been assigned after copying.
fn is_row_id(column: &Column, rows: u64) -> bool {
    match &column.summary {
        Summary::Numeric { min, max, .. } => {
            column.r#type == ColumnType::Integer && max - min + 1.0 == rows as f64
        }
        Summary::Categories { distinct, .. } => *distinct == Some(rows),
        Summary::Blank => false,
    }
}

/// The code of a missing value. No finite number has these bits.
pub(crate) const MISSING: u64 = u64::MAX;

/// Returns the [`cell_codes`] of one column of a chunk.
pub(crate) fn column_codes(
    dataset: &Dataset,
    batch: &RecordBatch,
    name: &str,
) -> Result<Vec<u64>, WorkError> {
    let is_numeric = dataset.column(name).is_some_and(|column| is_number(column.r#type));
    let rows = Vec::from_iter(0..batch.num_rows());
    Ok(cell_codes(&column_values(dataset, batch, name)?, is_numeric, &rows))
}

/// Returns a code for each of `rows` that is equal for equal values.
pub(crate) fn cell_codes(values: &ColumnValues, is_numeric: bool, rows: &[usize]) -> Vec<u64> {
    if is_numeric {
        let mut numbers = vec![0.0_f64; rows.len()];
        values.numbers(rows, &mut numbers);
        return numbers
            .into_iter()
            .map(|number| if number.is_nan() { MISSING } else { number.to_bits() })
            .collect();
    }
    let hash = |text: &str| text.bytes().fold(0_u64, |hash, byte| rng::mix(hash ^ u64::from(byte)));
    rows.iter().map(|row| values.text(*row).map_or(MISSING, |text| hash(&text))).collect()
}

/// Estimates the probability that two values are equal. One added pair keeps it positive.
fn collision_probability(mut codes: Vec<u64>) -> f64 {
    codes.sort_unstable();
    let pairs = |values: &[u64]| values.len() * values.len().saturating_sub(1) / 2;
    let equal: usize = codes.chunk_by(|a, b| a == b).map(pairs).sum();
    (equal + 1) as f64 / (pairs(&codes) + 1) as f64
}

/// Sorts the sets by key, and merges those with the same one.
fn merge_equal(sets: &mut Vec<EqualRows>) {
    sets.sort_unstable_by_key(|set| set.key);
    sets.dedup_by(|next, kept| {
        if next.key != kept.key {
            return false;
        }
        kept.rows += next.rows;
        if kept.target != next.target {
            kept.target = None;
        }
        true
    });
}
