//! Sums of the training rows' targets, by feature value and inner fold.

use std::collections::BTreeMap;

use arrow_array::RecordBatch;
use dml_core::{Column, Summary, rng};
use serde::{Deserialize, Serialize};

use super::{FeatureLimits, FeaturePlan, plan::Grouping, words::word_slots};
use crate::{
    error::WorkError,
    learner::INNER_FOLDS,
    memory::exact,
    preprocess::prepare::{ColumnValues, Profile},
    table::StringIndex,
};

/// Keeps the inner folds independent of the splits, which hash the same keys.
const FOLD_SEED: u64 = 0x696e_6e65_725f_666f;

/// Returns the inner fold of a row, given its row number or the key of its group.
pub(crate) fn inner_fold(split_key: u64) -> u8 {
    rng::below(FOLD_SEED, split_key, INNER_FOLDS as u64) as u8
}

/// The target sums of some training rows.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct FoldStatistics {
    /// See [`FeatureLimits::classes`].
    pub(super) classes: Option<Vec<String>>,
    /// One table for each of [`FeaturePlan::groupings`].
    pub(super) tables: Vec<SumTable>,
    /// The inner fold of each row in the profile's sample.
    sample_folds: BTreeMap<u64, u8>,
    /// The relative weight of each row in the profile's sample, or nothing if the sums are not weighted. It is
    /// serialized separately.
    #[serde(skip)]
    pub(crate) sample_weights: BTreeMap<u64, f64>,
}

/// For each slot and inner fold: the number of occurrences, and then the sum of each output. An output is a numeric
/// target, or the indicator of a class. An occurrence counts as its row's weight over the mean weight.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SumTable(#[serde(deserialize_with = "exact::vec")] Vec<Sum>);

/// A float that is serialized with its bytes reversed, which makes the varint of a zero or a count short.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
struct Sum(f64);

impl From<u64> for Sum {
    fn from(bits: u64) -> Self {
        Self(f64::from_bits(bits.swap_bytes()))
    }
}

impl From<Sum> for u64 {
    fn from(sum: Sum) -> Self {
        sum.0.to_bits().swap_bytes()
    }
}

impl SumTable {
    /// Returns the occurrences of a slot in each fold.
    pub(super) fn occurrences(&self, slot: usize, stride: usize) -> [f64; INNER_FOLDS] {
        std::array::from_fn(|fold| self.0[(slot * INNER_FOLDS + fold) * stride].0)
    }

    /// Adds the sums of a slot, over all folds but `excluded`, to `sums`.
    pub(super) fn add_to(&self, slot: usize, excluded: Option<usize>, sums: &mut [f64]) {
        for fold in (0..INNER_FOLDS).filter(|fold| Some(*fold) != excluded) {
            let cells = &self.0[(slot * INNER_FOLDS + fold) * sums.len()..];
            sums.iter_mut().zip(cells).for_each(|(sum, cell)| *sum += cell.0);
        }
    }
}

/// The training rows of one chunk, reduced to what [`FoldStatistics`] sums.
#[derive(Default)]
pub(crate) struct ChunkSlots {
    rows: Vec<RowTarget>,
    /// For each grouping, the index in `rows` and the slot of each occurrence.
    occurrences: Vec<Vec<(u32, u32)>>,
    sample_folds: Vec<(u64, u8)>,
    sample_weights: Vec<(u64, f64)>,
}

struct RowTarget {
    fold: u8,
    weight: f64,
    /// The index and value of the row's only output that is not zero, if any.
    output: Option<(usize, f64)>,
}

