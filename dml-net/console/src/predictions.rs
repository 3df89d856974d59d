//! Batch prediction pages: the list, and the details with the results.

use std::sync::mpsc;

use axum::{
    Form,
    extract::{Extension, Path, Request},
    http::header,
};
use dml_core::{ErrorCode, IntervalCoverage, RecordKind, training::State};
use dml_net_client::Client;
use dml_net_protocol::{
    literal,
    problem::Problem,
    routes::escape,
    view::{Collection, MaxFailed, PredictionDetails, PredictionRequest, UploadOptions},
};
use futures_util::TryStreamExt;
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations, format,
    layout::{self, Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    names,
    prediction_results::{self, InputColumns},
    tabs, verdict,
};

/// Number of leading bytes of a form in which the name of its file is sought.
const FORM_HEAD_BYTES: usize = 4096;

/// Maximum number of characters that a file and a target each contribute to a name, which is limited to 200 bytes.
const NAME_PART_CHARS: usize = 24;

pub(super) async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let list =
        List::records(&client, &query, Collection::Predictions, row).await.map_err(layout.error_page())?;
    let hint = html! { "Open a " a href="models" { "model" } " to run a batch prediction." };
    Ok(layout.page("Predictions", html! { h1 { "Predictions" } (list.render(hint)) }))
}

fn row(prediction: &PredictionDetails) -> Row {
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

fn model_link(prediction: &PredictionDetails) -> Markup {
    match (&prediction.inputs.model_name, prediction.inputs.model_id) {
        (Some(name), Some(id)) => html! { a href={ "models/" (id) } { (name) } },
        (Some(version), None) => names::model_link(version),
        (None, _) => format::id(&prediction.model),
    }
}

fn status(prediction: &PredictionDetails) -> Markup {
    html! { (format::state(prediction.state)) @if !prediction.state.is_final() { " " (format::progress(prediction.progress)) } }
}

/// Renders the field for the coverage of prediction intervals.
pub(super) fn interval_field() -> Markup {
    html! {
        label { "Prediction interval " input type="number" name="interval" min="0.01" max="0.999" step="any" placeholder="0.9"; }
    }
}

/// Parses the value of [`interval_field`].
pub(super) fn parse_interval(text: &str) -> Result<Option<IntervalCoverage>, Problem> {
    let coverage = (!text.is_empty()).then(|| text.parse::<IntervalCoverage>()).transpose();
    coverage.map_err(|why| Problem::of(ErrorCode::BadQuery, format!("the interval is invalid: {why}")))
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
    start(&client, &layout, request).await
}

/// Predicts the file in a form, which the API reads by the model's signature.
pub(super) async fn create_from_file(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(model): Path<String>,
    request: Request,
) -> PageResult {
    let (head, form) = request.into_parts();
    let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let options = literal!(UploadOptions {
        model: Some(model.clone()),
        max_failed: Some(MaxFailed::ANY),
        ..UploadOptions::default()
    });
    // The form is streamed to the API, so its start is copied on the way.
    let (copy, form_head) = mpsc::channel();
    let mut wanted = FORM_HEAD_BYTES;
    let chunks = form.into_data_stream().map_err(std::io::Error::other).inspect_ok(move |chunk| {
        let start = &chunk[..chunk.len().min(wanted)];
        wanted -= start.len();
        if !start.is_empty() {
            copy.send(start.to_vec()).ok();
        }
    });
    let uploaded =
        client.create_dataset(&options, content_type.unwrap_or("application/octet-stream"), chunks).await;
    let dataset = uploaded.map_err(layout.error_page())?;
    let form_head = Vec::from_iter(form_head.try_iter().flatten());
    let details = client.get_model(&model).await.ok();
    let mut request = PredictionRequest::new(model, dataset.id.to_string());
    // The dataset has no name, because it must not replace a table that is named after the same file.
    request.name = details.and_then(|details| name_after_file(&form_head, &details.target));
    start(&client, &layout, request).await
}

/// Returns `FILE-TARGET` for the file in a multipart form (RFC 7578, section 4.2).
fn name_after_file(form_head: &[u8], target: &str) -> Option<String> {
    let form_head = String::from_utf8_lossy(form_head);
    let (_, rest) = form_head.split_once("filename=\"")?;
    let (path, _) = rest.split_once('"')?;
    let file = path.rsplit(['/', '\\']).next()?;
    let sanitize = |text: &str| {
        let allowed = text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c));
        String::from_iter(allowed.take(NAME_PART_CHARS))
    };
    let stem = sanitize(file.split('.').next()?);
    (!stem.is_empty()).then(|| format!("{stem}-{}", sanitize(target)))
}

async fn start(client: &Client, layout: &Layout, mut request: PredictionRequest) -> PageResult {
    request.max_failed = Some(MaxFailed::ANY);
    let prediction = client.create_prediction(&request).await.map_err(layout.error_page())?;
    Ok(redirect(layout, &format!("predictions/{}", prediction.id)))
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    query: ListQuery,
) -> PageResult {
    let prediction = client.get_prediction(&id).await.map_err(layout.error_page())?;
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
    let download = format!("v1/predictions/{id}/results");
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
                    @if let Some(key) = inputs.as_ref().and_then(|inputs| inputs.key) {
                        a.button href={ (download) "?escape=formulas&keep=" (escape(key)) } download={ (name) ".csv" } { "Download CSV with " (key) }
                    }
                    (format::csv_links(&download, &name))
                    @if let Some(model) = prediction.inputs.model_id.map(|id| id.to_string()).or(prediction.inputs.model_name.clone()) {
                        a.button.secondary href={ "models/" (escape(&model)) "#deploy" } { "Deploy the model…" }
                    }
                }
                (layout::confirm_button(&format!("predictions/{id}/delete"), "Delete", "Delete this prediction and all its names from every node?"))
            }
            (verdict::warnings(&notes))
        }
        (tabs::render([("results", "Results", results_tab), ("details", "Details", details_tab)]))
    };
    Ok(layout.page(&name, main))
}

pub(super) async fn delete(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Prediction, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "predictions"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prediction_is_named_after_its_file() {
        let name =
            |file: &str| name_after_file(format!("name=\"file\"; filename=\"{file}\"\r\n").as_bytes(), "y?");
        assert_eq!(name("C:\\in\\new <1>.csv.gz").as_deref(), Some("new1-y"));
        assert_eq!([name(""), name(".csv")], [None, None]);
        assert!(name(&"𠀀".repeat(99)).is_some_and(|name| name.len() <= 100));
    }
}
