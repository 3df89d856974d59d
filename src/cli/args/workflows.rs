//! Arguments of `dml workflow` and `dml run`.

use std::collections::BTreeMap;

use clap::{Subcommand, ValueEnum};
use dml_net::view::RunState;
use program::steps::StepArgs;
use serde_json::Value;

use super::names::NamesArgs;

/// The workflow steps that a command waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum StepUse {
    #[default]
    None,
    /// One step that uses neither connections nor programs.
    Query,
    /// One step that may use connections.
    Transfer,
    /// The steps of any workflow.
    Workflow,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WorkflowCommand {
    /// Check a definition for errors, without a cluster
    #[command(after_help = "Example:\n  dml workflow check weekly.toml")]
    Check(DefinitionFile),
    /// Store a definition as a workflow's current version, and enable its triggers
    #[command(after_help = "Example:
  dml --cluster http://127.0.0.1:7300 workflow apply weekly.toml

A file may have several definitions, each after a line `# --- workflow NAME ---`.
Without --cluster, schedules fire only while `dml up` serves the same data directory.")]
    Apply {
        #[command(flatten)]
        definition: DefinitionFile,
        /// Also pause the workflow, so that no trigger fires yet
        #[arg(long)]
        paused: bool,
    },
    /// Run a definition or a stored workflow, and wait for it
    ///
    /// Exits with 1 unless the run succeeds. Running a file does not enable its triggers. Ctrl-C cancels a run on
    /// the embedded cluster, and `dml run retry` continues it.
    #[command(after_help = "Examples:
  dml workflow run weekly.toml --param days=30
  dml workflow run weekly.toml --connections connections.toml --allow-exec python3
  dml --cluster http://127.0.0.1:7300 workflow run weekly-churn --detach")]
    Run(StartArgs),
    /// List workflows in name order
    #[command(visible_alias = "list")]
    Ls(NamesArgs),
    /// Show a workflow's triggers, parameters, steps and latest runs
    #[command(after_help = "Examples:
  dml workflow show weekly-churn
  dml workflow show weekly-churn@2 --source > old.toml")]
    Show {
        /// The workflow [default version: the applied one, or else the newest]
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
        /// Print only the definition, as it was submitted
        #[arg(long)]
        source: bool,
    },
    /// Stop a workflow's triggers from starting runs
    Pause(WorkflowName),
    /// Let a workflow's triggers start runs again, except for the times and events of the pause
    Resume(WorkflowName),
    /// Run a workflow for each past scheduled time that has not had a run, and wait for the runs
    #[command(after_help = "Examples:
  dml workflow backfill weekly-churn --from 2026-01-01 --to 2026-03-31 --dry-run
  dml workflow backfill weekly-churn --from 2026-01-01
  dml workflow backfill weekly-churn --from 2026-02-02 --to 2026-02-02 --rerun")]
    Backfill(BackfillArgs),
    /// Remove a workflow with its versions and runs, keeping its datasets and models
    Rm(WorkflowName),
    /// Print the JSON Schema of definitions, for completion in an editor
    #[command(after_help = "Example:\n  dml workflow schema > workflow.schema.json")]
    Schema,
}

