//! The steps `log` and `outcomes`.

use async_trait::async_trait;
use dml_net_protocol::{
    format::counted,
    literal,
    routes::FILE_PREFIX,
    view::{NameQuery, NewLogDataset, OutcomesQuery, PredictionLogView},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Step, StepContext, StepError};

/// Reads a prediction log.
pub(crate) struct LogStep;

/// Stores a deployment's logged predictions, with their outcomes, as a dataset.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogArguments {
    /// The deployment's name.
    deployment: String,
    /// The earliest time of a prediction: an age such as `7d`, a date, or a time.
    since: Option<String>,
    /// The latest time of a prediction, in the same forms.
    until: Option<String>,
    /// `predictions` for all columns, `training` for the inputs and outcomes of the queries that have one, or `shadow`.
    #[serde(default)]
    view: PredictionLogView,
    /// The dataset's name. Defaults to `WORKFLOW.STEP`.
    name: Option<String>,
    /// In the training view, leave out the rows whose label is no class of the model, or too recent for its slowest class.
    #[serde(default)]
    known_labels: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct LogOutputs {
    /// The dataset's ID.
    dataset: String,
    /// The number of rows.
    rows: u64,
}

#[async_trait]
impl Step for LogStep {
    const NAME: &'static str = "log";
    type Arguments = LogArguments;
    type Outputs = LogOutputs;

    async fn run(&self, arguments: LogArguments, context: &StepContext) -> Result<LogOutputs, StepError> {
        let LogArguments { deployment, since, until, view, name, known_labels } = arguments;
        let name = name.or_else(|| Some(context.default_name()));
        context.progress(format!("reading the log of {deployment}"));
        let new = literal!(NewLogDataset { name, since, until, view, known_labels });
        let dataset = context.client().store_prediction_log(&deployment, &new).await?;
        context.add_notes(&dataset.notes);
        context.log(format!("stored {} of {deployment}", counted(dataset.rows, "row")));
        Ok(LogOutputs { dataset: dataset.id.to_string(), rows: dataset.rows })
    }
}

/// Adds outcomes.
pub(crate) struct OutcomesStep;

/// Adds the true values of a deployment's logged predictions. Each replaces any earlier outcome of its query. For a forecaster, a
/// table without IDs has actual values, which are matched by series and time.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OutcomesArguments {
    /// The deployment's name.
    deployment: String,
    /// A table with the ID column and the target, or one like a forecaster's history: a dataset's ID or name, or a versioned file as `file:NAME[@VERSION]`.
    dataset: String,
    /// The column with the true values. Defaults to the model's target, or to `outcome`.
    column: Option<String>,
    /// The column with the time or the date of the query that each outcome answers. Repeated IDs need it.
    time: Option<String>,
    /// Take the table for a forecaster's actual values even if it has IDs. Fail and add nothing if it ends before the serving
    /// version's history, or has less than half of its steps or series.
    #[serde(default)]
    require_history: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct OutcomesOutputs {
    /// The number of outcomes that were added.
    outcomes: u64,
    /// The table. With `require_history`, a file has the version that was checked.
    dataset: String,
}

#[async_trait]
impl Step for OutcomesStep {
    const NAME: &'static str = "outcomes";
    type Arguments = OutcomesArguments;
    type Outputs = OutcomesOutputs;

    async fn run(
        &self,
        arguments: OutcomesArguments,
        context: &StepContext,
    ) -> Result<OutcomesOutputs, StepError> {
        let OutcomesArguments { deployment, mut dataset, column, time, require_history } = arguments;
        if let Some(file) =
            dataset.strip_prefix(FILE_PREFIX).filter(|file| require_history && !file.contains('@'))
        {
            let newest = NameQuery { limit: Some(1), ..NameQuery::default() };
            let versions = context.client().file_versions(file, &newest).await?;
            dataset.extend(versions.items.first().map(|newest| format!("@{}", newest.version)));
        }
        let query = literal!(OutcomesQuery { column, dataset: Some(dataset.clone()), time, require_history });
        context.progress(format!("adding outcomes to {deployment}"));
        let added = context.client().add_outcomes(&deployment, &query, Default::default()).await?;
        context.add_notes(&added.notes);
        context.log(format!("added {} to {deployment}", counted(added.outcomes, "outcome")));
        Ok(OutcomesOutputs { outcomes: added.outcomes, dataset })
    }
}
