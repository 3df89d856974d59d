//! Selects and fits [sparse crosses](SparseCross).
//!
//! They resemble the combinations of CatBoost (Prokhorenkova et al. 2018, "CatBoost: unbiased boosting with categorical
//! features"), but are chosen before the trees, by forward regression of the target on out-of-fold target encodings. A
//! cross therefore scores only for what the single columns and the earlier crosses do not explain.

use std::{cmp::Reverse, collections::BTreeSet};

use dml_core::rng;

use super::{
    MAX_KEYS, SparseCross,
    sample::{max_scanned_rows, output, scan},
};
use crate::{
    error::WorkError,
    learner::{INNER_FOLDS, Rows},
    learners::trees::StoppingSplit,
    preprocess::prepare::WeightedMoments,
};

/// The maximum number of columns that are combined.
pub(super) const MAX_CODE_COLUMNS: usize = 12;

/// The approximate number of rows on which crosses are scored.
pub(super) const SCORED_ROWS: usize = 1 << 15;

/// The maximum number of values in all sparse crosses of a model. Each keeps its most frequent combinations.
pub(super) const MAX_STORED_VALUES: usize = 1 << 20;

/// The maximum number of columns for each requested cross. The encodings of single codes count too.
pub(super) const COLUMNS_PER_CROSS: usize = 4;

/// The weight, in rows, of the overall mean in the mean of a combination.
const SMOOTHING: f64 = 5.0;

/// The number of stored values per standard deviation of the target, and per doubling of a count. Rounding hides the
/// small differences between the folds of a frequent combination, from which trees could infer the folds' targets.
const EFFECT_STEPS: f64 = 32.0;
const COUNT_STEPS: f64 = 2.0;

/// The error that a cross must remove, in multiples of that of an average row. Most integers are quantities, whose
/// interactions trees find by themselves, so they need far more evidence.
const MIN_GAIN: f64 = 4.0;
const MIN_GAIN_OF_INTEGERS: f64 = 40.0;

/// An encoding is redundant if the earlier ones leave less than this share of its sum of squares.
const MIN_NEW_SHARE: f64 = 1e-3;

const SAMPLE_SEED: u64 = u64::from_be_bytes(*b"codepair");

/// An encoded column that may be a key of a cross.
#[derive(Clone, Copy)]
pub(super) struct CodeColumn {
    pub(super) column: usize,
    pub(super) kind: CodeKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CodeKind {
    /// Few categories or integers.
    Few,
    /// Many categories, which already have a target and a frequency encoding.
    Categories,
    /// Many integers whose name or effect shows that they are codes.
    Codes,
    /// Many integers that may be codes.
    Integers,
}

/// Returns up to `limit` crosses, after the encodings of single integer codes. Each comes as the model stores it, and
/// with a matrix for each inner fold.
pub(super) fn sparse_crosses(
    columns: &[CodeColumn],
    classes: &[Option<u32>],
    limit: usize,
    rows: &dyn Rows,
    stopping: Option<StoppingSplit>,
) -> Result<Vec<[SparseCross; 2]>, WorkError> {
    if columns.iter().all(|column| column.kind == CodeKind::Few) {
        return Ok(Vec::new());
    }
    let table = CodeTable::read(columns, classes, rows, stopping)?;
    let width = classes.len() + 1;
    let capacity = COLUMNS_PER_CROSS * limit / width;
    let codes = (0..columns.len()).filter(|at| columns[*at].kind == CodeKind::Codes);
    let mut selected: Vec<Vec<usize>> = codes.map(|at| vec![at]).take(capacity / 2).collect();
    selected.extend(Selection::new(&table).select(limit.min(capacity - selected.len()), rows)?);
    let mut crosses = Vec::new();
    for keys in &selected {
        rows.check_interrupt()?;
        crosses.extend(table.fit(keys, MAX_STORED_VALUES / (selected.len() * width)));
    }
    Ok(crosses)
}

/// The codes and targets of the training rows.
struct CodeTable<'a> {
    columns: &'a [CodeColumn],
    classes: &'a [Option<u32>],
    /// The residues of the codes in row-major order, with `u32::MAX` for a missing one.
    codes: Vec<u32>,
    y: Vec<f64>,
    /// The sample weights, scaled to a mean of 1.
    weights: Vec<f64>,
    folds: Vec<u8>,
    /// The mean of each output, and the inverse of its standard deviation, or 0 if it is constant.
    scales: Vec<(f64, f64)>,
}

/// A sum for each inner fold.
type FoldSums = [f64; INNER_FOLDS];