impl WorkflowCommand {
    /// Returns `true` if the command waits for runs.
    pub(super) fn waits(&self) -> bool {
        match self {
            Self::Run(options) => !options.wait.detach,
            Self::Backfill(options) => !options.wait.detach && !options.dry_run,
            Self::Check(_)
            | Self::Apply { .. }
            | Self::Ls(_)
            | Self::Show { .. }
            | Self::Pause(_)
            | Self::Resume(_)
            | Self::Rm(_)
            | Self::Schema => false,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// A TOML or JSON file, - for stdin, or a stored workflow as NAME[@VERSION]
    #[arg(value_name = "FILE-or-NAME")]
    pub(crate) workflow: String,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DefinitionFile {
    /// A TOML or JSON file, or - for stdin
    pub(crate) file: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct WorkflowName {
    /// The workflow
    pub(crate) name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ParamArgs {
    /// Set a parameter; write a list as JSON or with commas (repeatable)
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    params: Vec<(String, String)>,
}

impl ParamArgs {
    /// Returns the values as strings, which the cluster parses as the declared types.
    pub(crate) fn values(self) -> BTreeMap<String, Value> {
        self.params.into_iter().map(|(name, value)| (name, Value::String(value))).collect()
    }
}

/// Parses the value of `--param NAME=VALUE` for a command that declares no types. A number, `true` or `false` has its
/// JSON type, and anything else is a string. Double quotes make a string of any value.
pub(super) fn parse_param(text: &str) -> Result<(String, Value), String> {
    let (name, value) = parse_assignment(text)?;
    let typed = serde_json::from_str::<Value>(&value).ok();
    let typed = typed.filter(|typed| typed.is_number() || typed.is_boolean() || typed.is_string());
    Ok((name, typed.unwrap_or(Value::String(value))))
}

/// Splits `NAME=VALUE` at the first `=`.
pub(crate) fn parse_assignment(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = parts.ok_or("expected NAME=VALUE, such as days=7")?;
    Ok((name.into(), value.into()))
}

#[derive(Debug, clap::Args)]
pub(crate) struct WaitArgs {
    /// Return without waiting
    #[arg(long)]
    pub(crate) detach: bool,
    // Repeats the hidden global options, to list them in this command's help.
    #[command(flatten)]
    _steps: StepArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct BackfillArgs {
    /// The workflow, which must have a schedule
    pub(crate) name: String,
    /// The earliest scheduled time: a date or a time in the schedule's zone, or an RFC 3339 time
    #[arg(long, value_name = "TIME")]
    pub(crate) from: String,
    /// The latest scheduled time; a date includes its whole day [default: now]
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
    /// Run the times that have finished again, with the applied definition; their exports are repeated
    #[arg(long)]
    pub(crate) rerun: bool,
    /// List the times without starting runs
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RunCommand {
    /// Start a run and wait for it, as `dml workflow run` does
    #[command(after_help = "Example:\n  dml run start weekly.toml --param days=30")]
    Start(StartArgs),
    /// List your runs, newest first
    #[command(visible_alias = "list")]
    Ls {
        /// Show only the runs of this workflow
        workflow: Option<String>,
        /// Show only the runs in this state
        #[arg(long, value_enum)]
        state: Option<RunStateArg>,
        /// Show at most this many items
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
        limit: u16,
        /// Continue from the `next_cursor` of the previous page
        #[arg(long)]
        cursor: Option<String>,
    },
    /// Show a run's parameters and steps, or the details of one step
    #[command(after_help = "Examples:\n  dml run show 3f2a9c\n  dml run show 3f2a9c fetch")]
    Show {
        #[command(flatten)]
        run: RunId,
        /// Show this step's items and complete outputs
        step: Option<String>,
    },
    /// Show a run's progress until it ends
    Watch {
        #[command(flatten)]
        run: RunId,
        #[command(flatten)]
        _steps: StepArgs,
    },
    /// Print the log of each attempt in a run
    #[command(after_help = "Examples:\n  dml run logs 3f2a9c\n  dml run logs 3f2a9c score --item 4")]
    Logs {
        #[command(flatten)]
        run: RunId,
        /// Print only the logs of this step
        step: Option<String>,
        /// Print only the logs of this item of the step, counted from 0
        #[arg(long, value_name = "N", requires = "step")]
        item: Option<u32>,
    },
    /// Continue a failed or cancelled run from the steps that did not succeed, and wait for it
    Retry {
        #[command(flatten)]
        run: RunId,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Cancel a run, keeping the outputs of its finished steps
    Cancel(RunId),
}

impl RunCommand {
    /// Returns `true` if the command waits for a run.
    pub(super) fn waits(&self) -> bool {
        match self {
            Self::Watch { .. } => true,
            Self::Start(StartArgs { wait, .. }) | Self::Retry { wait, .. } => !wait.detach,
            Self::Ls { .. } | Self::Show { .. } | Self::Logs { .. } | Self::Cancel(_) => false,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct RunId {
    /// The run's ID, or a unique prefix of it
    pub(crate) id: String,
}

/// A value of `--state`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum RunStateArg {
    Queued,
    Running,
    Succeeded,
    Failed,
    Cancelled,
    Skipped,
}

impl From<RunStateArg> for RunState {
    fn from(state: RunStateArg) -> Self {
        match state {
            RunStateArg::Queued => Self::Queued,
            RunStateArg::Running => Self::Running,
            RunStateArg::Succeeded => Self::Succeeded,
            RunStateArg::Failed => Self::Failed,
            RunStateArg::Cancelled => Self::Cancelled,
            RunStateArg::Skipped => Self::Skipped,
        }
    }
}