/// Reads the chunks of a table for [`FoldStatistics`].
pub(crate) struct StatisticsReader<'a> {
    groupings: Vec<(usize, Grouping<'a>)>,
    limits: &'a FeatureLimits<'a>,
    target: &'a Column,
    /// The column of sample weights, and its mean.
    weight: Option<(&'a Column, f64)>,
}

impl<'a> StatisticsReader<'a> {
    pub(crate) fn new(
        plan: &'a FeaturePlan,
        limits: &'a FeatureLimits<'a>,
        target: &'a Column,
        weight: Option<&'a Column>,
    ) -> Self {
        // Equal weights change no sum.
        let weight = weight.and_then(|column| match column.summary {
            Summary::Numeric { min, max, mean, .. } if min < max => Some((column, mean)),
            Summary::Numeric { .. } | Summary::Categories { .. } | Summary::Blank => None,
        });
        Self { groupings: plan.groupings(), limits, target, weight }
    }

    /// Returns the statistics of no rows.
    pub(crate) fn empty(&self) -> FoldStatistics {
        let cells = |grouping: Grouping| grouping.slots() * INNER_FOLDS * (1 + self.limits.outputs());
        let tables = self.groupings.iter().map(|(_, grouping)| SumTable(vec![Sum(0.0); cells(*grouping)]));
        FoldStatistics {
            classes: self.limits.classes.clone(),
            tables: tables.collect(),
            sample_folds: BTreeMap::new(),
            sample_weights: BTreeMap::new(),
        }
    }

    /// Reads a chunk that starts at row `first`. `fold` returns a training row's inner fold, and `None` for other rows.
    ///
    /// `profile` must be the profile of this chunk alone. Its sample gets the long texts that a profile omits.
    pub(crate) fn read(
        &self,
        batch: &RecordBatch,
        first: u64,
        fold: impl Fn(usize) -> Option<u8>,
        profile: &mut Profile,
    ) -> Result<ChunkSlots, WorkError> {
        let mut chunk = ChunkSlots::default();
        let weights = match self.weight {
            Some((column, mean)) => Some((ColumnValues::by_name(batch, &column.name, column.r#type)?, mean)),
            None => None,
        };
        let weight = |row: usize| weights.map(|(values, mean)| values.number(row).unwrap_or(0.0) / mean);
        // Generated features need the folds and weights of the sample even without groupings.
        for row in profile.sample().rows() {
            let at = (row - first) as usize;
            chunk.sample_folds.extend(fold(at).map(|fold| (*row, fold)));
            chunk.sample_weights.extend(weight(at).map(|weight| (*row, weight)));
        }
        if self.groupings.is_empty() {
            return Ok(chunk);
        }
        let target = ColumnValues::by_name(batch, &self.target.name, self.target.r#type)?;
        let mut indices = Vec::new();
        for row in 0..batch.num_rows() {
            let Some(fold) = fold(row) else { continue };
            let output = match &self.limits.classes {
                None => target.number(row).map(|value| Some((0, value))),
                Some(classes) => {
                    let class = |label: &str| classes.iter().position(|class| class == label);
                    target.formatted(row).map(|label| class(&label).map(|output| (output, 1.0)))
                }
            };
            let Some(output) = output else { continue };
            indices.push(row);
            chunk.rows.push(RowTarget { fold, weight: weight(row).unwrap_or(1.0), output });
        }
        for (feature, grouping) in &self.groupings {
            let column = self.limits.columns.get(*feature).ok_or_else(mismatch)?;
            let values = ColumnValues::by_name_with_hint(batch, *feature, &column.name, column.r#type)?;
            let index = StringIndex::default();
            let mut found = Vec::with_capacity(indices.len());
            for (at, row) in (0..).zip(&indices) {
                match grouping {
                    Grouping::Values(vocabulary) => {
                        found.push((at, vocabulary.slot(&index, &values, *row) as u32))
                    }
                    Grouping::Words(words) => {
                        word_slots(words, &values, *row, |slot| found.push((at, slot as u32)))
                    }
                }
            }
            chunk.occurrences.push(found);
            if matches!(grouping, Grouping::Words(_)) {
                profile.sample_long_texts(*feature, first, &values, FeatureLimits::SAMPLED_TEXT_BYTES);
            }
        }
        Ok(chunk)
    }
}

impl FoldStatistics {
    /// Returns the number of sums per slot and fold.
    pub(super) fn stride(&self) -> usize {
        1 + self.classes.as_ref().map_or(1, Vec::len)
    }

    /// Adds the rows of the next chunk.
    pub(crate) fn add(&mut self, chunk: ChunkSlots) {
        let stride = self.stride();
        for (table, occurrences) in self.tables.iter_mut().zip(chunk.occurrences) {
            for (row, slot) in occurrences {
                let RowTarget { fold, weight, output } = chunk.rows[row as usize];
                let cells = &mut table.0[(slot as usize * INNER_FOLDS + usize::from(fold)) * stride..];
                cells[0].0 += weight;
                if let Some((output, value)) = output {
                    cells[1 + output].0 += weight * value;
                }
            }
        }
        self.sample_folds.extend(chunk.sample_folds);
        self.sample_weights.extend(chunk.sample_weights);
    }

    /// Merges the statistics of subsequent rows into these.
    pub(crate) fn merge(&mut self, other: Self) -> Result<(), WorkError> {
        if !self.lengths().eq(other.lengths()) {
            return Err(mismatch());
        }
        for (mine, theirs) in self.tables.iter_mut().zip(other.tables) {
            mine.0.iter_mut().zip(theirs.0).for_each(|(mine, theirs)| mine.0 += theirs.0);
        }
        self.sample_folds.extend(other.sample_folds);
        self.sample_weights.extend(other.sample_weights);
        Ok(())
    }

    /// Forgets the folds of the rows that are no longer in the profile's sample.
    pub(crate) fn retain_sample(&mut self, profile: &Profile) {
        self.sample_folds.retain(|row, _| profile.sample().rows().binary_search(row).is_ok());
        self.sample_weights.retain(|row, _| self.sample_folds.contains_key(row));
    }

    /// Returns the inner fold of each row in the profile's sample.
    pub(crate) fn sample_folds(&self) -> Vec<u8> {
        self.sample_folds.values().copied().collect()
    }

    /// Checks that parsed statistics belong to `plan` and `profile`.
    pub(super) fn check(&self, plan: &FeaturePlan, profile: &Profile) -> Result<(), WorkError> {
        let expected =
            plan.groupings().into_iter().map(|(_, grouping)| grouping.slots() * INNER_FOLDS * self.stride());
        let has_sample = self.tables.is_empty() || self.sample_folds.keys().eq(profile.sample().rows());
        let is_valid = self.lengths().eq(expected)
            && has_sample
            && (self.sample_weights.is_empty() || self.sample_weights.keys().eq(profile.sample().rows()))
            && self.sample_folds.values().all(|fold| usize::from(*fold) < INNER_FOLDS)
            && plan.roles.keys().all(|feature| *feature < profile.features.len());
        if is_valid { Ok(()) } else { Err(mismatch()) }
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.tables.iter().map(|table| table.0.len())
    }
}

fn mismatch() -> WorkError {
    WorkError::Corrupt { what: "a training data profile", why: "it does not match its survey".into() }
}