fn sum_without(sums: &FoldSums, excluded: Option<usize>) -> f64 {
    (0..INNER_FOLDS).filter(|fold| Some(*fold) != excluded).map(|fold| sums[fold]).sum()
}

/// A row's hash in the upper half and its index in the lower one, so that sorting groups the rows by combination.
type HashedRow = u64;

fn groups(sorted: &[HashedRow]) -> impl Iterator<Item = &[HashedRow]> {
    sorted.chunk_by(|a, b| a >> 32 == b >> 32)
}

fn index(row: HashedRow) -> usize {
    row as u32 as usize
}

impl<'a> CodeTable<'a> {
    fn read(
        columns: &'a [CodeColumn],
        classes: &'a [Option<u32>],
        rows: &dyn Rows,
        stopping: Option<StoppingSplit>,
    ) -> Result<Self, WorkError> {
        let capacity = max_scanned_rows(rows);
        let mut codes = Vec::with_capacity(capacity * columns.len());
        let mut y = Vec::with_capacity(capacity);
        let mut weights = Vec::with_capacity(capacity);
        let mut folds = Vec::with_capacity(capacity);
        let mut moments = vec![WeightedMoments::default(); classes.len()];
        scan(rows, stopping, |row| {
            codes.extend(
                columns.iter().map(|key| SparseCross::residue(row.x[key.column]).unwrap_or(u32::MAX)),
            );
            y.push(row.y);
            weights.push(row.weight);
            folds.push(row.fold as u8);
            for (moments, class) in moments.iter_mut().zip(classes) {
                moments.add(output(row.y, *class), row.weight);
            }
        })?;
        let mean = weights.iter().sum::<f64>() / weights.len() as f64;
        weights.iter_mut().for_each(|weight| *weight /= mean);
        let scale = |moments: &WeightedMoments| {
            (moments.mean, if moments.std().is_normal() { moments.std().recip() } else { 0.0 })
        };
        Ok(Self { columns, classes, codes, y, weights, folds, scales: moments.iter().map(scale).collect() })
    }

    /// Returns a standardized output of a row.
    fn target(&self, row: usize, at: usize) -> f64 {
        let (mean, factor) = self.scales[at];
        (output(self.y[row], self.classes[at]) - mean) * factor
    }

    /// Sorts the positions of `rows` by combination, without those that lack a code.
    fn sort(&self, keys: &[usize], rows: impl ExactSizeIterator<Item = usize>) -> Vec<HashedRow> {
        let mut sorted = Vec::with_capacity(rows.len());
        for (position, row) in (0_u64..).zip(rows) {
            let codes = &self.codes[row * self.columns.len()..];
            let residues = keys.iter().map(|key| Some(codes[*key]).filter(|code| *code != u32::MAX));
            sorted.extend(SparseCross::hash(residues).map(|hash| (u64::from(hash) << 32) | position));
        }
        sorted.sort_unstable();
        sorted
    }

    /// Returns the weighted sums of `value` over some rows.
    fn sums(&self, rows: impl Iterator<Item = usize>, value: impl Fn(usize) -> f64) -> FoldSums {
        let mut sums = FoldSums::default();
        rows.for_each(|row| sums[usize::from(self.folds[row])] += self.weights[row] * value(row));
        sums
    }

    /// Returns the cross of the `capacity` most frequent combinations, or `None` if no row has all codes.
    fn fit(&self, keys: &[usize], capacity: usize) -> Option<[SparseCross; 2]> {
        let sorted = self.sort(keys, 0..self.y.len());
        let mut kept: Vec<&[HashedRow]> = Vec::with_capacity(groups(&sorted).count());
        kept.extend(groups(&sorted));
        if kept.len() > capacity {
            kept.select_nth_unstable_by_key(capacity, |group| (Reverse(group.len()), group[0]));
            kept.truncate(capacity);
            kept.sort_unstable_by_key(|group| group[0]);
        }
        let mut stored = Vec::new();
        let mut by_fold: [Vec<i8>; INNER_FOLDS] = Default::default();
        for group in &kept {
            let rows = || group.iter().copied().map(index);
            let weights = self.sums(rows(), |_| 1.0);
            let mut push = |value: &dyn Fn(Option<usize>) -> f64| {
                stored.push(value(None).round() as i8);
                for (fold, values) in by_fold.iter_mut().enumerate() {
                    values.push(value(Some(fold)).round() as i8);
                }
            };
            for at in 0..self.classes.len() {
                let sums = self.sums(rows(), |row| self.target(row, at));
                push(&|excluded| EFFECT_STEPS * effect(&sums, &weights, excluded));
            }
            push(&|excluded| {
                let folds = INNER_FOLDS - usize::from(excluded.is_some());
                let count = sum_without(&weights, excluded) * INNER_FOLDS as f64 / folds as f64;
                COUNT_STEPS * libm::log2(1.0 + count)
            });
        }
        let cross = |values: Vec<i8>| SparseCross {
            keys: keys.iter().map(|key| self.columns[*key].column).collect(),
            classes: self.classes.to_vec(),
            hashes: kept.iter().map(|group| (group[0] >> 32) as u32).collect(),
            values,
        };
        (!kept.is_empty()).then(|| [cross(stored), cross(by_fold.concat())])
    }
}

