//! Helpers for learners that support sample weights.

use dml_core::{Params, Recipe};
use serde::{Deserialize, Serialize};

/// Returns `true` if a fit with these hyperparameters has sample weights.
pub(super) fn is_weighted(params: &Params) -> bool {
    Recipe::from_params(params).weight.is_some()
}

/// Returns the weight of the row at this index, which is 1 in an unweighted fit.
#[inline]
pub(super) fn row_weight(weights: Option<&[f64]>, row: usize) -> f64 {
    weights.map_or(1.0, |weights| weights[row])
}

/// The sum of some rows' sample weights. In an unweighted fit, it is the number of rows.
///
/// An integer is serialized as a `u64`, which is the format of the row counts in stored partial results. Any
/// other value is serialized as the bits of its negative, which exceed every row count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
pub(super) struct TotalWeight(pub(super) f64);

const SIGN_BIT: u64 = 1 << 63;

impl From<TotalWeight> for u64 {
    fn from(TotalWeight(weight): TotalWeight) -> Self {
        let is_count = weight.fract() == 0.0 && weight < SIGN_BIT as f64;
        if is_count { weight as Self } else { weight.to_bits() | SIGN_BIT }
    }
}

impl From<u64> for TotalWeight {
    fn from(code: u64) -> Self {
        // `max` replaces NaN, which only a corrupt partial result can hold.
        Self(if code < SIGN_BIT { code as f64 } else { f64::from_bits(code ^ SIGN_BIT).max(0.0) })
    }
}

#[cfg(test)]
mod tests;
