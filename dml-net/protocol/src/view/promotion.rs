//! Request and response types for comparing a deployment's versions, and for withdrawing one.

use std::collections::BTreeMap;

use dml_core::Note;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Literal, routes::query};

/// The versions to compare, and the requests to compare them on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Literal)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct VersionComparisonQuery {
    /// The new version, as `NAME@NUMBER`. Defaults to the canary, or else to the shadow.
    pub challenger: Option<String>,
    /// The version to compare it with. Defaults to the serving one.
    pub champion: Option<String>,
    /// The earliest time of a prediction: an age such as `7d`, a date, or a time such as `2026-01-02T03:04:05Z`.
    pub since: Option<String>,
    /// The latest time of a prediction, in the same forms.
    pub until: Option<String>,
}

impl VersionComparisonQuery {
    #[doc(hidden)]
    pub fn query(&self) -> String {
        let Self { challenger, champion, since, until } = self;
        let pairs = [("challenger", challenger), ("champion", champion), ("since", since), ("until", until)];
        query(pairs.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))))
    }
}

/// Two versions of a deployment, on the logged queries that both have predicted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VersionComparison {
    /// The established version, as `NAME@NUMBER`.
    pub champion: String,
    /// The new version.
    pub challenger: String,
    /// The number of queries that both have predicted.
    pub pairs: u64,
    /// The number of those whose outcome counts. Ambiguous ones, stray labels and training rows do not.
    pub outcomes: u64,
    /// The number of further queries that the champion accepts, but for which the challenger gave no prediction.
    pub failures: u64,
    /// The share of the pairs with different labels, or with numbers that differ by more than 1% of the larger one.
    /// Null without pairs.
    pub disagreement: Option<f64>,
    /// The mean absolute difference between the predictions of a regression.
    pub mean_absolute_difference: Option<f64>,
    /// The metrics of the pairs that have an outcome.
    pub metrics: BTreeMap<String, MetricComparison>,
    /// Warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl VersionComparison {
    /// The code of the warning that only a person may promote the challenger.
    #[doc(hidden)]
    pub const HELD: &str = "promotion-held";
}

/// A paired test of one metric.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MetricComparison {
    /// The champion's value.
    pub champion: f64,
    /// The challenger's value.
    pub challenger: f64,
    /// The challenger's value minus the champion's.
    pub difference: f64,
    /// The 95% confidence interval of the difference. Null if the outcomes are too few, or no fair sample.
    pub interval: Option<[f64; 2]>,
    /// The verdict on the challenger, by the interval.
    pub verdict: ComparisonVerdict,
}

/// The result of a paired test, for the challenger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ComparisonVerdict {
    /// The whole interval favors the challenger.
    Better,
    /// The whole interval favors the champion.
    Worse,
    /// The interval contains 0, or there is none.
    Undecided,
}

impl ComparisonVerdict {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Better => "better",
            Self::Worse => "worse",
            Self::Undecided => "undecided",
        }
    }

    /// Tests the interval of a difference. A better challenger gains more than `margin`, which may be negative.
    #[cfg(feature = "compute")]
    #[doc(hidden)]
    pub fn of(metric: &str, interval: Option<[f64; 2]>, margin: f64) -> Self {
        let is_loss = dml_core::Metric::from_name(metric).is_some_and(dml_core::Metric::is_loss);
        match interval.map(|[low, high]| if is_loss { [-high, -low] } else { [low, high] }) {
            Some([least_gain, _]) if least_gain > margin => Self::Better,
            Some([_, most_gain]) if most_gain < margin.min(0.0) => Self::Worse,
            Some(_) | None => Self::Undecided,
        }
    }
}

/// A request to remove a canary or a shadow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewWithdrawal {
    /// The version, as `NAME@NUMBER`.
    pub model: String,
}
