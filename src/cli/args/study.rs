//! Arguments of `dml tune` and `dml study`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};
use dml_core::Strategy;
use dml_net::{protocol::model_spec, view::NewSpace};

use super::{FitArgs, ListArgs, ShareArgs};
use crate::cli::space_spec::{self, ParamSpec};

const SEARCH: &str = "Search options";

#[derive(Debug, clap::Args)]
pub(crate) struct TuneArgs {
    /// Tune this algorithm, with optional hyperparameters (repeatable) [default: gradient_boosting]
    ///
    /// As in `dml train`, `--model gradient_boosting:n_estimators=200` fixes a hyperparameter. A range or a list
    /// searches it, as in `--model ridge:alpha=log:0.01..100` or `--model decision_tree:max_depth=2,4,8`.
    #[arg(
        short,
        long = "model",
        value_name = "ALGORITHM[:NAME=VALUES,…]",
        value_parser = model_spec::parse_space,
        help_heading = SEARCH
    )]
    pub(crate) models: Vec<NewSpace>,
    /// The same as --model without hyperparameters (repeatable)
    #[arg(short, long = "kind", value_name = "ALGORITHM", help_heading = SEARCH)]
    pub(crate) kinds: Vec<String>,
    /// Search these values of a hyperparameter (repeatable)
    ///
    /// VALUES is a range (A..B), a log-uniform range (log:A..B), a list (A,B,C) or one fixed value. Without
    /// this option, the algorithm's default search space is used.
    #[arg(
        short,
        long = "param",
        value_name = "[ALGORITHM.]NAME=VALUES",
        value_parser = space_spec::parse,
        help_heading = SEARCH
    )]
    pub(crate) params: Vec<ParamSpec>,
    /// The search strategy
    #[arg(long, value_enum, default_value = "tpe", help_heading = SEARCH)]
    pub(crate) strategy: StrategyArg,
    /// Number of trials [default: 50, or every combination for grid]
    #[arg(long, value_name = "N", help_heading = SEARCH)]
    pub(crate) trials: Option<u32>,
    /// Train and keep this many of the best configurations
    #[arg(
        long,
        value_name = "best|N|all",
        default_value = "best",
        value_parser = space_spec::parse_keep,
        help_heading = SEARCH
    )]
    pub(crate) keep: u32,
    /// Number of trials that can run at once, for tpe [default: 12]
    #[arg(long, value_name = "N", help_heading = SEARCH)]
    pub(crate) batch: Option<u32>,
    /// Promote one in N trials after each rung, for halving [default: 4]
    #[arg(long, value_name = "N", help_heading = SEARCH)]
    pub(crate) reduction: Option<u32>,
    #[command(flatten)]
    pub(crate) fit: FitArgs,
    /// Name the study and its final training [default: DATASET-TARGET-tuned]
    #[arg(long)]
    pub(crate) name: Option<String>,
}

/// A value of `--strategy`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum StrategyArg {
    /// Grid search: try every combination of the values
    Grid,
    /// Random search
    Random,
    /// Latin hypercube sampling: cover each range evenly
    LatinHypercube,
    /// Tree-structured Parzen estimator: sample near the best trials so far
    Tpe,
    /// Successive halving: train many trials briefly, then continue the best
    Halving,
}

impl From<StrategyArg> for Strategy {
    fn from(strategy: StrategyArg) -> Self {
        match strategy {
            StrategyArg::Grid => Self::Grid,
            StrategyArg::Random => Self::Random,
            StrategyArg::LatinHypercube => Self::LatinHypercube,
            StrategyArg::Tpe => Self::Tpe,
            StrategyArg::Halving => Self::Halving,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum StudyCommand {
    /// List studies
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show a study's best trials so far and its hyperparameter importance
    #[command(after_help = "Examples:
  dml study show penguins-species-tuned
  dml study show penguins-species-tuned --plot trials.svg")]
    Show {
        /// The name or ID of the study
        study: String,
        /// Write a parallel coordinates plot of the trials to this SVG file, or - for stdout
        #[arg(long, value_name = "FILE.svg")]
        plot: Option<PathBuf>,
    },
    /// Print all trials of a study as CSV
    #[command(after_help = "Examples:
  dml study trials penguins-species-tuned -o trials.csv
  dml study trials penguins-species-tuned --json")]
    Trials {
        /// The name or ID of the study
        study: String,
        /// Write the table to this file instead of stdout, as a workbook if it ends in .xlsx
        #[arg(short, long, value_name = "FILE.csv")]
        output: Option<PathBuf>,
    },
    /// Show a study's progress until it finishes
    #[command(after_help = "Example:\n  dml study watch penguins-species-tuned")]
    Watch {
        /// The name or ID of the study
        study: String,
    },
    /// Cancel a study, keeping finished work; repeat `dml tune` to resume
    #[command(after_help = "Example:\n  dml study cancel penguins-species-tuned")]
    Cancel {
        /// The name or ID of the study
        study: String,
    },
    /// Let another owner read a study and its final training, as OWNER:NAME
    Share(ShareArgs),
    /// Remove a study, keeping its final training
    #[command(after_help = "Example:\n  dml study rm penguins-species-tuned")]
    Rm {
        /// The name or ID of the study
        study: String,
    },
}
