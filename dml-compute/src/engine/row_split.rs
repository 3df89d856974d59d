//! Assigns the rows of a chunk to the training set or the test set.
//!
//! Rows are assigned by row number, by group or by time. Grouping prevents leakage, such as testing a model on a
//! patient that it was trained on. Splitting by time prevents training on the future of the test rows.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::RecordBatch;
use dml_core::{
    Dataset, Digest, Params, Recipe, Split, Summary, job::LearningProblem, recipe::RESERVED_FRACTION, rng,
};

use super::time_split::TimeWindow;
use crate::{error::WorkError, prepare::ColumnValues};

/// The use of a row in one split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Training,
    Test,
    /// The row has no weight, is reserved for a later test, or is later than the test rows.
    Unused,
}

/// A split together with the options of a recipe that affect which rows it uses.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SplitRule {
    pub(super) split: Split,
    /// The split whose test rows are reserved. See [`Recipe::is_nested`].
    outer: Option<Split>,
    /// The time column and the test period, which replace both splits.
    time: Option<(String, TimeWindow)>,
    pub(super) weight: Option<String>,
}

impl SplitRule {
    /// Creates the rule of a fit or a model, whose `params` may hold a recipe and a [`TimeWindow`].
    pub(super) fn new(split: Split, params: &Params) -> Self {
        let recipe = Recipe::from_params(params).unwrap_or_default();
        let time = recipe.time.zip(TimeWindow::from_params(params));
        let mut rule = Self { split, outer: None, time, weight: recipe.weight };
        if let (true, Split::Holdout { seed, .. } | Split::Fold { seed, .. }) =
            (recipe.is_nested, &mut rule.split)
        {
            // The outer split is the one that the study's final training uses, so it keeps the seed.
            rule.outer = Some(Split::Holdout { seed: *seed, fraction: RESERVED_FRACTION });
            *seed = rng::draw(*seed, u64::MAX);
        }
        rule
    }
}

/// Applies a [`SplitRule`] to the rows of one chunk.
pub(super) struct RowSplitter<'a> {
    first_row: u64,
    split: Split,
    outer: Option<Split>,
    group: Option<GroupColumn<'a>>,
    time: Option<(ColumnValues<'a>, TimeWindow)>,
    weights: Option<ColumnValues<'a>>,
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
        rule: &SplitRule,
        chunk: usize,
        batch: &'a RecordBatch,
    ) -> Result<Self, WorkError> {
        let group = problem.group.as_ref().map(|name| {
            let values = column_values(dataset, batch, name)?;
            let (listed, is_complete) = match dataset.column(name).map(|column| &column.summary) {
                Some(Summary::Numeric { counts, .. }) => (&counts[..], true),
                Some(Summary::Categories { top, distinct, .. }) => {
                    (&top[..], *distinct == Some(top.len() as u64))
                }
                Some(Summary::Blank) | None => (&[][..], true),
            };
            let indices = listed.iter().map(|count| count.value.as_str()).zip(0..).collect();
            Ok::<_, WorkError>(GroupColumn { values, indices, is_complete })
        });
        let time = match &rule.time {
            Some((name, window)) => Some((column_values(dataset, batch, name)?, *window)),
            None => None,
        };
        Ok(Self {
            first_row: dataset.first_row(chunk),
            split: rule.split,
            outer: rule.outer,
            group: group.transpose()?,
            time,
            weights: rule.weight.as_ref().map(|name| column_values(dataset, batch, name)).transpose()?,
        })
    }

    /// Returns the use of the row at this index in the chunk.
    #[inline]
    pub(super) fn side(&self, row: usize) -> Side {
        if self.weights.is_some() && self.weight(row) <= 0.0 {
            return Side::Unused;
        }
        match (&self.time, &self.outer) {
            (Some((times, window)), _) => window.side(times.number(row)),
            (None, Some(outer)) if self.is_test(outer, row) => Side::Unused,
            (None, _) if self.is_test(&self.split, row) => Side::Test,
            (None, _) => Side::Training,
        }
    }

    /// Returns a row's sample weight, which is 1 if there is no weight column.
    pub(super) fn weight(&self, row: usize) -> f64 {
        self.weights.map_or(1.0, |weights| weights.number(row).unwrap_or(0.0))
    }

    #[inline]
    fn is_test(&self, split: &Split, row: usize) -> bool {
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

/// Returns the values of a dataset's column in one of its chunks.
pub(super) fn column_values<'a>(
    dataset: &Dataset,
    batch: &'a RecordBatch,
    name: &str,
) -> Result<ColumnValues<'a>, WorkError> {
    let missing = || WorkError::Input(format!("the dataset has no column '{name}'"));
    ColumnValues::by_name(batch, name, dataset.column(name).ok_or_else(missing)?.r#type)
}