/// Returns the smoothed mean of a standardized output.
fn effect(sums: &FoldSums, weights: &FoldSums, excluded: Option<usize>) -> f64 {
    sum_without(sums, excluded) / (sum_without(weights, excluded) + SMOOTHING)
}

/// A least squares fit of one output, to which columns are added. Rows are scaled by the root of their weight.
struct Regression {
    residuals: Vec<f32>,
    /// An orthonormal basis of the columns.
    basis: Vec<Vec<f32>>,
}

/// Returns the dot product. Its fixed lanes let it be vectorized with the same result on any CPU.
fn dot(left: &[f32], right: &[f32]) -> f64 {
    let mut lanes = [0.0_f32; 16];
    let (left_blocks, left_rest) = left.as_chunks::<16>();
    let (right_blocks, right_rest) = right.as_chunks::<16>();
    for (left, right) in left_blocks.iter().zip(right_blocks) {
        lanes.iter_mut().zip(left.iter().zip(right)).for_each(|(sum, (a, b))| *sum += a * b);
    }
    let rest = left_rest.iter().zip(right_rest).map(|(a, b)| a * b);
    lanes.into_iter().chain(rest).map(f64::from).sum()
}

/// Removes the part of `values` along a unit vector.
fn project_out(values: &mut [f32], direction: &[f32]) {
    let length = dot(values, direction) as f32;
    values.iter_mut().zip(direction).for_each(|(value, part)| *value -= length * part);
}

impl Regression {
    /// Returns the error that a column would remove with a positive coefficient, in multiples of an average row's.
    fn gain(&self, column: &[f32]) -> f64 {
        let product = dot(column, &self.residuals);
        if product <= 0.0 {
            return 0.0;
        }
        let squares = dot(column, column);
        let projections = self.basis.iter().map(|direction| dot(column, direction));
        let remaining = squares - projections.map(|length| length * length).sum::<f64>();
        let mean_square = dot(&self.residuals, &self.residuals) / column.len() as f64;
        if remaining > MIN_NEW_SHARE * squares { product * product / remaining / mean_square } else { 0.0 }
    }

    fn add(&mut self, mut column: Vec<f32>) {
        let squares = dot(&column, &column);
        self.basis.iter().for_each(|direction| project_out(&mut column, direction));
        let remaining = dot(&column, &column);
        if remaining > MIN_NEW_SHARE * squares {
            column.iter_mut().for_each(|value| *value /= remaining.sqrt() as f32);
            project_out(&mut self.residuals, &column);
            self.basis.push(column);
        }
    }
}

/// The state of the forward selection.
struct Selection<'a> {
    table: &'a CodeTable<'a>,
    /// The indices of the scored rows in `table`.
    rows: Vec<usize>,
    /// One for each output.
    regressions: Vec<Regression>,
}

/// A cross that may be selected.
struct Candidate {
    keys: Vec<usize>,
    /// Its gain, divided by the least that it needs.
    score: f64,
    /// The number of crosses that had been selected when it was scored.
    scored_at: usize,
}

impl<'a> Selection<'a> {
    /// Starts from the target encodings of the single columns.
    fn new(table: &'a CodeTable<'a>) -> Self {
        let share = SCORED_ROWS as f64 / table.y.len() as f64;
        let is_scored = |row: &usize| rng::uniform(SAMPLE_SEED, *row as u64) < share;
        let rows: Vec<usize> = (0..table.y.len()).filter(is_scored).collect();
        let regression = |at: usize| {
            let residuals =
                rows.iter().map(|row| (table.weights[*row].sqrt() * table.target(*row, at)) as f32);
            Regression { residuals: residuals.collect(), basis: Vec::new() }
        };
        let regressions = (0..table.classes.len()).map(regression).collect();
        let mut selection = Self { table, rows, regressions };
        (0..table.columns.len()).for_each(|key| selection.add(&[key]));
        selection
    }

