//! Batch prediction pages: the list, and the details with a preview of the results.

use axum::{
    Form,
    body::Body,
    extract::{Path, State as Extract},
};
use dml_core::{RecordKind, training::State};
use http_body_util::BodyExt;
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult, redirect},
    upload,
};
use crate::{
    client::{Client, ClientError},
    protocol::view::{NewPrediction, Paging, PredictionView},
};

/// Number of rows in the preview.
const PREVIEW_ROWS: usize = 20;
/// Maximum number of result bytes read for the preview.
const PREVIEW_BYTES: usize = 64 << 10;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(paging): LenientQuery<Paging>,
) -> PageResult {
    let page = client.predictions(&paging).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Predictions" }
        (layout::search_form("predictions", &paging))
        div #live data-live {
            @if page.items.is_empty() {
                p.muted { (layout::empty_list("predictions", &paging)) " Open a " a href="models" { "model" } " to run a batch prediction." }
            } @else { (table(&page.items)) }
        }
        (layout::next_page_link("predictions", paging, page.next_cursor))
    };
    Ok(layout.page("Predictions", main))
}

fn table(predictions: &[PredictionView]) -> Markup {
    html! {
        table {
            thead { tr { th { "Name" } th { "Dataset" } th { "Model" } th { "Status" } th { "Created" } } }
            tbody {
                @for prediction in predictions {
                    tr {
                        td { a href={ "predictions/" (prediction.id) } { (format::name(prediction.name.as_deref(), &prediction.id)) } }
                        td { a href={ "datasets/" (prediction.dataset) } { (prediction.dataset.short()) } }
                        td { (format::id(&prediction.model)) }
                        td { (format::state(prediction.state)) @if !prediction.state.is_final() { " " (format::progress(prediction.progress)) } }
                        td { (format::ago(prediction.created_ms)) }
                    }
                }
            }
        }
    }
}

pub(super) async fn create(
    Extract(client): Extract<Client>,
    layout: Layout,
    Form(request): Form<NewPrediction>,
) -> PageResult {
    let prediction = client.predict(&request).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("predictions/{}", prediction.id)))
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let prediction = client.prediction(&id, 0).await.map_err(layout.error_page())?;
    let finished = prediction.state.is_final();
    let rows = match prediction.state {
        State::Failed => Vec::new(),
        State::Queued | State::Running | State::Succeeded | State::Cancelled => {
            first_rows(&client, &prediction).await.map_err(layout.error_page())?
        }
    };
    let name = format::name(prediction.name.as_deref(), &prediction.id);
    let id = prediction.id.to_string();
    let results = format!("v1/predictions/{id}/results");
    // The dataset may have been deleted since. The notes take a pass over it, so skip them on live updates.
    let dataset = client.dataset(&prediction.dataset.to_string()).await.ok();
    let notes = match prediction.state == State::Succeeded {
        true => client.prediction_notes(&id).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let main = html! {
        h1 { (name) }
        div #live data-live[!finished] {
            p { (format::state(prediction.state)) " " @if !finished { (format::progress(prediction.progress)) " " }
                "Dataset " a href={ "datasets/" (prediction.dataset) } { (prediction.dataset.short()) }
                ", model digest " (format::id(&prediction.model)) ", created " (format::ago(prediction.created_ms)) }
            @if let Some(error) = &prediction.error { p.bad { (error) } }
            (upload::notes("Categories", &notes))
            @if !rows.is_empty() {
                h2 { "Preview" }
                pre { (rows.join("\n")) }
            }
        }
        div.actions {
            (format::csv_links(&results, &name))
            (layout::confirm_button(&format!("predictions/{id}/delete"), "Delete", "Delete this prediction and all its names from every node?"))
        }
        @if let Some(dataset) = dataset {
            form.inline method="get" action=(results) {
                input type="hidden" name="escape" value="formulas";
                label { "Copy an input column, such as an ID " select name="keep" {
                    @for column in &dataset.columns { option value=(column.name) { (column.name) } }
                } }
                button.secondary { "Download CSV with it" }
            }
        }
    };
    Ok(layout.page(&name, main))
}

/// Returns the CSV header and the first rows predicted so far.
async fn first_rows(client: &Client, prediction: &PredictionView) -> Result<Vec<String>, ClientError> {
    Ok(first_lines(client.results(&prediction.id.to_string(), "text/csv").await?).await)
}

/// Returns the header and the first rows of a table in a text format.
pub(super) async fn first_lines(mut results: Body) -> Vec<String> {
    let mut text = Vec::new();
    while text.len() < PREVIEW_BYTES
        && let Some(Ok(frame)) = results.frame().await
    {
        if let Ok(data) = frame.into_data() {
            text.extend_from_slice(&data);
        }
    }
    text.truncate(PREVIEW_BYTES);
    let text = String::from_utf8_lossy(&text);
    text.lines().take(PREVIEW_ROWS + 1).map(Into::into).collect()
}

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Prediction, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "predictions"))
}
