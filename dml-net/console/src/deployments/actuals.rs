//! The quality of a deployed forecaster on actual values.

use dml_compute::model::actuals::{BIAS, NAIVE_MASE};
use dml_core::Metric;
use dml_net_client::Client;
use dml_net_protocol::view::{DeploymentView, VersionQuality};
use maud::{Markup, html};

use crate::{format, names::model_link};

const MASE: &str = Metric::Mase.name();

/// Returns `true` if the serving version is known to be a forecaster.
pub(super) async fn serves_forecaster(client: &Client, deployment: &DeploymentView) -> bool {
    let Some((name, number)) = deployment.serving.as_deref().and_then(|serving| serving.rsplit_once('@'))
    else {
        return false;
    };
    client
        .model_version(name, number)
        .await
        .is_ok_and(|version| version.lineage.model_kind().capabilities().forecasts)
}

/// States the quality of the latest version that has actual values. A new version has none for a whole period.
pub(super) fn headline(versions: &[&VersionQuality]) -> Option<Markup> {
    let version = versions.iter().rfind(|version| version.outcomes > 0)?;
    Some(html! {
        p {
            "On " (format::counted(version.outcomes, "actual value")) ", " (version.model) " has "
            @if let Some(mase) = version.metrics.get(MASE) { "a MASE of " strong { (format::number(*mase)) } " and " }
            "a bias of " strong { (format::number(version.metrics.get(BIAS).copied().unwrap_or_default())) } "."
        }
    })
}

/// Renders one row for each version, newest first.
pub(super) fn table(versions: &[&VersionQuality]) -> Markup {
    let cell = |value: Option<&f64>| html! { td.number { @if let Some(value) = value { (format::number(*value)) } } };
    html! {
        div.wide { table.full #actuals {
            thead { tr {
                th { "Version" } th { "Scored" }
                @for heading in ["Values", "MASE", "In backtest", "Seasonal naive", "Bias", "MAE"] { th.number { (heading) } }
            } }
            tbody {
                @for version in versions.iter().rev() {
                    tr {
                        th scope="row" { (model_link(&version.model)) }
                        td { (version.scored_times()) }
                        td.number { (format::count(version.outcomes)) }
                        (cell(version.metrics.get(MASE)))
                        (cell(version.expected.get(MASE)))
                        @for name in [NAIVE_MASE, BIAS, Metric::Mae.name()] { (cell(version.metrics.get(name))) }
                    }
                }
            }
        } }
        p.muted { "MASE is the error relative to each series' usual change from season to season. The bias is the mean of the \
            forecast minus the actual value." }
    }
}
