//! Reads the training rows from which generated features are selected and fitted.

use std::cmp::Reverse;

use dml_core::{rng, sort::SharedSort};

use crate::{
    error::WorkError,
    learner::Rows,
    learners::trees::StoppingSplit,
    preprocess::{class_rates::class_rates, features::inner_fold},
};

/// The approximate number of rows that are read. Of a larger table, evenly spaced chunks are read.
pub(super) const MAX_SCANNED_ROWS: u64 = 1 << 20;

/// The number of most frequent classes for which features are selected.
pub(super) const MAX_CLASSES: usize = 4;

const SAMPLE_SEED: u64 = 0x6765_6e65_7261_7465;

/// Returns the expected size of the sample of a large table with `width` encoded columns.
pub(super) fn capacity(width: usize) -> usize {
    ((1_usize << 20) / width.max(1)).clamp(256, 1 << 14)
}

/// An encoded training row.
pub(super) struct TrainingRow<'a> {
    index: u64,
    pub(super) x: &'a [f64],
    pub(super) y: f64,
    pub(super) weight: f64,
    pub(super) fold: usize,
}

/// Returns a numeric target, or the indicator of `class`.
pub(super) fn output(y: f64, class: Option<u32>) -> f64 {
    class.map_or(y, |class| f64::from(y == f64::from(class)))
}

fn chunk_step(rows: &dyn Rows) -> usize {
    rows.max_rows(0..rows.chunks()).unwrap_or(0).div_ceil(MAX_SCANNED_ROWS).max(1) as usize
}

/// Returns an upper bound on the rows that [`scan`] visits, or 0 if it is unknown.
pub(super) fn max_scanned_rows(rows: &dyn Rows) -> usize {
    let chunks = (0..rows.chunks()).step_by(chunk_step(rows));
    chunks.filter_map(|chunk| rows.max_rows(chunk..chunk + 1)).sum::<u64>() as usize
}

/// Passes the training rows to `visit` in table order. It skips those for early stopping, whose loss would otherwise
/// keep falling while the model overfits.
pub(super) fn scan(
    rows: &dyn Rows,
    stopping: Option<StoppingSplit>,
    mut visit: impl FnMut(TrainingRow),
) -> Result<(), WorkError> {
    for chunk in (0..rows.chunks()).step_by(chunk_step(rows)) {
        for part in rows.part_iter(chunk)? {
            let part = part?;
            let weights = rows.weights(&part.rows)?;
            let split_keys = if part.together.is_empty() { &part.rows } else { &part.together };
            let held_out =
                stopping.map(|split| split.held_out(rows, &part.rows, &part.together)).transpose()?;
            let (cells, y) = part.cells();
            for (at, x) in cells.chunks_exact(part.x.ncols()).enumerate() {
                if held_out.as_ref().is_some_and(|held_out| held_out[at]) {
                    continue;
                }
                let weight = weights.as_ref().map_or(1.0, |weights| weights[at]);
                let fold = usize::from(inner_fold(split_keys[at]));
                visit(TrainingRow { index: part.rows[at], x, y: y[at], weight, fold });
            }
        }
    }
    Ok(())
}

/// A sample of the scanned rows. It only selects features, so an oversampled rare class needs no weights.
#[derive(Default)]
pub(super) struct SearchSample {
    pub(super) columns: Vec<Vec<f64>>,
    pub(super) y: Vec<f64>,
    /// The sample weights, scaled to a mean of 1.
    pub(super) weights: Vec<f64>,
    pub(super) folds: Vec<usize>,
    /// The argument of [`output`] for each output that features are selected for.
    pub(super) classes: Vec<Option<u32>>,
}

impl SearchSample {
    pub(super) fn read(rows: &dyn Rows, stopping: Option<StoppingSplit>) -> Result<Self, WorkError> {
        let class_rows = rows.class_rows();
        let training_rows: u64 =
            rows.target().map_or_else(|| class_rows.iter().sum(), |moments| moments.count);
        let capacity = capacity(rows.width()) as f64;
        let share = capacity * chunk_step(rows) as f64 / training_rows.max(1) as f64;
        let is_stratified = class_rows.len() == 2;
        let strata = Vec::from_iter(class_rows.iter().filter(|_| is_stratified).map(|rows| *rows as f64));
        let sample = Self::read_share(rows, stopping, share, &strata)?;
        // A bag or a trial has only some of the profiled rows.
        let shortfall = capacity / sample.y.len().max(1) as f64;
        if share < 1.0 && shortfall > 2.0 {
            Self::read_share(rows, stopping, share * shortfall, &strata)
        } else {
            Ok(sample)
        }
    }

    /// `strata` has the rows of each class, or is empty for a uniform sample.
    fn read_share(
        rows: &dyn Rows,
        stopping: Option<StoppingSplit>,
        share: f64,
        strata: &[f64],
    ) -> Result<Self, WorkError> {
        let rates = class_rates(share, strata);
        let mut sample = Self {
            columns: vec![Vec::new(); rows.width()],
            classes: output_classes(&rows.class_rows()),
            ..Self::default()
        };
        scan(rows, stopping, |row| {
            if rng::uniform(SAMPLE_SEED, row.index) < rates.get(row.y as usize).copied().unwrap_or(share) {
                sample.columns.iter_mut().zip(row.x).for_each(|(column, value)| column.push(*value));
                sample.y.push(row.y);
                sample.weights.push(row.weight);
                sample.folds.push(row.fold);
            }
        })?;
        sample.columns.iter_mut().for_each(Vec::shrink_to_fit);
        let mean = sample.weights.iter().sum::<f64>() / sample.y.len() as f64;
        sample.weights.iter_mut().for_each(|weight| *weight /= mean);
        Ok(sample)
    }
}

fn output_classes(class_rows: &[u64]) -> Vec<Option<u32>> {
    match class_rows.len() {
        0 => vec![None],
        2 => vec![Some(1)],
        count => {
            let mut classes: Vec<u32> = (0..count as u32).collect();
            classes.shared_sort_by_key(|class| Reverse(class_rows[*class as usize]));
            classes.into_iter().take(MAX_CLASSES).map(Some).collect()
        }
    }
}
