//! Finds the time from which the target varies. A model cannot be trained on the rows before it.

use arrow_array::RecordBatch;
use serde::{Deserialize, Serialize};

use super::SurveyedTable;
use crate::{
    engine::splits::copies::{MISSING, column_codes},
    error::WorkError,
};

/// The two targets that occur first, each as its earliest time and its code, in that order.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Onset(Vec<(f64, u64)>);

impl Onset {
    pub(super) fn of_chunk(table: &SurveyedTable, batch: &RecordBatch) -> Result<Self, WorkError> {
        let mut onset = Self::default();
        let Some(time) = &table.recipe.time else { return Ok(onset) };
        let targets = column_codes(table.dataset, batch, &table.problem.target)?;
        for (time, target) in column_codes(table.dataset, batch, time)?.into_iter().zip(targets) {
            if time != MISSING && target != MISSING {
                onset.record(f64::from_bits(time), target);
            }
        }
        Ok(onset)
    }

    pub(super) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(time, target)| self.record(time, target));
    }

    fn record(&mut self, time: f64, target: u64) {
        if self.time().is_some_and(|onset| time >= onset) {
            return;
        }
        match self.0.iter_mut().find(|(_, known)| *known == target) {
            Some((earliest, _)) => *earliest = earliest.min(time),
            None => self.0.push((time, target)),
        }
        self.0.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        self.0.truncate(2);
    }

    /// Returns the earliest time by which the rows have two targets.
    pub(super) fn time(&self) -> Option<f64> {
        self.0.get(1).map(|(time, _)| *time)
    }
}
