//! The page *Predict*: one form for models and deployments, and the latest results.

mod form;
mod submission;

use axum::{
    Router,
    extract::{DefaultBodyLimit, Extension},
};
use dml_core::training::State;
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::{get, post},
    literal,
    view::{Collection, DeploymentView, NameQuery, Paging, PredictionView, TaskQuery, TrainingView},
};
use maud::html;

use self::form::{Choice, form_among};
pub(super) use self::form::{Predictor, form_for};
use crate::{
    fields::model_suggestions,
    format,
    layout::{Layout, PageResult},
    list::List,
    predictions, tasks,
};

/// Maximum number of deployments, of trainings and of datasets to choose from.
const MAX_CHOICES: usize = 100;

/// Number of predictions, and of tasks, below the form.
const RECENT_ITEMS: usize = 5;

pub(super) fn router() -> Router {
    Router::new()
        .route("/predict", get(page).merge(post(submission::submit)))
        .route("/models/{id}/inputs", post(submission::submit_for_model))
        .layer(DefaultBodyLimit::disable())
}

async fn page(Extension(client): Extension<Client>, layout: Layout) -> PageResult {
    let newest = Paging::newest(MAX_CHOICES);
    let names = NameQuery { stale: true, limit: Some(MAX_CHOICES), ..NameQuery::default() };
    let limit = RECENT_ITEMS.to_string();
    let recent = [("limit", limit.as_str())];
    let recent_tasks = literal!(TaskQuery { limit: Some(RECENT_ITEMS), ..TaskQuery::default() });
    let (trainings, datasets, predictions, deployments, registered, tasks) = tokio::join!(
        client.trainings(&newest),
        client.datasets(&newest),
        client.annotated_page::<PredictionView>(Collection::Predictions, &recent),
        client.deployments(&names),
        model_suggestions(&client),
        client.tasks(&recent_tasks),
    );
    let trainings = trainings.map_err(layout.error_page())?.items;
    let datasets = datasets.map_err(layout.error_page())?.items;
    let predictions = predictions.map_err(layout.error_page())?.items;
    // Models predict without the ledger.
    let deployments = deployments.map(|page| page.items).unwrap_or_default();
    let tasks = tasks.map(|page| page.items).unwrap_or_default();
    let version_choice = |name: String| Choice { label: name.clone(), predictor: Predictor::Model(name) };
    let groups = [
        ("Deployments", Vec::from_iter(deployments.iter().filter_map(deployment_choice))),
        ("Trained models", Vec::from_iter(trainings.iter().filter_map(training_choice))),
        ("Registered models", Vec::from_iter(registered.into_iter().map(version_choice))),
    ];
    let main = html! {
        h1 { "Predict" }
        @if groups.iter().all(|(_, choices)| choices.is_empty()) {
            p.empty { "No models yet. Open a " a href="datasets" { "dataset" } " and select a target column to train one." }
        } @else {
            (form_among(&groups, &datasets))
        }
        @if !predictions.is_empty() {
            div.page-head { h2 { "Recent predictions" } a href="predictions" { "All predictions" } }
            (List::preview(predictions.iter().map(|prediction| predictions::row(prediction)).collect()))
        }
        @if !tasks.is_empty() {
            div.page-head { h2 { "Recent tasks of deployments" } a href="tasks" { "All tasks" } }
            (List::preview(tasks.iter().map(tasks::row).collect()))
        }
    };
    Ok(layout.page("Predict", main))
}

fn deployment_choice(deployment: &DeploymentView) -> Option<Choice> {
    let label = format!("{} (serves {})", deployment.name, deployment.serving.as_ref()?);
    Some(Choice { predictor: Predictor::Deployment(deployment.name.clone()), label })
}

fn training_choice(training: &TrainingView) -> Option<Choice> {
    // The best model of a fault-tolerant ensemble is only one of its members.
    let is_delivered = training.state == State::Succeeded && training.ensemble.is_none();
    let can_predict = training.model_kind().capabilities().stored_predictions.is_ok();
    let best = training.best.filter(|_| is_delivered && can_predict)?;
    let name = format::name(training.name.as_deref(), &training.id);
    let features = format::counted(training.features.len() as u64, "feature");
    let label =
        format!("{name} ({features}, {}, ID {})", format::ago(training.created_ms), training.id.short());
    Some(Choice { predictor: Predictor::Model(best.to_string()), label })
}
