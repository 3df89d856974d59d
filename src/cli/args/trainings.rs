//! Arguments of `dml training`.

use clap::Subcommand;

use super::{ListArgs, OutputArgs, ShareArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum TrainingCommand {
    /// List trainings
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show a training's leaderboard
    #[command(after_help = "Example:\n  dml training show penguins-species")]
    Show {
        /// The name or ID of the training
        training: String,
    },
    /// Show a training's progress until it finishes
    #[command(after_help = "Example:\n  dml training watch penguins-species")]
    Watch {
        /// The name or ID of the training
        training: String,
    },
    /// Write a training's out-of-fold predictions, in the order of its table
    ///
    /// Each row has its fold, and the prediction of a model that was not trained on it. A row that was in no validation
    /// set has missing values.
    #[command(
        after_help = "Example:\n  dml training predictions penguins-species --keep species -o out-of-fold.csv"
    )]
    Predictions {
        /// The name or ID of the training, or TRAINING/MODEL for another model than the selected one
        training: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Cancel a training, keeping finished work; repeat `dml train` to resume
    #[command(after_help = "Example:\n  dml training cancel penguins-species")]
    Cancel {
        /// The name or ID of the training
        training: String,
    },
    /// Let another owner read a training and its models, as OWNER:NAME
    Share(ShareArgs),
    /// Remove a training and its models
    #[command(after_help = "Example:\n  dml training rm penguins-species")]
    Rm {
        /// The name or ID of the training
        training: String,
    },
}
