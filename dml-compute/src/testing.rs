//! Helpers for the unit tests.

use dml_core::{Params, Value, rng};

/// Returns a pseudorandom number in [-1, 1) determined by the row and column.
pub(crate) fn noise(row: u64, column: u64) -> f64 {
    rng::uniform(rng::draw(77, column), row) * 2.0 - 1.0
}

/// Builds hyperparameters from name-value pairs.
pub(crate) fn params(given: &[(&str, Value)]) -> Params {
    Params(given.iter().map(|(name, value)| ((*name).to_string(), value.clone())).collect())
}
