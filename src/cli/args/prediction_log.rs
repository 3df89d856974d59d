//! Arguments of `dml deployment log`, `outcomes`, `quality` and `retrain`.

use std::path::PathBuf;

use clap::ValueEnum;

use super::table::ReadArgs;

/// Download a deployment's logged predictions with their outcomes, or store them as a dataset
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml deployment log churn --since 7d -o log.parquet
  dml deployment log churn --dataset served                     For `dml dataset sql`
  dml deployment log churn --view training --dataset recent     For `dml train`")]
pub(crate) struct PredictionLogArgs {
    /// The deployment
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) range: PredictionRange,
    /// Select the rows and columns
    #[arg(long, value_enum, default_value = "predictions")]
    pub(crate) view: LogTable,
    /// Write to this file, in the format of its extension [default: stdout]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Store the table as a dataset with this name
    #[arg(long, value_name = "NAME", conflicts_with = "output")]
    pub(crate) dataset: Option<String>,
    /// Leave out of the training view the rows whose label is no class of the model, or too recent for its slowest class
    #[arg(long, requires = "dataset")]
    pub(crate) known_labels: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum LogTable {
    /// Each query's time, ID, version, inputs, outputs and outcome
    Predictions,
    /// The inputs and the outcome of each query that has one
    Training,
    /// The predictions of shadow versions, beside the served ones
    Shadow,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PredictionRange {
    /// Skip the predictions before this age, date or time, such as 7d or 2026-01-02
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
    /// Skip the predictions after this age, date or time
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
}

/// Add the true values of a deployment's logged predictions
///
/// List every outcome that is known, of all classes. Each replaces any earlier outcome of its query, so a table
/// can be sent again or corrected.
///
/// A forecaster needs neither IDs nor a log. Give it the newest export, with the columns of its history. The table
/// replaces the actual values of the periods that it covers completely.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml deployment outcomes churn outcomes.csv                    Who stayed, and who left
  dml deployment outcomes churn outcomes.csv --time scored_on   If a customer is scored repeatedly
  dml deployment outcomes sales orders.csv                      A forecaster's actual values")]
pub(crate) struct OutcomesArgs {
    /// The deployment
    pub(crate) name: String,
    /// A file, a URL, a dataset or - for stdin, with the ID column and the target, or like a forecaster's history
    pub(crate) table: String,
    /// Read the true values from this column [default: the model's target, or outcome]
    #[arg(long)]
    pub(crate) column: Option<String>,
    /// Read the time or the UTC date of each outcome's query from this column, which repeated IDs need
    #[arg(long, value_name = "COLUMN")]
    pub(crate) time: Option<String>,
    #[command(flatten)]
    pub(crate) read: Box<ReadArgs>,
}

/// Show each version's metrics on outcomes, beside those in training
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  dml deployment quality churn --since 7d --history")]
pub(crate) struct QualityArgs {
    /// The deployment
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) range: PredictionRange,
    /// Also show the metrics of each hour or day, or of each step of a forecast
    #[arg(long)]
    pub(crate) history: bool,
}

/// Retrain a deployment when its queries drift or its quality falls
///
/// Applies two ordinary workflows. NAME-retrain trains like the serving version on the logged outcomes, and deploys
/// the result as a shadow. NAME-review promotes the shadow if its outcomes are better. The deployment needs a
/// prediction log.
///
/// A forecaster needs no log, and gets only NAME-retrain. For each new version of the file with its history, that adds
/// the actual values, trains like the serving version, deploys the result unless it fails its checks, and stores the
/// forecast.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml deployment retrain churn
  dml deployment retrain churn --every 7d
  dml deployment retrain sales --history orders.csv    Then `dml file put` each export as orders.csv
  dml deployment retrain churn --print > loop.toml     Edit it, then `dml workflow apply loop.toml`")]
pub(crate) struct RetrainArgs {
    /// The deployment
    pub(crate) name: String,
    /// Also retrain at this interval, such as 7d
    #[arg(long, value_name = "DURATION")]
    pub(crate) every: Option<String>,
    /// Retrain a forecaster on each new version of this versioned file [default: NAME-history]
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<String>,
    /// Train with your own Python script, or with a directory that has train.py
    #[arg(long, value_name = "PATH", conflicts_with = "history")]
    pub(crate) train: Option<std::path::PathBuf>,
    /// Print the definitions instead of applying them
    #[arg(long)]
    pub(crate) print: bool,
    /// Pause the workflows
    #[arg(long, conflicts_with_all = ["every", "history", "train", "print"])]
    pub(crate) off: bool,
}
