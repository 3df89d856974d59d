//! The values that a search can give a hyperparameter.

use std::fmt;

use dml_core::Value;
use serde::{Deserialize, Serialize};

/// The values that a search can choose for a hyperparameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
#[cfg_attr(feature = "schema", schemars(rename = "Sought"))]
pub enum SearchDomain {
    /// A list of values.
    Values(Vec<Value>),
    /// A numeric range. Only integers are sampled for an integer hyperparameter.
    Range(Range),
}

impl SearchDomain {
    /// Creates an inclusive range that is sampled uniformly.
    pub fn uniform(low: f64, high: f64) -> Self {
        Self::Range(Range { low, high, log: false })
    }

    /// Creates an inclusive range of positive numbers that is sampled log-uniformly.
    pub fn log_uniform(low: f64, high: f64) -> Self {
        Self::Range(Range { low, high, log: true })
    }
}

impl fmt::Display for SearchDomain {
    /// Formats the domain in the syntax of `dml tune`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Values(values) => {
                let values: Vec<String> = values.iter().map(ToString::to_string).collect();
                f.write_str(&values.join(","))
            }
            Self::Range(Range { low, high, log }) => {
                write!(f, "{}{low}..{high}", if *log { "log:" } else { "" })
            }
        }
    }
}

/// An inclusive numeric range.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Range {
    /// The lower bound.
    pub low: f64,
    /// The upper bound.
    pub high: f64,
    /// If true, values are sampled log-uniformly, and both bounds must be positive.
    #[serde(default)]
    pub log: bool,
}
