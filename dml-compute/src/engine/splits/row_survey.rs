//! Finds what the splits need to know about the whole table: its copies, groups and rare classes.

use std::collections::BTreeSet;

use arrow_array::RecordBatch;
use dml_core::{Dataset, Task, job::LearningProblem, rng};
use serde::{Deserialize, Serialize};

use super::{
    copies::{CopySurvey, MISSING, column_codes},
    stratify::RareClasses,
};
use crate::error::WorkError;

/// The number of groups at which counting stops.
const MAX_GROUPS: usize = 4096;

/// Mergeable statistics of the rows that have a target.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RowSurvey {
    groups: BTreeSet<u64>,
    copies: CopySurvey,
    /// Whether splits identify rows by number or by features is known only after the last chunk.
    rare_by_number: RareClasses,
    rare_by_features: RareClasses,
}

/// The conclusions of a [`RowSurvey`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RowFindings {
    /// The number of groups, unless there are none or too many to count.
    pub(crate) groups: Option<u64>,
    /// The share of the rows that are copies, if there are any.
    pub(crate) copied_share: Option<f64>,
    /// See [`RareClasses::keys`]. Empty for a table of one chunk.
    pub(crate) rare_rows: Vec<Vec<u32>>,
}

impl RowSurvey {
    pub(crate) fn of_chunk(
        dataset: &Dataset,
        problem: &LearningProblem,
        chunk: usize,
        batch: &RecordBatch,
    ) -> Result<Self, WorkError> {
        let first = dataset.first_row(chunk);
        let targets = column_codes(dataset, batch, &problem.target)?;
        let labeled = (0..targets.len()).filter(|row| targets[*row] != MISSING);
        // Copies have the same group, so they already stay together.
        if let Some(group) = &problem.group {
            let codes = column_codes(dataset, batch, group)?;
            let mut survey = Self::default();
            survey.add_groups(labeled.map(|row| match codes[row] {
                // A row without a group forms its own group.
                MISSING => rng::draw(0, first + row as u64),
                code => code,
            }));
            return Ok(survey);
        }
        let (copies, keys) = CopySurvey::of_chunk(dataset, problem, batch, &targets)?;
        let mut survey = Self { copies, ..Self::default() };
        if problem.task == Task::Classification && dataset.chunks.len() > 1 {
            for row in labeled {
                survey.rare_by_number.record(targets[row], (first + row as u64) as u32);
                survey.rare_by_features.record(targets[row], keys[row] as u32);
            }
        }
        Ok(survey)
    }

    fn add_groups(&mut self, codes: impl IntoIterator<Item = u64>) {
        for code in codes {
            if self.groups.len() >= MAX_GROUPS {
                break;
            }
            self.groups.insert(code);
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.add_groups(other.groups);
        self.copies.merge(other.copies);
        self.rare_by_number.merge(other.rare_by_number);
        self.rare_by_features.merge(other.rare_by_features);
    }

    pub(crate) fn findings(self) -> RowFindings {
        let copied_share = self.copies.copied_share();
        let rare = if copied_share.is_some() { self.rare_by_features } else { self.rare_by_number };
        let groups = (1..MAX_GROUPS).contains(&self.groups.len()).then_some(self.groups.len() as u64);
        RowFindings { groups, copied_share, rare_rows: rare.keys() }
    }
}
