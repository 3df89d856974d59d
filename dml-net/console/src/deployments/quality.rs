//! A deployment's prediction log, and each version's metrics on its outcomes beside those of its training.

use std::{cmp::Reverse, collections::BTreeSet};

use dml_core::Metric;
use dml_net_client::Client;
use dml_net_protocol::{
    format::utc_time,
    literal,
    routes::escape,
    view::{DeploymentView, LogSettingsView, QualityQuery, QualityView, VersionQuality},
};
use maud::{Markup, html};

use super::{
    actuals,
    charts::{COLORS, swatch},
    history::{self, Point, Series},
};
use crate::{
    format,
    names::{deployment_path, model_link},
};

/// The metric that is shown by default, for regression and for classification.
const MAIN_METRICS: [Metric; 2] = [Metric::Rmse, Metric::Accuracy];

/// Below this number of outcomes, no decay is detected.
const FEW_OUTCOMES: u64 = 100;

/// Renders the quality of a deployment in one sentence, and in full. A large log is not read: its stored report is shown.
pub(super) async fn section(
    client: &Client,
    deployment: &DeploymentView,
    forecasts: bool,
    metric: Option<&str>,
) -> (Markup, Markup) {
    if deployment.log.is_none() && !forecasts {
        return (
            html! { p { "Its quality on real outcomes is unknown, because the prediction log is off." } },
            html! { p.muted { "To measure metrics on real outcomes, turn on the prediction log." } },
        );
    }
    let query = literal!(QualityQuery { stale: true, ..QualityQuery::default() });
    let mut quality = client.deployment_quality(&deployment.name, &query).await;
    let is_scored = |version: &mut VersionQuality| version.steps.is_some();
    let scored =
        Vec::from_iter(quality.iter_mut().flat_map(|quality| quality.versions.extract_if(.., is_scored)));
    let scored = Vec::from_iter(&scored);
    let details = html! {
        @if !scored.is_empty() { (actuals::table(&scored)) }
        @if let Some(settings) = &deployment.log { (log(&deployment.name, settings)) }
        @match &quality {
            Ok(quality) => { @if scored.is_empty() || !quality.versions.is_empty() { (report(deployment, quality, metric)) } }
            Err(error) => p.bad { (error) },
        }
    };
    let logged = || quality.map(|quality| headline(deployment, &quality)).unwrap_or_default();
    (actuals::headline(&scored).unwrap_or_else(logged), details)
}

/// States the serving version's main metric. The sentence names the version, because a rollout does not update it.
fn headline(deployment: &DeploymentView, quality: &QualityView) -> Markup {
    let serving = quality.versions.iter().find(|version| is_serving(deployment, version));
    let measured = serving.and_then(|version| {
        let metric = MAIN_METRICS.into_iter().find(|metric| version.metrics.contains_key(metric.name()))?;
        Some((version, metric))
    });
    let is_stale = quality.notes.iter().any(|note| note.code == "stale-report");
    html! {
        p {
            @match measured {
                Some((version, metric)) => (measurement(version, metric)),
                None => "Its quality on real outcomes has not been measured yet.",
            }
            @if is_stale { " The latest outcomes are not included yet." }
            @if deployment.log.as_ref().is_some_and(|log| !log.enabled) { " The log is off, so newer queries are not measured." }
        }
    }
}

fn measurement(version: &VersionQuality, metric: Metric) -> Markup {
    let name = metric.name();
    // The mean over the whole log hides a decay.
    let recent = version
        .recent
        .as_ref()
        .filter(|_| version.decay.is_some())
        .and_then(|recent| recent.metrics.get(name));
    html! {
        "The live " (metric.label()) " of " (version.model) " is " strong { (format::number(version.metrics[name])) }
        " on " (format::counted(version.outcomes, "outcome"))
        @if let Some(expected) = version.expected.get(name) { ", against " (format::number(*expected)) " in training" } "."
        @if version.outcomes < FEW_OUTCOMES { " These are too few outcomes to raise an alert." }
        @if let Some(recent) = recent { " On the recent outcomes, it is " strong { (format::number(*recent)) } "." }
    }
}

fn is_serving(deployment: &DeploymentView, version: &VersionQuality) -> bool {
    !version.shadow && deployment.serving.as_ref() == Some(&version.model)
}

/// Renders what is logged, and a link to the log.
fn log(name: &str, settings: &LogSettingsView) -> Markup {
    html! {
        p {
            @if settings.enabled { "Logs " (format::number(100.0 * settings.sample)) "% of the queries for " (format::span(settings.retention_seconds)) ". " }
            @else { "Logging is off. " }
            "Outcomes are joined by " code { (settings.id_column.as_deref().unwrap_or("prediction_id")) } ". "
            a href={ "v1/deployments/" (escape(name)) "/log?format=parquet" } download={ (name) "-log.parquet" } { "Download the log" }
            " as Parquet, or as a " a href={ "v1/deployments/" (escape(name)) "/log?format=xlsx" } download={ (name) "-log.xlsx" } { "workbook" } "."
        }
    }
}

