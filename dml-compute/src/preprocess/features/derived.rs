//! The columns that follow a feature's [`FeatureEncoding`](crate::preprocess::pipeline::FeatureEncoding), as a model stores them.

use dml_core::ColumnType;
use serde::{Deserialize, Serialize};

use super::{
    Vocabulary,
    calendar::Calendar,
    generated::MANY_VALUES,
    words::{WordFeatures, free_text},
};
use crate::{learners::text::NgramScores, preprocess::prepare::ColumnValues, table::StringIndex};

/// The name of the column that identifies a category.
const CODE: &str = "code";

/// A group of encoded columns that are computed from one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Derived {
    Calendar(Calendar),
    Target(TargetEncoding),
    Words(WordFeatures),
    Ngrams(NgramScores),
}

/// The target and frequency encoding of a feature's values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TargetEncoding {
    pub(crate) vocabulary: Vocabulary,
    /// `true` if some values of the training rows are not in the vocabulary.
    pub(crate) is_truncated: bool,
    /// A row for each slot of the vocabulary.
    pub(crate) table: LookupTable,
    #[serde(skip)]
    pub(super) index: StringIndex,
}

/// A matrix with named columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LookupTable {
    pub(crate) names: Vec<String>,
    /// The rows in order. The table that encodes training rows has one such matrix per inner fold.
    pub(crate) values: Vec<f32>,
}

impl LookupTable {
    pub(crate) fn width(&self) -> usize {
        self.names.len()
    }

    /// Returns one of the `rows` rows of a fold's matrix, or of the only matrix.
    pub(super) fn row(&self, rows: usize, fold: Option<&u8>, row: usize) -> &[f32] {
        let first = fold.map_or(0, |fold| usize::from(*fold) * rows);
        &self.values[(first + row) * self.width()..][..self.width()]
    }

    /// Returns `true` if the table is one finite matrix with this many rows.
    pub(super) fn has_rows(&self, rows: usize) -> bool {
        rows.checked_mul(self.width()) == Some(self.values.len())
            && self.values.iter().all(|value| value.is_finite())
    }

    fn range(&self, column: usize) -> (f64, f64) {
        let values = self.values.iter().skip(column).step_by(self.width()).map(|value| f64::from(*value));
        values.fold((0.0, 0.0), |(min, max), value| (value.min(min), value.max(max)))
    }
}

impl Derived {
    pub(crate) fn width(&self) -> usize {
        match self {
            Self::Calendar(calendar) => calendar.width(),
            Self::Target(target) => target.table.width(),
            Self::Words(words) => words.width(),
            Self::Ngrams(scores) => scores.outputs,
        }
    }

    pub(crate) fn has_many_categories(&self) -> bool {
        matches!(self, Self::Target(TargetEncoding { vocabulary: Vocabulary::Categories(all), .. }) if all.len() > MANY_VALUES)
    }

    /// Appends the slot of each value to a target encoding of many categories.
    pub(crate) fn add_codes(&mut self) {
        if self.has_many_categories()
            && let Self::Target(TargetEncoding { vocabulary, table, .. }) = self
        {
            let rows = table.values.chunks_exact(table.width()).zip((0..vocabulary.slots()).cycle());
            table.values = rows.flat_map(|(row, slot)| row.iter().copied().chain([slot as f32])).collect();
            table.names.push(CODE.into());
        }
    }

    /// Returns `true` if the last column is that of [`Self::add_codes`].
    pub(crate) fn has_codes(&self) -> bool {
        matches!(self, Self::Target(target) if target.table.names.last().is_some_and(|name| name == CODE))
    }

    /// Returns the names of the columns, without the feature's name.
    pub(crate) fn names(&self) -> Vec<String> {
        match self {
            Self::Calendar(calendar) => calendar.names(),
            Self::Target(target) => target.table.names.clone(),
            Self::Words(words) => words.names(),
            Self::Ngrams(scores) => (0..scores.outputs).map(|output| format!("ngrams={output}")).collect(),
        }
    }

    /// Returns a lower and an upper bound for each column.
    pub(crate) fn ranges(&self) -> Vec<(f64, f64)> {
        match self {
            Self::Calendar(calendar) => calendar.ranges(),
            Self::Target(target) => (0..self.width()).map(|column| target.table.range(column)).collect(),
            Self::Words(words) => words.ranges(),
            Self::Ngrams(scores) => vec![(f64::NEG_INFINITY, f64::INFINITY); scores.outputs],
        }
    }

    /// Returns the approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let strings = |all: &[String]| all.iter().map(|text| size_of::<String>() + text.len()).sum::<usize>();
        match self {
            Self::Calendar(_) => 0,
            Self::Target(TargetEncoding { vocabulary, table, .. }) => {
                let known = match vocabulary {
                    Vocabulary::Categories(categories) => strings(categories),
                    Vocabulary::Times { keys, .. } => size_of_val(&keys[..]),
                };
                known + size_of_val(&table.values[..])
            }
            Self::Words(words) => strings(&words.words) + size_of_val(&words.scores.values[..]),
            Self::Ngrams(scores) => scores.bytes(),
        }
    }

    /// Returns `true` if columns that were read from a file are consistent, and apply to a feature of this type.
    pub(crate) fn is_valid(&self, r#type: ColumnType) -> bool {
        let is_time = matches!(r#type, ColumnType::Date | ColumnType::DateTime);
        match self {
            Self::Calendar(calendar) => {
                is_time && calendar.has_time == (r#type == ColumnType::DateTime) && calendar.is_valid()
            }
            Self::Target(TargetEncoding { vocabulary, table, .. }) => {
                let has_type = match vocabulary {
                    Vocabulary::Categories(_) => r#type == ColumnType::Text,
                    Vocabulary::Times { .. } => is_time,
                };
                has_type && vocabulary.is_valid() && table.width() > 0 && table.has_rows(vocabulary.slots())
            }
            Self::Words(words) => r#type == ColumnType::Text && words.is_valid(),
            Self::Ngrams(scores) => r#type == ColumnType::Text && scores.is_valid(),
        }
    }

    /// Writes the columns of `rows` in column-major order. `folds` has the inner fold of each row if the tables are
    /// out-of-fold, and is empty otherwise.
    pub(crate) fn write(&self, values: &ColumnValues, rows: &[usize], folds: &[u8], columns: &mut [f64]) {
        match self {
            Self::Calendar(calendar) => calendar.write(None, values, rows, columns),
            Self::Target(TargetEncoding { vocabulary, table, index, .. }) => {
                for (at, row) in rows.iter().enumerate() {
                    let cells =
                        table.row(vocabulary.slots(), folds.get(at), vocabulary.slot(index, values, *row));
                    for (column, cell) in cells.iter().enumerate() {
                        columns[column * rows.len() + at] = f64::from(*cell);
                    }
                }
            }
            Self::Words(words) => words.write(values, rows, folds, columns),
            Self::Ngrams(scores) => {
                for (at, row) in rows.iter().enumerate() {
                    for (column, score) in scores.scores(&free_text(values, *row)).into_iter().enumerate() {
                        columns[column * rows.len() + at] = score;
                    }
                }
            }
        }
    }
}
