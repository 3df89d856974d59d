//! Fits the target encodings among the generated features.
//!
//! Within a cell, an out-of-fold mean falls as the fold's own targets rise. Trees can identify the cell from the crossed
//! columns and learn that artifact, so well-populated cells have one value for all folds, and crosses are rounded.

use super::{
    Generated, Lookup,
    sample::{TrainingRow, output, scan},
};
use crate::{
    error::WorkError,
    learner::{INNER_FOLDS, Rows},
    learners::trees::StoppingSplit,
    preprocess::{features::fit::CATEGORY_SMOOTHING, prepare::WeightedMoments},
};

/// The least number of rows of a cell with one value for all folds.
const WELL_POPULATED_ROWS: u32 = 20;

/// The number of values of a cross per standard deviation of the target.
const CROSS_STEPS: f64 = 4.0;

/// Fills in the values of the target encodings. Returns the same columns with a table for each inner fold.
pub(super) fn fit_targets(
    generated: &mut [Generated],
    rows: &dyn Rows,
    stopping: Option<StoppingSplit>,
) -> Result<Vec<Generated>, WorkError> {
    let mut out_of_fold = generated.to_vec();
    let mut tallies = Vec::new();
    for (at, column) in generated.iter().enumerate() {
        if let Generated::Target { class, effects } = column {
            tallies.push((at, TargetTally::new(*class, effects.clone())));
        }
    }
    if !tallies.is_empty() {
        scan(rows, stopping, |row| tallies.iter_mut().for_each(|(_, tally)| tally.add(&row)))?;
    }
    let folds: [_; INNER_FOLDS] = std::array::from_fn(Some);
    for (at, tally) in tallies {
        generated[at] = tally.to_generated(&[None]);
        out_of_fold[at] = tally.to_generated(&folds);
    }
    Ok(out_of_fold)
}

#[derive(Clone, Copy, Default)]
struct FoldSums {
    rows: u32,
    weight: f64,
    sum: f64,
}

struct TargetTally {
    class: Option<u32>,
    lookup: Lookup,
    cells: Vec<[FoldSums; INNER_FOLDS]>,
    overall: WeightedMoments,
    rows: u64,
}

impl TargetTally {
    fn new(class: Option<u32>, lookup: Lookup) -> Self {
        let cells = vec![[FoldSums::default(); INNER_FOLDS]; lookup.cells()];
        Self { class, lookup, cells, overall: WeightedMoments::default(), rows: 0 }
    }

    fn add(&mut self, row: &TrainingRow) {
        let value = output(row.y, self.class);
        let sums = &mut self.cells[self.lookup.cell(row.x)][row.fold];
        sums.rows += 1;
        sums.weight += row.weight;
        sums.sum += row.weight * value;
        self.overall.add(value, row.weight);
        self.rows += 1;
    }

    /// Returns the column with one table for each fold in `excluded`.
    fn to_generated(&self, excluded: &[Option<usize>]) -> Generated {
        let mut effects = self.lookup.clone();
        for fold in excluded {
            effects.values.extend(self.cells.iter().map(|cell| self.effect(cell, *fold)));
        }
        Generated::Target { class: self.class, effects }
    }

    /// Returns the difference between a cell's smoothed mean and the overall mean, in standard deviations.
    fn effect(&self, cell: &[FoldSums; INNER_FOLDS], excluded: Option<usize>) -> f32 {
        let excluded = excluded.filter(|_| !is_well_populated(cell));
        let mut weight = CATEGORY_SMOOTHING * self.overall.weight / self.rows as f64;
        let mut excess = 0.0;
        for (_, sums) in cell.iter().enumerate().filter(|(fold, _)| Some(*fold) != excluded) {
            weight += sums.weight;
            excess += sums.sum - sums.weight * self.overall.mean;
        }
        let mut effect: f64 = excess / weight / self.overall.std();
        if self.lookup.keys.len() > 1 {
            effect = (effect * CROSS_STEPS).round() / CROSS_STEPS;
        }
        // The scanned rows may lack a class. This also replaces a negative zero.
        Some(effect as f32).filter(|effect| effect.is_normal()).unwrap_or(0.0)
    }
}

/// Returns `true` if a cell has many rows, and no group or heavy row dominates it.
fn is_well_populated(cell: &[FoldSums; INNER_FOLDS]) -> bool {
    let rows: u32 = cell.iter().map(|fold| fold.rows).sum();
    let weight: f64 = cell.iter().map(|fold| fold.weight).sum();
    rows >= WELL_POPULATED_ROWS && cell.iter().all(|fold| fold.rows > 0 && 2.0 * fold.weight < weight)
}
