//! Ensembles: trainings whose models predict together.
//!
//! Each member is fitted and evaluated like any other model, and a member that fails to fit is left out. This module
//! only stores the request. Predictions are combined by the worker that serves them.

use serde::{Deserialize, Serialize};

use crate::rng;

/// The method that combines the members' predictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Method {
    /// The mean of members that are each trained on their own random half of the training rows (subagging: Bühlmann and
    /// Yu 2002, "Analyzing bagging").
    Bagging,
    /// The class that most members predict. For regression, the mean.
    Voting,
    /// The mean of the predicted values or class probabilities.
    Averaging,
    /// A weighted mean whose weights are fitted on held-out rows (Wolpert 1992, "Stacked generalization"; Breiman 1996,
    /// "Stacked regressions").
    Stacking,
}

impl Method {
    /// Returns the name used in messages and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bagging => "bagging",
            Self::Voting => "voting",
            Self::Averaging => "averaging",
            Self::Stacking => "stacking",
        }
    }
}

/// The ensemble settings of a training.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EnsembleSpec {
    /// The method that combines the members' predictions.
    pub method: Method,
    /// Minimum number of members required for a prediction.
    pub min_members: u32,
}

/// The subsample on which a member of a bagged ensemble is trained, identified by its seed: about half of the training
/// rows, drawn without replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bag(pub u64);

impl Bag {
    /// Returns `true` if the row with this index is in the subsample.
    pub fn contains(self, row: u64) -> bool {
        rng::draw(self.0, row) >> 63 == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bags_are_independent_halves_of_the_rows() {
        let rows_in =
            |seed| (0..10_000).filter(|row| Bag(seed).contains(*row)).collect::<alloc::vec::Vec<u64>>();
        let a = rows_in(1);
        let b = rows_in(2);
        let both = a.iter().filter(|row| Bag(2).contains(**row)).count();
        assert!((4_800..5_200).contains(&a.len()) && (4_800..5_200).contains(&b.len()));
        assert!((2_300..2_700).contains(&both), "{both}");
    }
}
