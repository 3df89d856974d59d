//! The `compare` step.

use std::time::Duration;

use async_trait::async_trait;
use dml_compute::{
    metrics::{DEVIANCES, OBJECTIVE_METRICS, ranking_metrics},
    model::comparison::{TRAINING_DATA, UNUSABLE_LABELS},
};
use dml_core::{Metric, Note, Task};
use dml_net_client::Client;
use dml_net_protocol::{
    format::{counted, number},
    view::{ComparisonRequest, ComparisonVerdict, DatasetView, ModelView},
};
use dml_net_sql::FeatureSetVersion;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{evaluate::single_model, if_found, metric_names, skew};
use crate::{PLACEHOLDER, Step, StepCheck, StepContext, StepError, sql::apply_feature_set};

const CHAMPION_ERROR: &str = "give either a champion or a deployment";

/// Chooses between the current model and a new one.
pub(crate) struct Compare;

/// Evaluates a challenger and the champion on the same rows, and returns the better one. Give either `champion` or
/// `deployment`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CompareArguments {
    /// The new model. If it is null, as when its training was skipped, the champion stays.
    challenger: Option<String>,
    /// The current model, such as `churn@champion`. A registered name or alias need not exist yet.
    champion: Option<String>,
    /// The deployment whose serving version is the champion. It need not exist yet.
    deployment: Option<String>,
    /// The ID or name of a dataset that has the target, and on which neither model was trained.
    dataset: String,
    /// The metric that decides, such as `roc_auc`, `rmse`, or `mase` for forecasters.
    metric: String,
    /// The challenger must be better by more than this, in the metric's units. Defaults to 0.
    #[serde(default)]
    margin: f64,
    /// With fewer rows than this, the champion stays. Defaults to 1.
    min_rows: Option<u64>,
    /// The column with the true values. Defaults to the models' target.
    target: Option<String>,
    /// If true, the whole 95% interval of the challenger's gain must exceed `margin`.
    #[serde(default)]
    significant: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct CompareOutputs {
    /// The winner: its ID, or `NAME@NUMBER`.
    model: String,
    /// Whether the winner is the challenger.
    challenger_wins: bool,
    /// The challenger's value of the metric, or null if the models were not compared.
    challenger_score: Option<f64>,
    /// The champion's value of the metric, or null if the models were not compared.
    champion_score: Option<f64>,
    /// The paired 95% interval of the challenger's score minus the champion's, as `[low, high]`, or null if there is none.
    interval: Option<Vec<f64>>,
}

#[async_trait]
impl Step for Compare {
    const NAME: &'static str = "compare";
    type Arguments = CompareArguments;
    type Outputs = CompareOutputs;

    fn check(&self, arguments: &CompareArguments, check: &mut StepCheck) {
        if arguments.champion.is_some() == arguments.deployment.is_some() {
            check.error("", CHAMPION_ERROR);
        }
        let known = [metric_names(), vec![Metric::Mase.name()]].concat();
        if !arguments.metric.contains(PLACEHOLDER) && !known.contains(&arguments.metric.as_str()) {
            check.error("metric", format!("the metric must be one of {}", known.join(", ")));
        }
    }

    async fn run(
        &self,
        arguments: CompareArguments,
        context: &StepContext,
    ) -> Result<CompareOutputs, StepError> {
        let client = context.client();
        let dataset = client.dataset(&arguments.dataset).await?;
        let champion = arguments.find_champion(client).await?;
        let champion = arguments.load(context, champion.as_deref(), &dataset).await?;
        let challenger = arguments.load(context, arguments.challenger.as_deref(), &dataset).await?;
        let source = arguments.champion.as_deref().or(arguments.deployment.as_deref()).unwrap_or_default();
        match (challenger, champion) {
            (Some(challenger), Some(champion)) => {
                arguments.decide(context, &challenger, &champion, &dataset).await
            }
            (Some(challenger), None) => {
                Ok(without_comparison(context, &challenger, true, &format!("'{source}' has no model yet")))
            }
            (None, Some(champion)) => {
                Ok(without_comparison(context, &champion, false, "there is no challenger"))
            }
            (None, None) => Err(StepError::permanent(format!(
                "'{source}' has no model yet, and there is no challenger: the first run needs enough rows to train one"
            ))),
        }
    }
}

