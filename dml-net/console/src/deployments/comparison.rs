//! The page that compares a canary or a shadow with the serving version. It scans the log, so it has no live updates.

use axum::extract::{Extension, Path, Query};
use dml_net_client::Client;
use dml_net_protocol::view::{ComparisonVerdict, VersionComparison, VersionComparisonQuery};
use maud::{Markup, html};

use super::history::interval;
use crate::{
    format,
    layout::{Layout, PageResult},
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
        @if comparison.metrics.is_empty() { p.muted { "Metrics need outcomes for these queries." } } @else { (metrics(&comparison)) }
        (crate::upload::notes("Notes", &comparison.notes))
    };
    Ok(layout.page(&format!("Versions of {name}"), main))
}

fn metrics(comparison: &VersionComparison) -> Markup {
    let headings =
        [comparison.champion.as_str(), comparison.challenger.as_str(), "Difference", "95% interval"];
    html! {
        div.wide { table.full {
            thead { tr { th { "Metric" } @for heading in headings { th.number { (heading) } } th { "Paired test" } } }
            tbody {
                @for (name, metric) in &comparison.metrics {
                    tr {
                        th scope="row" { (name) }
                        @for value in [metric.champion, metric.challenger, metric.difference] { td.number { (format::number(value)) } }
                        td.number { @if let Some(bounds) = metric.interval { (interval(bounds)) } }
                        td { (badge(metric.verdict)) }
                    }
                }
            }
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
