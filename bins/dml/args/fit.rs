//! Options shared by `dml train` and `dml tune`.

use clap::ValueEnum;
use dml_core::Task;
use dml_net::view::NewValidation;

use super::ColumnArgs;

const EVALUATION: &str = "Evaluation options";

/// The learning problem, its evaluation and its scheduling.
#[derive(Debug, clap::Args)]
pub(crate) struct FitArgs {
    /// A table file, the name or ID of a dataset, or - for stdin
    ///
    /// A file can be CSV, JSON Lines, Arrow or Parquet. It is uploaded as a dataset named after the file.
    #[arg(value_name = "FILE-or-DATASET")]
    pub(crate) table: String,
    /// The column to predict
    #[arg(short, long, value_name = "COLUMN")]
    pub(crate) target: String,
    /// The type of learning task [default: inferred from the target]
    ///
    /// Text and boolean targets default to classification, and numeric targets to regression. Pass `--task
    /// classification` if the classes are written as integers.
    #[arg(long, value_enum)]
    pub(crate) task: Option<TaskArg>,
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
}

impl FitArgs {
    /// Returns the requested validation scheme, or `None` for the cluster's default.
    pub(crate) fn validation(&self) -> Option<NewValidation> {
        self.folds.map(NewValidation::Folds).or(self.holdout.map(NewValidation::Holdout))
    }

    /// Returns the table to name in a suggested `dml predict` command. Stdin cannot be read twice, so it
    /// becomes a placeholder.
    pub(crate) fn suggested_table(&self) -> &str {
        if self.table == "-" { "NEW.csv" } else { &self.table }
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
