//! The page that scores a model and a challenger on the same rows.

use std::collections::BTreeMap;

use axum::{
    extract::{Extension, Path},
    http::StatusCode,
    response::IntoResponse,
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    routes::escape,
    view::{ComparisonRequest, ComparisonVerdict, MetricComparison},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format::{self, number},
    layout::{self, Layout, PageResult},
    upload,
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PageQuery {
    challenger: String,
    dataset: String,
    target: String,
    by: String,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
) -> PageResult {
    let model = client.model(&id).await.map_err(layout.error_page())?;
    let mut status = StatusCode::OK;
    let mut result = html! {};
    if !query.challenger.is_empty() && !query.dataset.is_empty() {
        let mut request = ComparisonRequest::new(&query.challenger, &query.dataset);
        request.target = Some(query.target.clone()).filter(|name| !name.is_empty());
        request.by = Some(query.by.clone()).filter(|name| !name.is_empty());
        result = match client.compare_models(&id, &request).await {
            Ok(comparison) => html! {
                p { (comparison.summary()) }
                (upload::notes("Diagnostics", &comparison.notes))
                (metrics_table(&comparison.champion, &comparison.challenger, &comparison.metrics))
                @for (name, breakdown) in [&comparison.champion, &comparison.challenger].into_iter().zip(comparison.segments.iter().flatten()) {
                    h2 { (name) " by " (breakdown.column) }
                    (crate::segments::table(breakdown))
                }
            },
            Err(ClientError::Problem(problem)) => {
                status = StatusCode::from_u16(problem.status).unwrap_or_default();
                layout::alert(&problem)
            }
            Err(error) => return Err(layout.error_page()(error)),
        };
    }
    let path = format!("models/{}", escape(&id));
    let main = html! {
        h1 { "Test a challenger" }
        p { "Scores " a href=(path) { (model.name) } " and another model on rows that neither was trained on." }
        form action={ (path) "/compare" } {
            div.fields {
                label { "Challenger" input type="text" name="challenger" value=(query.challenger) placeholder="A training or NAME@VERSION" required; }
                label { "Dataset" input type="text" name="dataset" value=(query.dataset) required; }
                label { "Target" input type="text" name="target" value=(query.target) placeholder=(model.target); }
                label { "Scores by" input type="text" name="by" value=(query.by) placeholder="A column"; }
            }
            button { "Compare" }
        }
        (result)
    };
    Ok((status, layout.page("Test a challenger", main)).into_response())
}

/// Renders a paired test of each metric.
pub(super) fn metrics_table(
    champion: &str,
    challenger: &str,
    metrics: &BTreeMap<String, MetricComparison>,
) -> Markup {
    html! {
        div.wide tabindex="0" { table {
            thead { tr {
                th scope="col" { "Metric" }
                @for heading in [champion, challenger, "Difference", "95% interval"] { th.number scope="col" { (heading) } }
                th scope="col" { "The challenger is" }
            } }
            tbody { @for (name, metric) in metrics { tr {
                th scope="row" { (name) }
                @for value in [metric.champion, metric.challenger, metric.difference] { td.number { (number(value)) } }
                td.number { @if let Some([low, high]) = metric.interval { (number(low)) " to " (number(high)) } }
                td { (badge(metric.verdict)) }
            } } }
        } }
    }
}

fn badge(verdict: ComparisonVerdict) -> Markup {
    let class = match verdict {
        ComparisonVerdict::Better => "good",
        ComparisonVerdict::Worse => "bad",
        ComparisonVerdict::Undecided | _ => "idle",
    };
    format::badge(verdict.name(), class)
}
