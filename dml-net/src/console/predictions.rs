//! Predictions of whole tables: the list, and one with its first rows.

use axum::{
    Form,
    extract::{Path, State as Extract},
};
use dml_core::{Kind, training::State};
use http_body_util::BodyExt;
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult, redirect},
};
use crate::{
    client::{Client, ClientError},
    protocol::view::{NewPrediction, Paging, PredictionView},
};

/// How many of the predicted rows are shown.
const SHOWN: usize = 20;
/// How much of the results is read for that, in bytes.
const LOOKED_AT: usize = 64 << 10;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    frame: Layout,
    LenientQuery(asked): LenientQuery<Paging>,
) -> PageResult {
    let page = client.predictions(&asked).await.map_err(frame.error_page())?;
    let main = html! {
        h1 { "Predictions" }
        (layout::search_form("predictions", &asked))
        div #live data-live {
            @if page.items.is_empty() {
                p.quiet { (layout::empty_list(&asked)) " Choose a " a href="models" { "model" } " and the dataset to predict." }
            } @else { (table(&page.items)) }
        }
        (layout::next_page_link("predictions", asked, page.next_cursor))
    };
    Ok(frame.page("Predictions", main))
}

fn table(predictions: &[PredictionView]) -> Markup {
    html! {
        table {
            thead { tr { th { "name" } th { "dataset" } th { "model" } th { "state" } th { "begun" } } }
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
    frame: Layout,
    Form(new): Form<NewPrediction>,
) -> PageResult {
    let prediction = client.predict(&new).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, &format!("predictions/{}", prediction.id)))
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let prediction = client.prediction(&id, 0).await.map_err(frame.error_page())?;
    let over = prediction.state.is_final();
    let rows = match prediction.state {
        State::Failed => Vec::new(),
        State::Queued | State::Running | State::Succeeded | State::Cancelled => {
            first_rows(&client, &prediction).await.map_err(frame.error_page())?
        }
    };
    let name = format::name(prediction.name.as_deref(), &prediction.id);
    let id = prediction.id.to_string();
    let main = html! {
        h1 { (name) }
        div #live data-live[!over] {
            p { (format::state(prediction.state)) " " @if !over { (format::progress(prediction.progress)) " " }
                "of the dataset " a href={ "datasets/" (prediction.dataset) } { (prediction.dataset.short()) }
                " by the model with digest " (format::id(&prediction.model)) ", begun " (format::ago(prediction.created_ms)) }
            @if let Some(error) = &prediction.error { p.bad { (error) } }
            @if !rows.is_empty() {
                h2 { "First rows" }
                pre { (rows.join("\n")) }
            }
        }
        div.actions {
            a.button.plain href={ "v1/predictions/" (id) "/results" } download={ (name) ".csv" } { "Download as CSV" }
            (layout::confirm_button(&format!("predictions/{id}/delete"), "Delete", "The predictions are deleted on all nodes, under all names."))
        }
    };
    Ok(frame.page(&name, main))
}

/// The first lines of what is predicted so far.
async fn first_rows(client: &Client, prediction: &PredictionView) -> Result<Vec<String>, ClientError> {
    let mut results = client.results(&prediction.id.to_string(), "text/csv").await?;
    let mut text = Vec::new();
    while text.len() < LOOKED_AT
        && let Some(Ok(frame)) = results.frame().await
    {
        if let Ok(data) = frame.into_data() {
            text.extend_from_slice(&data);
        }
    }
    text.truncate(LOOKED_AT);
    let text = String::from_utf8_lossy(&text);
    Ok(text.lines().take(SHOWN + 1).map(Into::into).collect())
}

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(Kind::Prediction, &id).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, "predictions"))
}
