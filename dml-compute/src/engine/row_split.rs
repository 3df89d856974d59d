//! Which rows of a chunk are for testing: a split tells rows apart by their numbers, or by what those that belong together
//! have in common, so that a model is not tested on a patient whom it has learned by heart.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::RecordBatch;
use dml_core::{Dataset, Digest, Split, Summary, job::Problem, rng};

use crate::{error::WorkError, prepare::ColumnValues};

/// The rows of a chunk.
pub(super) struct RowSplitter<'a> {
    first: u64,
    group: Option<GroupColumn<'a>>,
}

struct GroupColumn<'a> {
    values: ColumnValues<'a>,
    /// The places of those that the dataset's statistics name. Few groups are dealt out like rows, so that each part has its
    /// share of them.
    places: BTreeMap<&'a str, u64>,
    /// Whether they name all.
    are_all: bool,
}

/// With fewer groups than this a hold-out takes its part of them all. It is dealt out among so many neighbours, of which it
/// might take those that are not there.
const FEW: u64 = 10;

impl<'a> RowSplitter<'a> {
    pub(super) fn new(
        dataset: &'a Dataset,
        problem: &Problem,
        chunk: usize,
        batch: &'a RecordBatch,
    ) -> Result<Self, WorkError> {
        let group = problem.group.as_ref().map(|name| {
            let missing = || WorkError::Input(format!("the dataset has no column '{name}'"));
            let column = dataset.column(name).ok_or_else(missing)?;
            let (named, are_all) = match &column.summary {
                Summary::Numeric { counts, .. } => (&counts[..], true),
                Summary::Categories { top, distinct, .. } => (&top[..], *distinct == Some(top.len() as u64)),
                Summary::Blank => (&[][..], true),
            };
            let places = named.iter().map(|count| count.value.as_str()).zip(0..).collect();
            Ok(GroupColumn { values: ColumnValues::by_name(batch, name, column.r#type)?, places, are_all })
        });
        Ok(Self { first: dataset.first_row(chunk), group: group.transpose()? })
    }

    /// Whether the row at this place of the chunk is for testing.
    #[inline]
    pub(super) fn is_test(&self, split: &Split, row: usize) -> bool {
        match self.group {
            None => split.is_test(self.first + row as u64),
            Some(_) => self.is_of_test_group(split, row),
        }
    }

    fn is_of_test_group(&self, split: &Split, row: usize) -> bool {
        if let Split::Holdout { seed, fraction } = *split
            && let Some(GroupColumn { values, places, are_all: true }) = &self.group
            && let few @ 2..FEW = places.len() as u64
            && let Some(place) = values.formatted(row).and_then(|text| places.get(&*text))
        {
            let wanted = (fraction * few as f64).round().clamp(1.0, few as f64 - 1.0);
            return ((place + rng::draw(seed, 0) % few) % few) < wanted as u64;
        }
        split.is_test(self.split_key(row))
    }

    /// The number by which a row is dealt out: rows that belong together have the same.
    pub(super) fn split_key(&self, row: usize) -> u64 {
        let found = self.group.as_ref().and_then(|group| Some((group, group.values.formatted(row)?)));
        match found {
            Some((GroupColumn { places, .. }, text)) => {
                let hash = |text: Cow<str>| Digest::of(text.as_bytes()).seed();
                places.get(&*text).copied().unwrap_or_else(|| hash(text))
            }
            // Who is of no group is one alone.
            None => self.first + row as u64,
        }
    }
}
