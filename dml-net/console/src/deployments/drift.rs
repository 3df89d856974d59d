//! A deployment's drift: for each feature, its distribution in the training data and in recent queries.

use axum::extract::{Extension, Path};
use dml_net_client::Client;
use dml_net_protocol::{
    format::drift_level,
    view::{ColumnDrift, DriftView},
};
use maud::{Markup, html};

use crate::{
    format,
    layout::{Layout, PageResult},
    names::{deployment_path, model_link},
};

/// The number of features that are shown on a deployment's page, and on the page for its drift.
const PREVIEW_FEATURES: usize = 2;
const MAX_FEATURES: usize = 200;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
) -> PageResult {
    let versions = client.drift(&name).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Drift of " a href=(deployment_path(&name)) { (name) } }
        p.muted { "The population stability index (PSI) compares recent queries with the training data. By convention, drift is \
            moderate from 0.1 and significant from 0.25." }
        div #live data-live { (sections(&versions, MAX_FEATURES)) }
    };
    Ok(layout.page(&format!("Drift of {name}"), main))
}

/// Renders the drift of the predictions and of the features that have drifted most, with a link to the others.
pub(super) fn preview(name: &str, versions: &[DriftView]) -> Markup {
    html! {
        (sections(versions, PREVIEW_FEATURES))
        @if versions.iter().any(|version| version.features.len() > PREVIEW_FEATURES) {
            p { a.button.secondary href={ (deployment_path(name)) "/drift" } { "Drift of all features" } }
        }
    }
}

fn sections(versions: &[DriftView], max_features: usize) -> Markup {
    html! {
        @if versions.is_empty() { p.muted { "Drift is measured once a version is serving." } }
        @for version in versions {
            @if let Some(note) = &version.note { p { (model_link(&version.model)) ": " span.muted { (note) } } } @else {
                p { (model_link(&version.model)) ": a sample of " (format::counted(version.queries, "recent query")) "."
                    @if version.features.len() > max_features {
                        " These are the " (max_features) " of " (version.features.len()) " features that have drifted most."
                    }
                }
                div.panels.small {
                    @for column in version.prediction.iter().chain(version.features.iter().take(max_features)) { (panel(column)) }
                }
            }
        }
    }
}

fn panel(column: &ColumnDrift) -> Markup {
    let level = drift_level(column.psi);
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
