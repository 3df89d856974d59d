//! The two types of supervised learning.

use serde::{Deserialize, Serialize};

/// The type of learning task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Task {
    /// The target is numeric.
    Regression,
    /// The target is one of several classes.
    Classification,
}
