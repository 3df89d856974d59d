//! Assigns the rows of a chunk to the training set or the test set.
//!
//! Rows are assigned by row number or, with a group column, by group. Grouping prevents leakage, such as
//! testing a model on a patient that it was trained on.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::RecordBatch;
use dml_core::{Dataset, Digest, Split, Summary, job::LearningProblem, rng};

use crate::{error::WorkError, prepare::ColumnValues};

/// Applies a train/test split to the rows of one chunk.
pub(super) struct RowSplitter<'a> {
    first_row: u64,
    group: Option<GroupColumn<'a>>,
}

struct GroupColumn<'a> {
    values: ColumnValues<'a>,
    /// Index of each group listed in the column summary. Listed groups are assigned by index, like rows, so
    /// that each fold gets its share even when there are few groups.
    indices: BTreeMap<&'a str, u64>,
    /// `true` if `indices` is taken to list every group.
    is_complete: bool,
}

/// With fewer groups than this, a holdout is chosen directly from the existing groups. The general split
/// works on runs of this many consecutive keys, and could choose only keys that do not exist.
const FEW_GROUPS: u64 = 10;

impl<'a> RowSplitter<'a> {
    pub(super) fn new(
        dataset: &'a Dataset,
        problem: &LearningProblem,
        chunk: usize,
        batch: &'a RecordBatch,
    ) -> Result<Self, WorkError> {
        let group = problem.group.as_ref().map(|name| {
            let missing = || WorkError::Input(format!("the dataset has no column '{name}'"));
            let column = dataset.column(name).ok_or_else(missing)?;
            let (listed, is_complete) = match &column.summary {
                Summary::Numeric { counts, .. } => (&counts[..], true),
                Summary::Categories { top, distinct, .. } => (&top[..], *distinct == Some(top.len() as u64)),
                Summary::Blank => (&[][..], true),
            };
            let indices = listed.iter().map(|count| count.value.as_str()).zip(0..).collect();
            Ok(GroupColumn {
                values: ColumnValues::by_name(batch, name, column.r#type)?,
                indices,
                is_complete,
            })
        });
        Ok(Self { first_row: dataset.first_row(chunk), group: group.transpose()? })
    }

    /// Returns `true` if the row at this index in the chunk is a test row.
    #[inline]
    pub(super) fn is_test(&self, split: &Split, row: usize) -> bool {
        match self.group {
            None => split.is_test(self.first_row + row as u64),
            Some(_) => self.is_in_test_group(split, row),
        }
    }

    fn is_in_test_group(&self, split: &Split, row: usize) -> bool {
        if let Split::Holdout { seed, fraction } = *split
            && let Some(GroupColumn { values, indices, is_complete: true }) = &self.group
            && let groups @ 2..FEW_GROUPS = indices.len() as u64
            && let Some(index) = values.formatted(row).and_then(|text| indices.get(&*text))
        {
            let test_groups = (fraction * groups as f64).round().clamp(1.0, groups as f64 - 1.0);
            return ((index + rng::draw(seed, 0) % groups) % groups) < test_groups as u64;
        }
        split.is_test(self.split_key(row))
    }

    /// Returns the key by which a row is assigned to a split. Rows of the same group have the same key.
    pub(super) fn split_key(&self, row: usize) -> u64 {
        let found = self.group.as_ref().and_then(|group| Some((group, group.values.formatted(row)?)));
        match found {
            Some((GroupColumn { indices, .. }, text)) => {
                let hash = |text: Cow<str>| Digest::of(text.as_bytes()).seed();
                indices.get(&*text).copied().unwrap_or_else(|| hash(text))
            }
            // A row without a group forms its own group.
            None => self.first_row + row as u64,
        }
    }
}
