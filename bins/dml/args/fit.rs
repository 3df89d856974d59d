//! Options shared by `dml train` and `dml tune`.

use clap::ValueEnum;
use dml_core::Task;
use dml_net::view::{NewValidation, ReadOptions};

use super::{ColumnArgs, ReadArgs, RequirementArgs};
use crate::error::CliError;

const EVALUATION: &str = "Evaluation options";

/// The learning problem, its evaluation and its scheduling.
#[derive(Debug, clap::Args)]
pub(crate) struct FitArgs {
    /// A table file, the name or ID of a dataset, file:NAME for a versioned file, or - for stdin
    ///
    /// A file can be CSV, a spreadsheet, JSON, Parquet, Arrow, a zip archive or a directory of parts. It is
    /// uploaded as a dataset named after the file.
    #[arg(value_name = "FILE-or-DATASET")]
    pub(crate) table: String,
    /// The column to predict
    #[arg(short, long, value_name = "COLUMN")]
    pub(crate) target: String,
    /// The type of learning task [default: inferred from the target]
    ///
    /// A target of text, booleans or two distinct numbers defaults to classification, and any other to
    /// regression. Pass `--task classification` if more than two classes are written as integers.
    #[arg(long, value_enum)]
    pub(crate) task: Option<TaskArg>,
    /// Apply this feature set to the table first; the models then apply it to the rows that they predict
    ///
    /// The version defaults to the newest. See `dml features put`.
    #[arg(long, value_name = "NAME[@VERSION]")]
    pub(crate) feature_set: Option<String>,
    #[command(flatten)]
    pub(crate) columns: ColumnArgs,
    /// Rank models by this metric [default: accuracy or rmse]
    ///
    /// For classification: accuracy, balanced_accuracy, macro_f1, log_loss or roc_auc. For regression: rmse,
    /// mae or r2.
    #[arg(long, help_heading = EVALUATION)]
    pub(crate) metric: Option<String>,
    /// Hold out this fraction of the rows for evaluation [default: 0.2]
    ///
    /// Tables with fewer than 50 rows use 5-fold cross-validation by default.
    #[arg(long, value_name = "FRACTION", conflicts_with = "folds", help_heading = EVALUATION)]
    holdout: Option<f64>,
    /// Evaluate with N-fold cross-validation instead of a holdout
    ///
    /// The stored models are then trained on all rows.
    #[arg(long, value_name = "N", help_heading = EVALUATION)]
    folds: Option<u32>,
    /// Set the random seed [default: 0]
    ///
    /// The same data, options and seed produce bit-identical results on any number of workers.
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Set the scheduling priority; higher runs first on a busy cluster [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) priority: Option<i32>,
    #[command(flatten)]
    pub(crate) requires: RequirementArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl FitArgs {
    /// Returns the requested validation scheme, or `None` for the cluster's default.
    pub(crate) fn validation(&self) -> Option<NewValidation> {
        self.folds.map(NewValidation::Folds).or(self.holdout.map(NewValidation::Holdout))
    }

    /// Returns the options for reading the table, if it is a file.
    pub(crate) fn read_options(&self) -> Result<ReadOptions, CliError> {
        let mut options = self.read.options(&[])?;
        options.set("target", &self.target).map_err(|error| CliError::usage(error.to_string()))?;
        Ok(options)
    }

    /// Returns the table to name in a suggested `dml predict` command. Stdin cannot be read twice, and a file that
    /// needs options would be misread without them, so both become a placeholder.
    pub(crate) fn suggested_table(&self) -> &str {
        let has_options = self.read.options(&[]).is_ok_and(|options| options.pairs().next().is_some());
        if self.table == "-" || has_options { "NEW.csv" } else { &self.table }
    }
}

/// A value of `--task`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum TaskArg {
    /// Predict a number
    Regression,
    /// Predict one of several classes
    Classification,
}

impl From<TaskArg> for Task {
    fn from(task: TaskArg) -> Self {
        match task {
            TaskArg::Regression => Self::Regression,
            TaskArg::Classification => Self::Classification,
        }
    }
}
