//! Generated features: columns that combine the encoded columns of a tree model.
//!
//! A fit selects them from its own training rows, so its test rows affect neither the choice nor the values.

mod code_fallback;
mod options;
mod residuals;
mod sample;
mod search;
mod sparse;
mod sparse_search;
mod targets;

use serde::{Deserialize, Serialize};

pub(crate) use code_fallback::CodeFallback;
pub(crate) use options::GenerationOptions;
pub(crate) use search::generate;
pub(crate) use sparse::{MANY_VALUES, SparseCross};

/// The maximum number of columns in a cross.
const MAX_KEYS: usize = 3;

/// The result of a feature search.
pub(crate) struct GeneratedColumns {
    /// The columns that the model stores.
    pub(crate) model: Vec<Generated>,
    /// The same columns for the training rows, with a table for each inner fold.
    pub(crate) out_of_fold: Vec<Generated>,
}

impl GeneratedColumns {
    /// Returns the approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.model.iter().chain(&self.out_of_fold).map(Generated::bytes).sum()
    }
}

/// One generated column, or the columns of one sparse cross. Its inputs are the indices of encoded columns that are not generated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Generated {
    Arithmetic {
        operator: Operator,
        left: usize,
        right: usize,
    },
    /// 1 for the category with this ordinal code, and otherwise 0.
    Indicator {
        column: usize,
        code: u32,
    },
    /// The target encoding of a combination of values, for a numeric target or the class with this index.
    Target {
        class: Option<u32>,
        effects: Lookup,
    },
    /// A number minus its mean within the row's category.
    Deviation {
        column: usize,
        means: Lookup,
    },
    Sparse(SparseCross),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
}

/// A value for each combination of the slots of some keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub(crate) keys: Vec<Key>,
    /// The cells in row-major order. A target encoding of training rows has one such table per inner fold.
    pub(crate) values: Vec<f32>,
}

/// A column whose values are used as categories.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) column: usize,
    /// The value of each slot, ascending. One more slot is for missing and other values.
    pub(crate) levels: Vec<f64>,
}

impl Generated {
    /// Returns the number of columns.
    pub(crate) fn width(&self) -> usize {
        if let Self::Sparse(cross) = self { cross.width() } else { 1 }
    }

    /// Writes the columns of an encoded row, with NaN for a value that is not finite. `fold` is the row's inner fold in
    /// an out-of-fold pipeline, and otherwise 0.
    pub(crate) fn write(&self, row: &[f64], fold: u8, outputs: &mut [f64]) {
        let value = match self {
            Self::Sparse(cross) => return cross.write(row, fold, outputs),
            Self::Arithmetic { operator, left, right } => operator.apply(row[*left], row[*right]),
            Self::Indicator { column, code } => f64::from(row[*column] == f64::from(*code)),
            Self::Target { effects, .. } => {
                f64::from(effects.values[usize::from(fold) * effects.cells() + effects.cell(row)])
            }
            Self::Deviation { column, means } => row[*column] - f64::from(means.values[means.cell(row)]),
        };
        outputs[0] = if value.is_finite() { value } else { f64::NAN };
    }

    /// Returns the encoded columns that this one is computed from.
    pub(crate) fn inputs(&self) -> Vec<usize> {
        match self {
            Self::Arithmetic { left, right, .. } => vec![*left, *right],
            Self::Indicator { column, .. } => vec![*column],
            Self::Target { effects, .. } => effects.columns().collect(),
            Self::Deviation { column, means } => [*column].into_iter().chain(means.columns()).collect(),
            Self::Sparse(cross) => cross.keys.clone(),
        }
    }

    /// Returns a name such as `ratio(debt, income)` for each column, given the names of the encoded columns.
    pub(crate) fn names(&self, names: &[String]) -> Vec<String> {
        let inputs: Vec<&str> = self.inputs().into_iter().map(|column| names[column].as_str()).collect();
        let inputs = inputs.join(", ");
        let name = match self {
            Self::Sparse(cross) => return cross.names(&inputs),
            Self::Arithmetic { operator, .. } => format!("{}({inputs})", operator.name()),
            Self::Indicator { code, .. } => format!("code_{code}({inputs})"),
            Self::Target { class: None, .. } => format!("target({inputs})"),
            Self::Target { class: Some(class), .. } => format!("target_{class}({inputs})"),
            Self::Deviation { .. } => format!("deviation({inputs})"),
        };
        vec![name]
    }

    /// Returns `true` if a model with `width` other columns can compute this one.
    pub(crate) fn is_valid(&self, width: usize) -> bool {
        self.inputs().iter().all(|column| *column < width)
            && self.lookup().is_none_or(Lookup::is_valid)
            && !matches!(self, Self::Sparse(cross) if !cross.is_valid())
    }

    /// Returns the approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Sparse(cross) = self {
            return size_of::<Self>() + size_of_val(&cross.hashes[..]) + cross.values.len();
        }
        let Some(lookup) = self.lookup() else { return size_of::<Self>() };
        let levels: usize = lookup.keys.iter().map(|key| size_of_val(&key.levels[..])).sum();
        size_of::<Self>() + levels + size_of_val(&lookup.values[..])
    }

    fn lookup(&self) -> Option<&Lookup> {
        match self {
            Self::Arithmetic { .. } | Self::Indicator { .. } | Self::Sparse(_) => None,
            Self::Target { effects: lookup, .. } | Self::Deviation { means: lookup, .. } => Some(lookup),
        }
    }
}

impl Operator {
    const ALL: [Self; 4] = [Self::Add, Self::Subtract, Self::Multiply, Self::Divide];

    fn apply(self, left: f64, right: f64) -> f64 {
        match self {
            Self::Add => left + right,
            Self::Subtract => left - right,
            Self::Multiply => left * right,
            Self::Divide => left / right,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Add => "sum",
            Self::Subtract => "difference",
            Self::Multiply => "product",
            Self::Divide => "ratio",
        }
    }
}

impl Lookup {
    fn columns(&self) -> impl Iterator<Item = usize> {
        self.keys.iter().map(|key| key.column)
    }

    fn cells(&self) -> usize {
        self.keys.iter().map(Key::slots).fold(1, usize::saturating_mul)
    }

    fn cell(&self, row: &[f64]) -> usize {
        self.keys.iter().fold(0, |cell, key| cell * key.slots() + key.slot(row[key.column]))
    }

    fn is_valid(&self) -> bool {
        (1..=MAX_KEYS).contains(&self.keys.len())
            && self.keys.iter().all(Key::is_valid)
            && self.values.len() == self.cells()
            && self.values.iter().all(|value| value.is_finite())
    }
}

impl Key {
    pub(crate) fn slots(&self) -> usize {
        self.levels.len() + 1
    }

    fn slot(&self, value: f64) -> usize {
        let at = self.levels.partition_point(|level| *level < value);
        if self.levels.get(at) == Some(&value) { at } else { self.levels.len() }
    }

    fn is_valid(&self) -> bool {
        !self.levels.is_empty()
            && self.levels.iter().all(|level| level.is_finite())
            && self.levels.is_sorted_by(|a, b| a < b)
    }
}
