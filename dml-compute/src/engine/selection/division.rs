//! The work units of a job that predicts the validation rows with several models: one per model and range of chunks.

use std::ops::Range;

use dml_core::{Dataset, JobSpec, Plan, job::LearningProblem};

use crate::engine::rare_class::has_rare_class;

#[derive(Clone, Copy)]
pub(super) struct Division {
    models: u32,
    ranges: u32,
}

impl Division {
    pub(super) fn new(job: &JobSpec, models: usize) -> Self {
        let models = models.max(1) as u32;
        Self { models, ranges: (job.plan.units / models).max(1) }
    }

    pub(super) fn units(self) -> u32 {
        self.models * self.ranges
    }

    /// Returns the position of a unit's model.
    pub(super) fn model(self, unit: u32) -> usize {
        (unit % self.models) as usize
    }

    /// Returns a unit's chunks, if it has any. With a rare class, each unit would read all rows to draw its sample,
    /// so the first has all.
    pub(super) fn chunks(
        self,
        unit: u32,
        dataset: &Dataset,
        problem: &LearningProblem,
    ) -> Option<Range<usize>> {
        let ranges = if has_rare_class(dataset, problem) { 1 } else { self.ranges };
        let range = Some(unit / self.models).filter(|range| *range < ranges)?;
        Some(Plan { rounds: 1, units: ranges, fold: true }.unit_range(range, dataset.chunks.len()))
    }

    /// Returns the results for the model at `position` in the order of their chunks, without those of units that had none.
    pub(super) fn partials<'a>(self, position: usize, all: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
        all.iter().copied().skip(position).step_by(self.models as usize).filter(|bytes| !bytes.is_empty())
    }
}