    /// Returns the out-of-fold target encoding of each output.
    fn encode(&self, keys: &[usize]) -> Vec<Vec<f32>> {
        let table = self.table;
        let mut encodings = vec![vec![0.0; self.rows.len()]; self.regressions.len()];
        let sorted = table.sort(keys, self.rows.iter().copied());
        for group in groups(&sorted).filter(|group| group.len() > 1) {
            let rows = || group.iter().map(|row| self.rows[index(*row)]);
            let weights = table.sums(rows(), |_| 1.0);
            for (at, encoding) in encodings.iter_mut().enumerate() {
                let sums = table.sums(rows(), |row| table.target(row, at));
                let effects: FoldSums = std::array::from_fn(|fold| effect(&sums, &weights, Some(fold)));
                for (position, row) in group.iter().zip(rows()) {
                    let value = table.weights[row].sqrt() * effects[usize::from(table.folds[row])];
                    encoding[index(*position)] = value as f32;
                }
            }
        }
        encodings
    }

    fn add(&mut self, keys: &[usize]) {
        let encodings = self.encode(keys);
        self.regressions.iter_mut().zip(encodings).for_each(|(regression, column)| regression.add(column));
    }

    /// Scores a cross. Returns `None` if it gains too little, or if all its columns have few values.
    fn score(&self, keys: Vec<usize>, scored_at: usize) -> Option<Candidate> {
        let kinds = || keys.iter().map(|key| self.table.columns[*key].kind);
        if kinds().all(|kind| kind == CodeKind::Few) {
            return None;
        }
        let required =
            if kinds().any(|kind| kind == CodeKind::Integers) { MIN_GAIN_OF_INTEGERS } else { MIN_GAIN };
        let gains = self.regressions.iter().zip(self.encode(&keys));
        let gain: f64 = gains.map(|(regression, column)| regression.gain(&column)).sum();
        let score = gain / (required * (self.regressions.len() as f64).sqrt());
        (score > 1.0).then_some(Candidate { keys, score, scored_at })
    }

    /// Returns up to `limit` pairs, and triples that extend a selected pair.
    fn select(mut self, limit: usize, rows: &dyn Rows) -> Result<Vec<Vec<usize>>, WorkError> {
        let columns = self.table.columns.len();
        let mut selected = Vec::new();
        let mut proposed = BTreeSet::new();
        let mut parents: Vec<Vec<usize>> = (0..columns).map(|key| vec![key]).collect();
        let mut queue: Vec<Candidate> = Vec::new();
        while selected.len() < limit {
            for parent in parents.drain(..) {
                for key in (0..columns).filter(|key| !parent.contains(key)) {
                    rows.check_interrupt()?;
                    let mut keys = [&parent[..], &[key]].concat();
                    keys.sort_unstable();
                    if proposed.insert(keys.clone()) {
                        queue.extend(self.score(keys, selected.len()));
                    }
                }
            }
            rows.check_interrupt()?;
            let best = (0..queue.len()).max_by(|a, b| queue[*a].score.total_cmp(&queue[*b].score));
            let Some(Candidate { keys, scored_at, .. }) = best.map(|at| queue.swap_remove(at)) else { break };
            // A selection mostly lowers the other scores, so only the candidate that seems best is scored again.
            if scored_at < selected.len() {
                queue.extend(self.score(keys, selected.len()));
                continue;
            }
            self.add(&keys);
            parents.extend((keys.len() < MAX_KEYS).then(|| keys.clone()));
            selected.push(keys);
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_most_frequent_combinations_are_stored() {
        let codes = vec![7, 7, 7, 7, 7, 3, 3, 3, 5, u32::MAX];
        let table = CodeTable {
            columns: &[CodeColumn { column: 0, kind: CodeKind::Codes }],
            classes: &[None],
            y: codes.iter().map(|code| if *code == 7 { 1.0 } else { -1.0 }).collect(),
            weights: vec![1.0; 10],
            folds: (0..10).map(|row| row % 5).collect(),
            scales: vec![(0.0, 1.0)],
            codes,
        };
        let [stored, out_of_fold] = table.fit(&[0], 2).unwrap();
        let encode = |cross: &SparseCross, code: f64| {
            let mut outputs = [0.0; 2];
            cross.write(&[code], 0, &mut outputs);
            outputs
        };
        // The effects are 32 * 5 / 10, 32 * -3 / 8 and 32 * -2 / 7.
        assert_eq!(
            [7.0, 3.0, 5.0].map(|code| encode(&stored, code)),
            [[16.0, 5.0], [-12.0, 4.0], [0.0, 0.0]]
        );
        assert_eq!(encode(&out_of_fold, 3.0), [-9.0, 4.0]);
        assert!(encode(&stored, f64::NAN)[0].is_nan());
    }
}
