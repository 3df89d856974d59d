//! The arguments of `dml model`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};
use dml_net::{
    protocol::literal,
    view::{MaxFailed, PredictOptions},
};

use super::{ListArgs, ReadArgs, VersionCommand, names::NamesArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum ModelCommand {
    /// List models
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show a model's metrics, hyperparameters and feature importance
    #[command(after_help = "Examples:
  dml model show penguins-species/random_forest
  dml model show penguins-species            Show the best model of a training
  dml model show penguins-species --plot penguins.svg")]
    Show {
        /// The name or ID of a model, a registered version, or a training to select its best model
        model: String,
        /// Write evaluation plots to this SVG file, or - for stdout
        ///
        /// The plots are ROC curves and the confusion matrix for classification, or predictions and residuals
        /// for regression, plus any learning curves.
        #[arg(long, value_name = "FILE.svg")]
        plot: Option<PathBuf>,
    },
    /// Write a report on a model as one HTML file
    ///
    /// The report has the data, method, scores, plots and warnings. It opens in any browser, without DML.
    #[command(after_help = "Examples:
  dml model report penguins-species -o penguins.html
  dml model report churn@champion")]
    Report {
        /// The name or ID of a model, a registered version, or a training to select its best model
        model: String,
        /// Write to this file, or - for stdout [default: named after the model]
        #[arg(short, long, value_name = "FILE.html")]
        output: Option<PathBuf>,
        /// Break the validation scores down by the values, ranges or periods of this column
        #[arg(long, value_name = "COLUMN")]
        by: Option<String>,
    },
    /// Score two models on the same rows, with an interval for each difference
    #[command(after_help = "Examples:
  dml model compare churn@champion churn@latest --on march.csv
  dml model compare lightgbm.txt churn.dml --on march.csv --target churned")]
    Compare(Box<CompareArgs>),
    /// Save a model to a file
    #[command(after_help = "Examples:
  dml model get penguins-species
  dml model get penguins-species --format onnx
  dml model get penguins-species/ridge --format json -o ridge.json")]
    #[command(visible_alias = "download")]
    Get {
        /// The name or ID of a model, a registered version, or a training to select its best model
        model: String,
        /// The file format
        #[arg(long, value_enum, default_value = "native")]
        format: ModelFormat,
        /// Write to this file, or - for stdout [default: named after the model]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Upload a model, its ONNX export and its model card to an S3-compatible store
    #[command(after_help = "Examples:
  dml model push penguins-species s3://models            Push the best model of a training
  dml model push penguins-species s3://models/birds --all
  AWS_ENDPOINT_URL=http://127.0.0.1:9000 dml model push penguins-species/ridge s3://models

Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile in ~/.aws, or the role of the
container or instance. Set AWS_ENDPOINT_URL for a store other than Amazon S3. Unchanged files are not uploaded again.")]
    Push {
        /// The name or ID of a model, a registered version, or a training or study to select its best model
        #[arg(value_name = "MODEL-or-TRAINING")]
        model: String,
        /// The destination; files go in a subdirectory named after the training
        #[arg(value_name = "s3://BUCKET/PREFIX")]
        destination: String,
        /// Push every finished model of the training
        #[arg(long)]
        all: bool,
    },
    /// Download a model from an S3-compatible store and verify its digest
    #[command(after_help = "Examples:
  dml model pull s3://models/penguins-species                 Pull the best model of a training
  dml model pull s3://models/penguins-species/ridge -o ridge.dml

The endpoint and credentials come from the environment, as for `dml model push`.")]
    Pull {
        /// The URL of a pushed training, or of one of its models
        #[arg(value_name = "s3://BUCKET/PREFIX/TRAINING")]
        source: String,
        /// Write to this file, or - for stdout [default: named after the model]
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List the algorithms and their hyperparameters
    #[command(after_help = "Examples:\n  dml model kinds\n  dml model kinds random_forest")]
    Kinds {
        /// Show only this algorithm
        kind: Option<String>,
    },
    /// List registered models, as `dml registry ls` does
    Registry(NamesArgs),
    #[command(flatten)]
    Registered(VersionCommand),
}

#[derive(Debug, clap::Args)]
pub(crate) struct CompareArgs {
    /// The champion: a model, a training, a registered version or a model file
    #[arg(value_name = "A")]
    pub(crate) champion: String,
    /// The challenger, in the same forms
    #[arg(value_name = "B")]
    pub(crate) challenger: String,
    /// A table file or a dataset on which neither model was trained
    #[arg(long, value_name = "TABLE")]
    pub(crate) on: String,
    /// The column with the true values [default: the models' target]
    #[arg(short, long, value_name = "COLUMN")]
    pub(crate) target: Option<String>,
    /// Break the scores down by the values, ranges or periods of this column
    #[arg(long, value_name = "COLUMN")]
    pub(crate) by: Option<String>,
    /// Leave out rows that are invalid for either model, up to this share, such as 0.01 or 1%
    #[arg(long, value_name = "SHARE")]
    pub(crate) max_failed: Option<MaxFailed>,
    /// Declare the labels or columns of A, if it is another library's file
    #[arg(long, value_name = "FILE.json")]
    pub(crate) spec_a: Option<PathBuf>,
    /// Declare the labels or columns of B, if it is another library's file
    #[arg(long, value_name = "FILE.json")]
    pub(crate) spec_b: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

impl CompareArgs {
    pub(crate) fn predict_options(&self) -> PredictOptions {
        literal!(PredictOptions { max_failed: self.max_failed, ..PredictOptions::default() })
    }
}

/// The file format of a downloaded model.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum ModelFormat {
    /// DML's own format, which `dml predict` reads
    Native,
    /// ONNX, including preprocessing, for use without DML
    Onnx,
    /// A readable dump of the whole model
    Json,
}

impl ModelFormat {
    /// Returns the format's name in the REST API and its file extension.
    pub(crate) fn name_and_extension(self) -> (&'static str, &'static str) {
        match self {
            Self::Native => ("native", "dml"),
            Self::Onnx => ("onnx", "onnx"),
            Self::Json => ("json", "json"),
        }
    }
}
