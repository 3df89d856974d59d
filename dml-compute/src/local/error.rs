//! The error of training and predicting in this process.

use std::{
    io,
    path::{Path, PathBuf},
};

use dml_core::SuggestedOption;

use super::wording;
use crate::{WorkError, model::PredictError, plan::PlanError, table::TableError};

/// A failure to train, predict, save or load.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The training was cancelled.
    #[error("the training was cancelled")]
    Cancelled,
    /// A file could not be opened or written.
    #[error("{}: {error}", .path.display())]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// An argument is invalid, such as arrays of different lengths.
    #[error("{0}")]
    Input(String),
    /// The table is malformed, or does not have the columns and types that the model needs.
    #[error("{}", wording::error(.0))]
    Table(TableError),
    /// The request does not suit the table, or no model could be fitted.
    #[error(transparent)]
    Training(#[from] PlanError),
    /// The model is corrupt, or its algorithm is not in the registry.
    #[error(transparent)]
    Model(#[from] WorkError),
    /// An error of linfa, such as from a metric during its cross-validation.
    #[error(transparent)]
    Linfa(#[from] linfa::Error),
}

// The table's error is not a source, because its own message names command-line flags.
impl From<TableError> for Error {
    fn from(error: TableError) -> Self {
        Self::Table(error)
    }
}

impl Error {
    /// Returns the alternative arguments of [`Table::option`](super::Table::option) that may fix a misread layout,
    /// encoding or date order.
    pub fn suggested_options(&self) -> Vec<SuggestedOption> {
        if let Self::Table(error) = self { error.option_remedy().options } else { Vec::new() }
    }

    pub(super) fn file(path: &Path, error: io::Error) -> Self {
        Self::File { path: path.into(), error }
    }

    pub(super) fn input(message: impl ToString) -> Self {
        Self::Input(message.to_string())
    }

    pub(super) fn of_prediction(error: PredictError) -> Self {
        match error {
            PredictError::Table(error) => Self::Table(error),
            PredictError::Model(error) => Self::Model(error),
            PredictError::Explain { .. }
            | PredictError::NoIntervals { .. }
            | PredictError::Imported { .. }
            | PredictError::Forecast { .. }
            | PredictError::NotComparable { .. } => Self::input(error),
        }
    }
}
