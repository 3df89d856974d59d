//! Limits of algorithms on the size of the training set.

use dml_core::ErrorCode;

use super::Fit;
use crate::WorkError;

/// The size of an encoded training set. See [`Learner::check_size`](super::Learner::check_size).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrainingSize {
    /// Number of training rows.
    pub rows: u64,
    /// Number of encoded features.
    pub width: usize,
    /// Number of encoded features that are one-hot columns.
    pub one_hot_width: usize,
    /// Number of classes; 0 for regression.
    pub classes: usize,
}

impl TrainingSize {
    #[doc(hidden)]
    pub fn new(rows: u64, width: usize, one_hot_width: usize, classes: usize) -> Self {
        Self { rows, width, one_hot_width, classes }
    }

    /// Returns the size of a fit's training set, given its number of rows.
    pub(crate) fn of(fit: &Fit, rows: u64) -> Self {
        Self { rows, width: fit.rows.width(), one_hot_width: fit.rows.one_hot_width(), classes: fit.classes }
    }

    /// Returns the advice that gets the table down to `max_width` encoded features.
    fn narrowing_advice(&self, max_width: usize) -> String {
        let one_hot = self.one_hot_width;
        if self.width.saturating_sub(one_hot) > max_width {
            return format!("select at most {max_width} features");
        }
        format!(
            "exclude text columns with many distinct values (one-hot encoding accounts for {one_hot} columns)"
        )
    }
}

/// A training set that exceeds a limit of an algorithm.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SizeError {
    /// There are too many encoded features.
    #[error(
        "the features encode to at least {} columns, but {kind} supports at most {max_width}: {}, or choose another \
         algorithm, such as gradient_boosting",
        size.width,
        size.narrowing_advice(*max_width)
    )]
    Width {
        /// The algorithm.
        kind: &'static str,
        /// The size of the training set.
        size: TrainingSize,
        /// The maximum number of encoded features.
        max_width: usize,
    },
    /// An L1 penalty was requested for too many weights.
    #[error(
        "{kind} with penalty l1 supports at most {max_weights} weights, but {} encoded columns and {} classes need {}: \
         use penalty l2, or {}",
        size.width,
        size.classes,
        outputs * (size.width + 1),
        size.narrowing_advice((max_weights / outputs.max(&1)).saturating_sub(1))
    )]
    L1Weights {
        /// The algorithm.
        kind: &'static str,
        /// The size of the training set.
        size: TrainingSize,
        /// Number of weight vectors, each with one weight per encoded feature and an intercept.
        outputs: usize,
        /// The maximum number of weights.
        max_weights: usize,
    },
    /// There are too many rows for a model that stores them.
    #[error(
        "{kind} stores all training rows, at most {max_rows} with these {} encoded columns, but there are at \
         least {}: use fewer rows or {}, or choose another algorithm",
        size.width,
        size.rows,
        if size.one_hot_width > size.width / 2 { "fewer text columns with many distinct values" } else { "features" }
    )]
    Rows {
        /// The algorithm.
        kind: &'static str,
        /// The size of the training set.
        size: TrainingSize,
        /// The maximum number of rows at this width.
        max_rows: u64,
    },
}

impl SizeError {
    /// Returns the stable error code used in API responses.
    pub fn code(&self) -> &'static str {
        self.error_code().name()
    }

    #[doc(hidden)]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Width { .. } | Self::L1Weights { .. } => ErrorCode::TooManyFeatures,
            Self::Rows { .. } => ErrorCode::TooManyTrainingRows,
        }
    }

    /// Converts the error to one that fails a running fit.
    pub fn into_work_error(self) -> WorkError {
        WorkError::Input(self.to_string())
    }
}