impl CompareArguments {
    async fn find_champion(&self, client: &Client) -> Result<Option<String>, StepError> {
        match (&self.champion, &self.deployment) {
            (Some(model), None) => {
                // Any other unknown name is a mistake, which must not let every challenger win.
                let is_version = model.rsplit(':').next().is_some_and(|name| name.contains('@'));
                let is_absent = is_version && if_found(client.model(model).await)?.is_none();
                Ok((!is_absent).then(|| model.clone()))
            }
            (None, Some(name)) => {
                let deployment = if_found(client.deployment(name, Duration::ZERO).await)?;
                Ok(deployment.and_then(|deployment| deployment.serving))
            }
            (Some(_), Some(_)) | (None, None) => Err(StepError::permanent(CHAMPION_ERROR)),
        }
    }

    /// Resolves a model, and checks that the metric and the dataset suit it.
    async fn load(
        &self,
        context: &StepContext,
        model: Option<&str>,
        dataset: &DatasetView,
    ) -> Result<Option<ModelView>, StepError> {
        let Some(text) = model else { return Ok(None) };
        let client = context.client();
        let reference = single_model(client, text).await?;
        let model = client.model(&reference).await?;
        let forecasts = model.capabilities().forecasts;
        // A forecaster is scored only on the steps after its history.
        if !forecasts && is_trained_on(context, &model, dataset).await? {
            return Err(StepError::permanent(format!(
                "{} was trained on this dataset: compare the models on held-out rows, such as later ones",
                model.name
            )));
        }
        let metric = self.metric.as_str();
        let mut known = ranking_metrics(model.task, 2, []);
        known.extend(forecasts.then_some(Metric::Mase.name()));
        let is_objective =
            model.task == Task::Regression && [OBJECTIVE_METRICS, DEVIANCES].concat().contains(&metric);
        if !is_objective && !known.contains(&metric) {
            let message = format!(
                "the metric {metric} does not apply to {}: use one of {}",
                model.name,
                known.join(", ")
            );
            return Err(StepError::permanent(message));
        }
        skew::warn(context, &reference).await?;
        Ok(Some(model))
    }

    async fn decide(
        &self,
        context: &StepContext,
        challenger: &ModelView,
        champion: &ModelView,
        dataset: &DatasetView,
    ) -> Result<CompareOutputs, StepError> {
        // An imported model need not declare its target.
        let declared = Vec::from_iter(
            [&challenger.target, &champion.target].into_iter().filter(|name| !name.is_empty()),
        );
        if self.target.is_none() && declared.first() != declared.last() {
            return Err(StepError::permanent(format!(
                "the challenger predicts '{}', but the champion '{}': deploy it under another name",
                challenger.target, champion.target
            )));
        }
        let target = self.target.as_ref().or(declared.first().copied());
        let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
        let found =
            target.and_then(|name| dml_compute::table::find_columns(std::slice::from_ref(name), &names).ok());
        let target = found.map(|at| &dataset.columns[at[0]]);
        let labeled = dataset.rows.saturating_sub(target.map_or(0, |column| column.nulls));
        let min_rows = self.min_rows.unwrap_or(1).max(1);
        if labeled < min_rows {
            let reason = format!(
                "the dataset has {} with a target, but min_rows is {min_rows}",
                counted(labeled, "row")
            );
            return Ok(without_comparison(context, champion, false, &reason));
        }
        let mut request = ComparisonRequest::new(challenger.reference(), dataset.id.to_string());
        request.target.clone_from(&self.target);
        context.progress(format!("comparing {} with {}", challenger.name, champion.name));
        let comparison = context.client().compare_models(&champion.reference(), &request).await?;
        context.add_notes(&comparison.notes);
        context.log(comparison.summary());
        for (name, scores) in &comparison.metrics {
            context.log(format!("{name} {} against {}", number(scores.challenger), number(scores.champion)));
        }
        if champion.capabilities().forecasts && comparison.rows < min_rows {
            let steps = counted(comparison.rows, "value");
            let reason = format!("the dataset has {steps} within both horizons, but min_rows is {min_rows}");
            return Ok(without_comparison(context, champion, false, &reason));
        }
        for (code, reason) in
            [(TRAINING_DATA, "the rows are not held out"), (UNUSABLE_LABELS, "the labels support no verdict")]
        {
            if comparison.notes.iter().any(|note| note.code == code) {
                return Ok(without_comparison(context, champion, false, reason));
            }
        }
        let Some(scores) = comparison.metrics.get(&self.metric) else {
            let reason = format!("{} is undefined for these models and rows", self.metric);
            return Ok(without_comparison(context, champion, false, &reason));
        };
        let is_loss = Metric::from_name(&self.metric).is_some_and(Metric::is_loss);
        let gain = if is_loss { -scores.difference } else { scores.difference };
        let is_significant =
            ComparisonVerdict::of(&self.metric, scores.interval, self.margin) == ComparisonVerdict::Better;
        let challenger_wins = if self.significant { is_significant } else { gain > self.margin };
        context.log(verdict(challenger_wins));
        let winner = if challenger_wins { challenger } else { champion };
        Ok(CompareOutputs {
            model: winner.reference(),
            challenger_wins,
            challenger_score: Some(scores.challenger),
            champion_score: Some(scores.champion),
            interval: scores.interval.map(Vec::from),
        })
    }
}

