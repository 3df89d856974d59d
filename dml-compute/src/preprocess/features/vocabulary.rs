//! The known values of a feature that is target encoded.

use serde::{Deserialize, Serialize};

use super::calendar::max_value;
use crate::{
    preprocess::prepare::ColumnValues,
    table::{StringIndex, is_missing},
};

/// Known values in ascending order. Each has a *slot*, which is its index. The two slots after them are for other
/// values and for missing values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Vocabulary {
    Categories(Vec<String>),
    /// Dates or datetimes, divided by `unit` and rounded down.
    Times {
        unit: u32,
        keys: Vec<i64>,
    },
}

/// Returns the key of a date or datetime in [`Vocabulary::Times`].
pub(super) fn time_key(value: f64, unit: u32) -> i64 {
    let limit = max_value(true);
    (value.clamp(-limit, limit) / f64::from(unit)).floor() as i64
}

impl Vocabulary {
    /// Returns the number of known values, which is also the slot of all other values.
    pub(crate) fn known(&self) -> usize {
        match self {
            Self::Categories(categories) => categories.len(),
            Self::Times { keys, .. } => keys.len(),
        }
    }

    pub(crate) fn slots(&self) -> usize {
        self.known() + 2
    }

    /// Returns the slot of a row's value. `index` must be used with this vocabulary only.
    pub(super) fn slot(&self, index: &StringIndex, values: &ColumnValues, row: usize) -> usize {
        let other = self.known();
        let found = match self {
            Self::Categories(categories) => values.text(row).and_then(|text| {
                let known = index.find(categories, &text);
                known.or_else(|| (!is_missing(&text)).then_some(other))
            }),
            Self::Times { unit, keys } => {
                values.number(row).map(|value| keys.binary_search(&time_key(value, *unit)).unwrap_or(other))
            }
        };
        found.unwrap_or(other + 1)
    }

    /// Returns the vocabulary of the values in `slots`, which must be ascending.
    pub(super) fn select(&self, slots: &[usize]) -> Self {
        match self {
            Self::Categories(all) => Self::Categories(slots.iter().map(|slot| all[*slot].clone()).collect()),
            Self::Times { unit, keys } => {
                Self::Times { unit: *unit, keys: slots.iter().map(|slot| keys[*slot]).collect() }
            }
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        match self {
            Self::Categories(categories) => categories.is_sorted_by(|a, b| a < b),
            Self::Times { unit, keys } => *unit > 0 && keys.is_sorted_by(|a, b| a < b),
        }
    }
}
