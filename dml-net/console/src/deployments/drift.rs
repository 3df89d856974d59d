//! A deployment's drift: its history, and each column's distribution in the training data and in recent queries.

use std::collections::BTreeMap;

use axum::{
    extract::{Extension, Path},
    http::HeaderMap,
};
use dml_net_client::Client;
use dml_net_protocol::{
    format::utc_time,
    view::{ColumnDrift, DriftPoint, DriftView},
};
use maud::{Markup, html};

use super::{
    history::{Point, Series, chart},
    is_live_update,
};
use crate::{
    format,
    layout::{Layout, PageResult},
    names::{deployment_path, model_link},
};

/// The number of features that are shown on a deployment's page, and on the page for its drift.
const PREVIEW_FEATURES: usize = 2;
const MAX_FEATURES: usize = 200;

const HISTORY_DAYS: u32 = 30;
const MAX_ALARMS: usize = 24;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> PageResult {
    let versions = client.drift(&name).await.map_err(layout.error_page())?;
    let past = if is_live_update(&headers) {
        html! {}
    } else {
        history(&client, &name, HISTORY_DAYS).await
    };
    let main = html! {
        h1 { "Drift of " a href=(deployment_path(&name)) { (name) } }
        p.muted { "The population stability index (PSI) compares recent queries with the training data. By convention, drift is \
            moderate from 0.1 and significant from 0.25. Drift that chance explains counts as low." }
        (past)
        div #live data-live { (sections(&versions, MAX_FEATURES)) }
    };
    Ok(layout.page(&format!("Drift of {name}"), main))
}

/// Renders the stored hourly drift of the last `days`, and the latest alarms.
pub(super) async fn history(client: &Client, name: &str, days: u32) -> Markup {
    let points = match client.drift_history(name, days).await {
        Ok(points) if points.is_empty() => return html! {},
        Ok(points) => points,
        Err(error) => return html! { p.bad { (error) } },
    };
    let alarms: Vec<&DriftPoint> = points.iter().rev().filter(|point| point.alarm).take(MAX_ALARMS).collect();
    let drifted = series(&points, |point| point.drifted.len() as f64);
    let predictions = series(&points, |point| point.prediction_psi);
    html! {
        div.panels {
            (chart(&format!("Columns with significant drift, last {days} days"), &drifted))
            (chart(&format!("PSI of the predictions, last {days} days"), &predictions))
        }
        @if !alarms.is_empty() {
            details {
                summary { "Latest alarms" }
                div.wide { table.full {
                    thead { tr { th { "From" } th { "Version" } th.number { "Queries" } th { "Columns" } } }
                    tbody { @for point in &alarms { tr {
                        th scope="row" { (utc_time(point.since_ms)) }
                        td { (model_link(&point.model)) }
                        td.number { (format::count(point.queries)) }
                        td { (point.drifted.join(", ")) }
                    } } }
                } }
            }
        }
    }
}

fn series(points: &[DriftPoint], value: fn(&DriftPoint) -> f64) -> Vec<Series> {
    let mut versions: BTreeMap<&str, Vec<Point>> = BTreeMap::new();
    for point in points {
        versions.entry(&point.model).or_default().push(Point {
            position: point.since_ms as i64,
            value: value(point),
            interval: None,
        });
    }
    versions
        .into_iter()
        .map(|(model, points)| Series { name: model.into(), points, reference: None })
        .collect()
}

/// Renders the drift of the predictions and of the highest-ranked features, with a link to the others.
pub(super) fn preview(name: &str, versions: &[DriftView]) -> Markup {
    html! {
        (sections(versions, PREVIEW_FEATURES))
        @if !versions.is_empty() {
            p { a.button.secondary href={ (deployment_path(name)) "/drift" } { "Drift of all features" } }
        }
    }
}

fn sections(versions: &[DriftView], max_features: usize) -> Markup {
    html! {
        @if versions.is_empty() { p.muted { "Drift is measured once a version is serving." } }
        @for version in versions {
            @if let Some(note) = &version.note { p { (model_link(&version.model)) ": " span.muted { (note) } } } @else {
                p { (model_link(&version.model)) ": a sample of " (format::counted(version.queries, "recent query"))
                    @if let Some(time) = version.until_ms { ", the last one " (format::ago(time)) } "."
                    @if version.features.len() > max_features {
                        " These are the first " (max_features) " of " (version.features.len()) " features, by level of drift and then by importance."
                    }
                }
                @if version.provisional {
                    p { (format::badge("provisional drift", "busy"))
                        " The queries have changed, but may be part of a sorted table. An alarm follows if the change lasts." }
                }
                div.panels.small {
                    @for column in version.prediction.iter().chain(version.features.iter().take(max_features)) { (panel(column)) }
                    @for column in version.probabilities.iter().take(max_features) { (panel(column)) }
                }
            }
        }
    }
}

fn panel(column: &ColumnDrift) -> Markup {
    let level = column.level();
    let class = match level {
        "low" => "good",
        "moderate" => "busy",
        _ => "bad",
    };
    let largest =
        column.bins.iter().map(|bin| bin.training.max(bin.recent)).fold(f64::MIN_POSITIVE, f64::max);
    let width = |share: f64| format!("{:.1}%", 100.0 * share / largest);
    html! {
        section.panel {
            p.heading { strong { (column.name) } " " (format::badge(&format!("{level}, PSI {:.2}", column.psi), class)) }
            p.muted {
                @if let Some(share) = column.importance { "Importance " (format::percent(share)) ". " }
                @if let Some(note) = &column.note { "No alarm: " (note) } @else { (format!("Chance explains up to {:.2}.", column.noise)) }
            }
            table.bins {
                thead { tr {
                    th colspan="2" { span.hidden { "Values" } }
                    th.number { span.swatch.training {} "Training" }
                    th.number { span.swatch.series-0 {} "Recent" }
                } }
                tbody {
                    @for bin in &column.bins {
                        tr {
                            th scope="row" { (bin.label) }
                            td { svg width="100%" height="13" aria-hidden="true" {
                                rect.training width=(width(bin.training)) height="6" {}
                                rect.series-0 y="7" width=(width(bin.recent)) height="6" {}
                            } }
                            td.number { (format::percent(bin.training)) }
                            td.number { (format::percent(bin.recent)) }
                        }
                    }
                }
            }
        }
    }
}
