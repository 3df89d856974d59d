//! The page that compares a canary or a shadow with the serving version. It scans the log, so it has no live updates.

use axum::extract::{Extension, Path, Query};
use dml_net_client::Client;
use dml_net_protocol::view::VersionComparisonQuery;
use maud::html;

use crate::{
    format,
    layout::{Layout, PageResult},
    model_comparison::metrics_table,
    names::{deployment_path, model_link},
};

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Query(mut query): Query<VersionComparisonQuery>,
) -> PageResult {
    query.since = query.since.filter(|since| !since.is_empty());
    let comparison = client.compare_versions(&name, &query).await.map_err(layout.error_page())?;
    let path = deployment_path(&name);
    let main = html! {
        h1 { "Versions of " a href=(path) { (name) } }
        p { (model_link(&comparison.challenger)) " against " (model_link(&comparison.champion)) ", on the logged queries that both have predicted." }
        form.inline action={ (path) "/comparison" } {
            input type="hidden" name="challenger" value=(comparison.challenger);
            input type="hidden" name="champion" value=(comparison.champion);
            label { "Since " input type="text" name="since" value=[query.since.as_deref()] placeholder="7d, or a date"; }
            button { "Compare" }
        }
        ul.summary {
            li { strong { (format::count(comparison.pairs)) } " compared" }
            li { strong { (format::count(comparison.outcomes)) } " with an outcome" }
            li { strong { (format::count(comparison.failures)) } " failed" }
            @if let Some(share) = comparison.disagreement { li { strong { (format::number(100.0 * share)) "%" } " disagreement" } }
            @if let Some(mean) = comparison.mean_absolute_difference { li { strong { (format::number(mean)) } " mean absolute difference" } }
        }
        @if comparison.metrics.is_empty() { p.muted { "Metrics need outcomes for these queries." } } @else { (metrics_table(&comparison.champion, &comparison.challenger, &comparison.metrics)) }
        (crate::upload::notes("Notes", &comparison.notes))
    };
    Ok(layout.page(&format!("Versions of {name}"), main))
}
