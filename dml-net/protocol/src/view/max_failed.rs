//! The bound on the rows that may fail in a prediction.

use std::{fmt, str::FromStr};

use dml_core::{ErrorCode, Note};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Error};

use crate::{
    format::{count, counted},
    problem::Problem,
};

const EXPECTED: &str = "expected a share from 0 to 1, such as 0.01";

/// The share of rows that may fail, from 0 to 1. At least one row must succeed in any case.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, JsonSchema)]
#[schemars(inline)]
pub struct MaxFailed(#[schemars(range(min = 0, max = 1))] f64);

impl MaxFailed {
    /// Any rows may fail, but not all.
    pub const ANY: Self = Self(1.0);

    /// No row may fail.
    pub const NONE: Self = Self(0.0);

    /// Returns `None` unless `share` is from 0 to 1.
    pub fn new(share: f64) -> Option<Self> {
        (0.0..=1.0).contains(&share).then_some(Self(share))
    }

    /// Returns the share, from 0 to 1.
    pub fn share(self) -> f64 {
        self.0
    }

    /// Fails if `failed` of `rows` are too many. `example` is the error of one of them.
    pub fn check(self, failed: u64, rows: u64, example: &str) -> Result<(), Problem> {
        if failed == 0 || failed < rows && failed as f64 / rows as f64 <= self.0 {
            return Ok(());
        }
        let bound =
            if failed < rows { format!(", more than the allowed share of {self}") } else { String::new() };
        let detail = format!("{} of {} failed{bound}: {example}", count(failed), counted(rows, "row"));
        Err(Problem::of(ErrorCode::TooManyFailedRows, detail))
    }

    /// Like [`Self::check`]. Also returns a warning if any row failed.
    pub fn report(self, failed: u64, rows: u64, example: &str) -> Result<Option<Note>, Problem> {
        self.check(failed, rows, example)?;
        Ok((failed > 0).then(|| {
            let share = format!("{} of {}", count(failed), counted(rows, "row"));
            Note::warning("failed-rows", format!("{share} failed; the output column 'error' has the reasons"))
        }))
    }
}

impl fmt::Display for MaxFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Parses a share such as `0.01` or `1%`.
impl FromStr for MaxFailed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Dividing by 100 would round twice.
        let share =
            text.strip_suffix('%').map_or_else(|| text.parse(), |percent| format!("{percent}e-2").parse());
        share.ok().and_then(Self::new).ok_or(EXPECTED)
    }
}

impl<'de> Deserialize<'de> for MaxFailed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(f64::deserialize(deserializer)?).ok_or_else(|| D::Error::custom(EXPECTED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_inclusive_and_one_row_must_succeed() {
        let allows =
            |bound: &str, failed, rows| bound.parse::<MaxFailed>().unwrap().check(failed, rows, "").is_ok();
        assert!(
            allows("0.29", 29, 100) && allows("0.7%", 7, 1000) && allows("0", 0, 0) && allows("1", 9, 10)
        );
        assert!(!allows("0.29", 30, 100) && !allows("0", 1, 1000) && !allows("1", 10, 10));
        assert!(["2", "-0.1", "nan", "%", ""].iter().all(|text| text.parse::<MaxFailed>().is_err()));
    }
}
