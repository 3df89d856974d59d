//! The rows that a work unit of an evaluation or a batch prediction covers, and plans for costly models.

use std::ops::Range;

use dml_core::{Dataset, Plan, TrainingSpec};

use super::{
    CELLS_PER_PREDICTION, Engine, estimate::TableBounds, evaluation::budget::EvaluationBudget, plan_by_cells,
};
use crate::{
    metrics::{JACKKNIFE_BLOCKS, ScoreResolution},
    model::Model,
};

/// Approximate number of multiplications per work unit: at most about a second of work.
const UNIT_COST: f64 = (1_u64 << 30) as f64;

/// Cost alone divides a job only if it fills more than `MIN_COSTLY_UNITS`, and into at most about
/// `MAX_COSTLY_UNITS`.
const MIN_COSTLY_UNITS: f64 = 4.0;
const MAX_COSTLY_UNITS: f64 = 4096.0;

/// Approximate number of scores in the result of one work unit.
const SCORES_PER_UNIT: u64 = 1 << 20;

/// Maximum number of units of a multiclass evaluation that has enough rows to fill their score histograms. The reduce
/// step holds the histograms of all units.
const MAX_SATURATED_UNITS: u32 = 16;

/// The rows of a work unit: whole chunks or, if the plan has several units per chunk, a slice of one chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnitRows {
    /// The chunks.
    pub chunks: Range<usize>,
    slice: usize,
    slices: usize,
}

impl UnitRows {
    /// Returns the rows of unit `index`, for a dataset with this many chunks.
    pub fn new(plan: &Plan, index: u32, chunks: usize) -> Self {
        let units = plan.units as usize;
        let index_usize = index as usize;
        if units <= chunks || !units.is_multiple_of(chunks) {
            return Self { chunks: plan.unit_range(index, chunks), slice: 0, slices: 1 };
        }
        let slices = units / chunks;
        let chunk = index_usize / slices;
        Self { chunks: chunk..chunk + 1, slice: index_usize % slices, slices }
    }

    /// Returns the unit's rows within one of its chunks, which has `chunk_rows` rows.
    pub fn within_chunk(&self, chunk_rows: usize) -> Range<usize> {
        chunk_rows * self.slice / self.slices..chunk_rows * (self.slice + 1) / self.slices
    }

    /// Deals out tasks that concern a whole chunk among its units. Returns `true` if this unit gets `task`.
    pub(super) fn has_task(&self, task: usize) -> bool {
        task % self.slices == self.slice
    }
}

impl Engine {
    /// Partitions the evaluations of a training, whose models and validation must be set. Unlike
    /// [`Engine::plan_evaluate`], it gives costly models enough units to show progress.
    pub fn plan_evaluate_models(&self, dataset: &Dataset, training: &TrainingSpec) -> Plan {
        let table = TableBounds::new(dataset, &training.problem, &training.recipe());
        let splits = training.validation_splits();
        let rows = dataset.rows as f64 * splits.first().map_or(1.0, |split| split.training_share());
        let learners = training.models.iter().filter_map(|model| self.registry.get(&model.kind).ok());
        let costs = learners
            .map(|learner| learner.prediction_cost(rows as u64, table.width(learner.kind().encoding)));
        let budget = EvaluationBudget::new(dataset.rows, &splits, costs.max().unwrap_or(0));
        let resolution = ScoreResolution::new(table.shape.classes, budget.test_rows);
        let block_rows = budget.test_rows / f64::from(MAX_SATURATED_UNITS) / JACKKNIFE_BLOCKS as f64;
        let mut plan = self.plan_evaluate(dataset);
        if resolution != ScoreResolution::FULL && block_rows > resolution.levels() {
            plan.units = plan.units.min(MAX_SATURATED_UNITS);
        }
        with_min_units(plan, dataset, units_for_cost(budget.total_cost(table.shape.columns)))
    }

    /// Partitions a batch prediction with `model`. Unlike [`Engine::plan_predict`], it bounds the time and the
    /// result of each unit for models that are costly or have many classes. See [`UnitRows`].
    pub fn plan_prediction(&self, dataset: &Dataset, model: &Model) -> Plan {
        let cost = dataset.rows as f64 * model.prediction_cost(&self.registry) as f64;
        let scores = dataset.rows.saturating_mul(model.classes.len() as u64);
        let units = units_for_cost(cost).max(scores / SCORES_PER_UNIT);
        // Each member of an ensemble reads every cell.
        let passes = model.decode_ensemble().ok().flatten().map_or(1, |ensemble| ensemble.members.len());
        let scanning = plan_by_cells(dataset, CELLS_PER_PREDICTION / passes as u64);
        with_min_units(self.plan_predict(dataset), dataset, units.max(scanning.units.into()))
    }
}

fn units_for_cost(cost: f64) -> u64 {
    let units = cost / UNIT_COST;
    if units > MIN_COSTLY_UNITS { units.min(MAX_COSTLY_UNITS).ceil() as u64 } else { 1 }
}

/// Returns `plan` with at least `units` units. If that is more than one per chunk, each chunk gets equally many.
fn with_min_units(plan: Plan, dataset: &Dataset, units: u64) -> Plan {
    let chunks = dataset.chunks.len().max(1) as u64;
    let units = if units > chunks { units.next_multiple_of(chunks) } else { units };
    Plan { units: plan.units.max(units.try_into().unwrap_or(u32::MAX)), ..plan }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_cover_every_row_once_and_in_order() {
        for (units, chunks) in [(1, 0), (1, 3), (2, 3), (3, 3), (4, 3), (12, 3), (30, 3)] {
            let plan = Plan { rounds: 1, units, fold: true };
            let rows = (0..units).map(|index| UnitRows::new(&plan, index, chunks)).flat_map(|unit| {
                let rows = unit.within_chunk(7);
                unit.chunks.flat_map(move |chunk| rows.clone().map(move |row| 7 * chunk + row))
            });
            assert!(rows.eq(0..7 * chunks), "{units} units, {chunks} chunks");
        }
    }
}