/// Renders the most recently used versions, with the history of `metric` or of a default one.
fn report(deployment: &DeploymentView, quality: &QualityView, metric: Option<&str>) -> Markup {
    let mut versions: Vec<&VersionQuality> = quality.versions.iter().rev().collect();
    versions.sort_by_key(|version| {
        Reverse((is_serving(deployment, version), version.periods.last().map(|period| period.start_ms)))
    });
    versions.truncate(COLORS);
    let known: BTreeSet<&str> =
        versions.iter().flat_map(|version| version.metrics.keys()).map(String::as_str).collect();
    let defaults: [&str; 2] = MAIN_METRICS.map(Metric::name);
    let metric = metric.into_iter().chain(defaults).find(|name| known.contains(name));
    let period = format::span(quality.period_ms / 1000);
    html! {
        @if quality.computed_ms == 0 { p.muted { "The first report is being computed. Reload the page to see it." } }
        @else if versions.is_empty() { p.muted { "No predictions are logged yet." } }
        @else {
            @if let Some(metric) = metric {
                @let lines = Vec::from_iter(versions.iter().map(|version| series(version, metric)));
                (history::chart(&format!("{metric} per {period}"), &lines))
                p.muted { "Vertical lines are 95% intervals, and dashed lines are the training's values. Choose a metric below for its history." }
            }
            div.panels { @for (index, version) in versions.iter().enumerate() { (panel(&deployment.name, index, version)) } }
            p.muted { "Computed " (format::ago(quality.computed_ms)) "."
                @if let Some(delay_ms) = quality.outcome_delay_ms { " 9 in 10 outcomes arrive within " (format::span(delay_ms.div_ceil(1000))) "." }
                @if let Some(time_ms) = quality.last_outcome_ms { " The latest arrived " (format::ago(time_ms)) "." }
                @if quality.unmatched_outcomes > 0 { " Outcomes without a logged prediction: " (format::count(quality.unmatched_outcomes)) "." }
                @if quality.versions.len() > versions.len() { " For earlier versions, run " code { "dml deployment quality" } "." }
            }
        }
        (crate::upload::notes("Notes on the quality", &quality.notes))
    }
}

fn series(version: &VersionQuality, metric: &str) -> Series {
    let points = version.periods.iter().filter_map(|period| {
        let value = *period.metrics.get(metric)?;
        Some(Point {
            position: period.start_ms as i64,
            value,
            interval: period.intervals.get(metric).copied(),
        })
    });
    Series {
        name: format!("{}{}", version.model, if version.shadow { " as a shadow" } else { "" }),
        points: points.collect(),
        reference: version.expected.get(metric).copied(),
    }
}

fn panel(name: &str, index: usize, version: &VersionQuality) -> Markup {
    let recent = version.recent.as_ref().filter(|recent| recent.outcomes < version.outcomes);
    html! {
        section.panel {
            p.heading {
                strong { (swatch(index)) (model_link(&version.model)) @if version.shadow { " as a shadow" } }
                span.muted { "Outcomes for " (format::count(version.outcomes)) " of " (format::counted(version.predictions, "prediction")) }
            }
            @if let Some(decay) = &version.decay {
                p {
                    (format::badge("decay", "bad")) " " (decay.metric) " is " (format::number(decay.value)) " instead of "
                    (format::number(decay.expected)) ", since about " (utc_time(decay.since_ms)) "."
                }
            }
            @if version.metrics.is_empty() { p.muted { "Add the true values with " code { "dml deployment outcomes" } "." } } @else {
                div.wide { table.full {
                    thead { tr { th { "Metric" } @for heading in ["Live", "95% interval", "Training"] { th.number { (heading) } }
                        @if recent.is_some() { th.number { "Recent" } }
                    } }
                    tbody {
                        @for (metric, value) in &version.metrics {
                            tr {
                                th scope="row" { a href={ (deployment_path(name)) "?metric=" (escape(metric)) "#quality" } { (metric) } }
                                td.number { (format::number(*value)) }
                                td.number { @if let Some(bounds) = version.intervals.get(metric) { (history::interval(*bounds)) } }
                                td.number { @if let Some(expected) = version.expected.get(metric) { (format::number(*expected)) } }
                                @if let Some(recent) = recent {
                                    td.number { @if let Some(value) = recent.metrics.get(metric) { (format::number(*value)) } }
                                }
                            }
                        }
                    }
                } }
                @if let Some(class) = &version.positive { p.muted { "The positive class is " code { (class) } "." } }
                @if let Some(recent) = recent {
                    p.muted { "Recent: " (format::counted(recent.outcomes, "outcome")) " of queries from " (utc_time(recent.start_ms)) "." }
                }
            }
        }
    }
}
