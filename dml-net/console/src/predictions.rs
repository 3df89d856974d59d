//! Batch prediction pages: the list, and the details with the results.

use std::time::Duration;

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::{RecordKind, training::State};
use dml_net_client::Client;
use dml_net_protocol::{
    routes::escape,
    view::{Collection, DatasetView, MaxFailed, PredictionRequest, PredictionView},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations,
    fields::parse_interval,
    format,
    layout::{self, Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    names,
    prediction_results::{self, InputColumns},
    tabs, tasks, verdict,
};

pub(super) async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let list =
        List::records(&client, &query, Collection::Predictions, row).await.map_err(layout.error_page())?;
    let hint = html! { a href="predict" { "Predict" } " a file or a dataset." };
    Ok(layout.page("Predictions", html! { h1 { "Predictions" } (list.render(hint)) }))
}

pub(super) fn row(prediction: &PredictionView) -> Row {
    let name = format::name(prediction.name.as_deref(), &prediction.id);
    let model = format::name(prediction.inputs.model_name.as_deref(), &prediction.model);
    let dataset = format::name(prediction.inputs.dataset_name.as_deref(), &prediction.dataset);
    Row::new(prediction.id.to_string(), name, format!("predictions/{}", prediction.id))
        .cell("Model", model, model_link(prediction))
        .cell("Dataset", &dataset, html! { a href={ "datasets/" (prediction.dataset) } { (dataset) } })
        .status(prediction.state, prediction.progress)
        .time("Created", prediction.created_ms)
        .id(&prediction.id)
}

fn model_link(prediction: &PredictionView) -> Markup {
    match (&prediction.inputs.model_name, prediction.inputs.model_id) {
        (Some(name), Some(id)) => html! { a href={ "models/" (id) } { (name) } },
        (Some(version), None) => names::model_link(version),
        (None, _) => format::id(&prediction.model),
    }
}

fn status(prediction: &PredictionView) -> Markup {
    html! { (format::state(prediction.state)) @if !prediction.state.is_final() { " " (format::progress(prediction.progress)) } }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PredictionForm {
    model: String,
    dataset: String,
    name: Option<String>,
    #[serde(default)]
    interval: String,
}

pub(super) async fn create(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(form): Form<PredictionForm>,
) -> PageResult {
    let mut request = PredictionRequest::new(form.model, form.dataset);
    request.name = form.name;
    request.interval =
        parse_interval(&form.interval).map_err(|problem| layout.error_page()(problem.into()))?;
    request.max_failed = Some(MaxFailed::ANY);
    let prediction = client.create_prediction(&request).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("predictions/{}", prediction.id)))
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    query: ListQuery,
) -> PageResult {
    let prediction = client.prediction(&id, 0).await.map_err(layout.error_page())?;
    let name = format::name(prediction.name.as_deref(), &prediction.id);
    let id = prediction.id.to_string();
    // The dataset may have been deleted since.
    let dataset = client.dataset(&prediction.dataset.to_string()).await.ok();
    let dataset_name = dataset.as_ref().map_or(&prediction.inputs.dataset_name, |dataset| &dataset.name);
    let dataset_name = format::name(dataset_name.as_deref(), &prediction.dataset);
    let inputs = dataset.as_ref().map(|dataset| InputColumns::new(dataset, &query));
    let results = match &prediction.error {
        Some(error) => html! { p.bad { (error) } },
        None => prediction_results::table(&client, &prediction, inputs.as_ref(), &query)
            .await
            .map_err(layout.error_page())?,
    };
    // The notes take a pass over the dataset, so live updates and further pages skip them.
    let notes = match prediction.state == State::Succeeded && query.get("page").is_none() {
        true => client.prediction_notes(&id).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let task = match query.get("task") {
        Some(task) => client.task(task, Duration::ZERO).await.ok(),
        None => None,
    };
    let is_live = !prediction.state.is_final();
    let summary = match prediction.state {
        State::Succeeded => {
            let total = client.prediction_rows(&id, 0, 0).await.map_err(layout.error_page())?.total;
            format!("The results for {} are ready.", format::counted(total, "row"))
        }
        State::Queued => "This prediction is waiting for a worker.".into(),
        State::Running => "The rows are being predicted.".into(),
        State::Failed => "This prediction failed.".into(),
        State::Cancelled => "This prediction was cancelled.".into(),
    };
    let results_tab = html! {
        h2 { "Results" }
        @if let Some(inputs) = &inputs { (inputs.form(&format!("predictions/{id}"))) }
        div #rows data-live[is_live] { (results) }
    };
    let details_tab = html! {
        div #diagnostics data-live[is_live] { (verdict::other_notes("Diagnostics", &notes)) }
        h2 { "Details" }
        p { "Created " (format::ago(prediction.created_ms)) ", ID " (format::id(&prediction.id))
            ", " a href={ "jobs/" (id) } { "timeline" } }
    };
    let main = html! {
        h1 { (name) }
        (annotations::panel(&client, Collection::Predictions, &id).await)
        div #live data-live[is_live] {
            p.muted { (status(&prediction)) " Model " (model_link(&prediction)) ", dataset "
                @if dataset.is_some() { a href={ "datasets/" (prediction.dataset) } { (dataset_name) } } @else { (dataset_name) " (unavailable)" } }
            (verdict::render(&summary))
            div.actions {
                // A download before the end would silently lack rows.
                @if prediction.state == State::Succeeded {
                    @if let Some(dataset) = &dataset { (explained_link(&id, &name, dataset)) }
                    @if let Some(model) = prediction.inputs.model_id.map(|id| id.to_string()).or(prediction.inputs.model_name.clone()).filter(|_| task.is_none()) {
                        a.button.secondary href={ "models/" (escape(&model)) "#deploy" } { "Deploy the model…" }
                    }
                }
                (layout::confirm_button(&format!("predictions/{id}/delete"), "Delete", "Delete this prediction and all its names from every node?"))
            }
            (verdict::warnings(&notes))
            @if prediction.state == State::Succeeded { (csv_downloads(&id, &name, inputs.as_ref().and_then(|inputs| inputs.key))) }
        }
        @if let Some(task) = &task { (tasks::companion(task)) }
        (tabs::render([("results", "Results", results_tab), ("details", "Details", details_tab)]))
    };
    Ok(layout.page(&name, main))
}

/// Renders the button for the user's rows with their predictions and reasons. Beyond Excel's limits, the file is CSV.
fn explained_link(id: &str, name: &str, dataset: &DatasetView) -> Markup {
    let path = format!("v1/predictions/{id}/explained");
    html! {
        @if format::fits_workbook(dataset) {
            a.button href={ (path) "?format=xlsx" } download={ (name) ".xlsx" } { "Download workbook" }
        } @else {
            a.button href={ (path) "?format=csv&escape=formulas" } download={ (name) ".csv" } { "Download CSV with your columns" }
        }
    }
}

/// Renders the links to the predictions alone, or with the column `key`.
fn csv_downloads(id: &str, name: &str, key: Option<&str>) -> Markup {
    let path = format!("v1/predictions/{id}/results");
    html! {
        details {
            summary { "Other downloads" }
            div.actions {
                @if let Some(key) = key {
                    a.button.secondary href={ (path) "?escape=formulas&keep=" (escape(key)) } download={ (name) ".csv" } { "Download CSV with " (key) }
                }
                (format::csv_links(&path, name))
            }
        }
    }
}

pub(super) async fn delete(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Prediction, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "predictions"))
}
