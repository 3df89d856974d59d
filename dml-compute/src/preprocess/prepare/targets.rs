//! Mergeable statistics of the target.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Moments;

/// The target of one row. A class is represented by its code in the profile.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum TargetValue {
    Number(f64),
    Class(u32),
}

/// Target statistics of a set of rows, such as all training rows or those of one category.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TargetStats {
    /// Regression: moments of the target.
    Numbers(Moments),
    /// Classification: row counts by class code. Codes are assigned in order of first appearance.
    Classes(BTreeMap<u32, u64>),
}

impl TargetStats {
    /// Returns empty statistics for the same task.
    pub(crate) fn empty_like(&self) -> Self {
        match self {
            Self::Numbers(_) => Self::Numbers(Moments::default()),
            Self::Classes(_) => Self::Classes(BTreeMap::new()),
        }
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> u64 {
        match self {
            Self::Numbers(moments) => moments.count,
            Self::Classes(counts) => counts.values().sum(),
        }
    }

    /// Returns the statistics of `targets` (values or class codes) for the same task.
    pub(crate) fn with_values(&self, targets: &[f64]) -> Self {
        match self {
            Self::Numbers(_) => Self::Numbers(Moments::of(targets)),
            Self::Classes(_) => {
                let mut counts = Vec::new();
                for code in targets.iter().map(|code| *code as usize) {
                    if code >= counts.len() {
                        counts.resize(code + 1, 0);
                    }
                    counts[code] += 1;
                }
                Self::Classes((0..).zip(counts).filter(|(_, rows)| *rows > 0).collect())
            }
        }
    }

    /// Merges statistics that use the same class codes.
    pub(crate) fn add(&mut self, other: &Self) {
        self.merge(other, &[]);
    }

    /// Merges statistics whose class `c` has the code `codes[c]` here.
    pub(crate) fn merge(&mut self, other: &Self, codes: &[u32]) {
        match (self, other) {
            (Self::Numbers(mine), Self::Numbers(theirs)) => mine.merge(theirs),
            (Self::Classes(mine), Self::Classes(theirs)) => {
                for (code, rows) in theirs {
                    let code = codes.get(*code as usize).copied().unwrap_or(*code);
                    *mine.entry(code).or_default() += rows;
                }
            }
            (Self::Numbers(_), Self::Classes(_)) | (Self::Classes(_), Self::Numbers(_)) => {}
        }
    }

    /// Returns the mean target. A class counts as its index in the final order, so for two classes this is
    /// the proportion of the second.
    pub(crate) fn mean(&self, class_indices: &[u32]) -> f64 {
        match self {
            Self::Numbers(moments) => moments.mean,
            Self::Classes(counts) => {
                let index = |code: &u32| u64::from(class_indices.get(*code as usize).copied().unwrap_or(0));
                let sum: u64 = counts.iter().map(|(code, rows)| index(code) * rows).sum();
                sum as f64 / self.rows().max(1) as f64
            }
        }
    }

    /// Returns the variance of the target, with classes counted as in [`Self::mean`].
    pub(crate) fn variance(&self, class_indices: &[u32]) -> f64 {
        match self {
            Self::Numbers(moments) => moments.m2 / moments.count.max(1) as f64,
            Self::Classes(counts) => {
                let mean = self.mean(class_indices);
                let deviation =
                    |code: &u32| f64::from(class_indices.get(*code as usize).copied().unwrap_or(0)) - mean;
                let sum: f64 =
                    counts.iter().map(|(code, rows)| *rows as f64 * deviation(code) * deviation(code)).sum();
                sum / self.rows().max(1) as f64
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mean_of_classes_uses_their_final_indices() {
        let mut targets = TargetStats::Classes(BTreeMap::new()).with_values(&[0.0, 1.0, 1.0, 1.0]);
        assert_eq!(targets.mean(&[1, 0]), 0.25);
        let other = targets.with_values(&[0.0]);
        targets.merge(&other, &[1]);
        assert_eq!((targets.rows(), targets.mean(&[1, 0])), (5, 0.2));
        assert!((targets.variance(&[1, 0]) - 0.16).abs() < 1e-12);
    }
}
