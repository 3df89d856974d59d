//! The direction of a monotone constraint.

use serde::{Deserialize, Serialize};

/// The direction in which a prediction may change when a feature rises and the others stay the same. For two classes,
/// the prediction is the probability of the positive one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Monotone {
    /// It never falls.
    Up,
    /// It never rises.
    Down,
}

impl Monotone {
    /// Returns the name used in flags and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
        }
    }

    /// Returns the direction with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Up, Self::Down].into_iter().find(|direction| direction.name() == name)
    }
}
