//! The requested coverage of a prediction interval.

use core::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, de::Error};

const EXPECTED: &str = "expected a coverage from 0.01 to 0.999, such as 0.9";

/// The share of rows whose target should lie within its prediction interval, from 0.01 to 0.999.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub struct IntervalCoverage(#[cfg_attr(feature = "schema", schemars(range(min = 0.01, max = 0.999)))] f64);

impl IntervalCoverage {
    /// Returns `None` unless `share` is from 0.01 to 0.999.
    pub fn new(share: f64) -> Option<Self> {
        (0.01..=0.999).contains(&share).then_some(Self(share))
    }

    /// Returns the share.
    pub fn share(self) -> f64 {
        self.0
    }
}

impl fmt::Display for IntervalCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for IntervalCoverage {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().ok().and_then(Self::new).ok_or(EXPECTED)
    }
}

impl<'de> Deserialize<'de> for IntervalCoverage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(f64::deserialize(deserializer)?).ok_or_else(|| D::Error::custom(EXPECTED))
    }
}