/// Returns `true` if `model` was trained on `dataset`, directly or through a feature set.
async fn is_trained_on(
    context: &StepContext,
    model: &ModelView,
    dataset: &DatasetView,
) -> Result<bool, StepError> {
    if model.dataset == dataset.id {
        return Ok(true);
    }
    let client = context.client();
    let trained_id = model.dataset.to_string();
    let Some(trained) = if_found(client.dataset(&trained_id).await)? else { return Ok(false) };
    if is_copy(client, &trained, dataset).await? {
        return Ok(true);
    }
    let version = FeatureSetVersion::find(trained.columns.iter().map(|column| column.name.as_str()));
    // A feature set keeps the number of rows.
    let Some(version) = version.filter(|_| trained.rows == dataset.rows) else { return Ok(false) };
    let reference = version.to_string();
    let stored = if_found(client.feature_set(&reference).await)?;
    if stored.is_none_or(|(stored, _)| stored.marker() != version.marker()) {
        return Ok(false);
    }
    let derived = apply_feature_set(context, &reference, &dataset.id.to_string()).await?;
    Ok(derived == trained_id || is_copy(client, &trained, &client.dataset(&derived).await?).await?)
}

/// Returns `true` if two datasets agree in their statistics and their first rows. Equal tables have different IDs if
/// their owners differ, or if one predates the isolation.
async fn is_copy(client: &Client, a: &DatasetView, b: &DatasetView) -> Result<bool, StepError> {
    const COMPARED_ROWS: u64 = 100;
    if (a.rows, a.bytes, &a.columns) != (b.rows, b.bytes, &b.columns) {
        return Ok(false);
    }
    let first = client.rows(&a.id.to_string(), 0, COMPARED_ROWS).await?;
    let second = client.rows(&b.id.to_string(), 0, COMPARED_ROWS).await?;
    Ok(first.rows == second.rows)
}

fn verdict(challenger_wins: bool) -> &'static str {
    if challenger_wins { "the challenger wins" } else { "the champion stays" }
}

/// Declares a winner, and warns that no scores support it.
fn without_comparison(
    context: &StepContext,
    winner: &ModelView,
    challenger_wins: bool,
    reason: &str,
) -> CompareOutputs {
    let message = format!("{} without a comparison, because {reason}", verdict(challenger_wins));
    context.add_notes(&[Note::warning("not-compared", message)]);
    CompareOutputs {
        model: winner.reference(),
        challenger_wins,
        challenger_score: None,
        champion_score: None,
        interval: None,
    }
}
