//! Arguments of `dml train`.

use std::time::Duration;

use clap::ValueEnum;
use dml_core::{Effort, Method};
use dml_net::{protocol::model_spec, view::NewModel};
use program::drain::parse_duration;

use super::FitArgs;

const MODEL: &str = "Model options";

#[derive(Debug, clap::Args)]
#[command(mut_arg("target", |target| target.required(false).required_unless_present("like")))]
pub(crate) struct TrainArgs {
    /// Repeat the request of this model, training or deployment on the table
    ///
    /// This includes its target, features, feature set, threshold, validation and models. Other options override them.
    #[arg(long, value_name = "MODEL", help_heading = MODEL)]
    pub(crate) like: Option<String>,
    /// How much work to spend on finding a good model [default: default, or fast with --model or --ensemble]
    #[arg(long, value_enum, value_name = "LEVEL", help_heading = MODEL)]
    pub(crate) effort: Option<EffortArg>,
    /// Scale the work of the effort by this factor, from 0.01 to 100 [default: 1]
    ///
    /// A larger budget tries more models, and trains more of them for longer. It counts work, not time, so the result is
    /// the same on any cluster.
    #[arg(long, value_name = "FACTOR", value_parser = parse_budget, conflicts_with_all = ["models", "ensemble"], help_heading = MODEL)]
    pub(crate) budget: Option<f64>,
    /// Stop after this time, such as 90s or 10m, and deliver the best model so far
    ///
    /// Trains with growing budgets, up to --budget if you give one, and keeps the training that validates best. Fails if
    /// none finishes. A note states the --budget that reproduces the result.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with_all = ["models", "ensemble"], help_heading = MODEL)]
    pub(crate) time_limit: Option<Duration>,
    /// Train this algorithm, with optional hyperparameters (repeatable)
    ///
    /// For example, `--model ridge`, `--model ridge:alpha=2.5` or `--model gradient_boosting:monotone.age=1`.
    /// Without this option, DML chooses the models for the task, the table's size and the effort.
    #[arg(
        short,
        long = "model",
        value_name = "ALGORITHM[:NAME=VALUE,…]",
        value_parser = model_spec::parse,
        help_heading = MODEL
    )]
    pub(crate) models: Vec<NewModel>,
    /// Also combine the models into an ensemble that still predicts if some are unavailable
    ///
    /// An ensemble is evaluated on the holdout, so this option cannot be used with --folds. For the most accurate
    /// ensemble, use `--effort best` instead.
    #[arg(long, value_enum, value_name = "METHOD", conflicts_with = "folds", help_heading = MODEL)]
    pub(crate) ensemble: Option<EnsembleMethodArg>,
    #[command(flatten)]
    pub(crate) fit: FitArgs,
    /// Name the training [default: DATASET-TARGET]
    #[arg(long)]
    pub(crate) name: Option<String>,
}

/// Parses a finite number. JSON would turn any other into null, which means the default.
fn parse_budget(text: &str) -> Result<f64, &'static str> {
    text.parse::<f64>().ok().filter(|budget| budget.is_finite()).ok_or("expected a number from 0.01 to 100")
}

/// A value of `--effort`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum EffortArg {
    /// Fit and evaluate each model once
    Fast,
    /// Validate a small portfolio, and deliver an ensemble or, up to 600 rows, the best model
    Default,
    /// Validate a wider portfolio, and combine it into one weighted ensemble
    Best,
}

impl From<EffortArg> for Effort {
    fn from(effort: EffortArg) -> Self {
        match effort {
            EffortArg::Fast => Self::Fast,
            EffortArg::Default => Self::Default,
            EffortArg::Best => Self::Best,
        }
    }
}

/// A value of `--ensemble`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum EnsembleMethodArg {
    /// Average models that are each trained on a random half of the rows
    Bagging,
    /// Take a majority vote; for regression, the average
    Voting,
    /// Average the predictions
    Averaging,
    /// Take a weighted average, with weights fitted on half of the holdout
    Stacking,
}

impl From<EnsembleMethodArg> for Method {
    fn from(method: EnsembleMethodArg) -> Self {
        match method {
            EnsembleMethodArg::Bagging => Self::Bagging,
            EnsembleMethodArg::Voting => Self::Voting,
            EnsembleMethodArg::Averaging => Self::Averaging,
            EnsembleMethodArg::Stacking => Self::Stacking,
        }
    }
}
