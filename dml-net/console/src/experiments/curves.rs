//! The curves of metrics over their steps, with a line for each run.

use std::collections::BTreeMap;

use dml_net_client::Client;
use dml_net_protocol::tracking::Run;
use maud::{Markup, html};

use crate::deployments::history::{Axis, Point, Series, chart_along};

const MAX_CHARTS: usize = 24;

/// Renders a chart for each metric that has several steps. A run has one color in all of them.
pub(super) async fn section(client: &Client, runs: &[Run]) -> Markup {
    let tracked = Vec::from_iter(runs.iter().map(|run| &run.info).filter(|info| !super::is_training(info)));
    let curves =
        match client.tracked_curves(&Vec::from_iter(tracked.iter().map(|info| info.run_id.as_str()))).await {
            Ok(curves) => curves,
            Err(error) => return html! { p.bad { "The curves could not be read: " (error) } },
        };
    let mut by_metric = BTreeMap::<&str, BTreeMap<&str, &[(i64, f64)]>>::new();
    for curve in curves.iter().filter(|curve| curve.points.len() > 1) {
        by_metric.entry(&curve.key).or_default().insert(&curve.run_id, &curve.points);
    }
    let lines = |by_run: &BTreeMap<&str, &[(i64, f64)]>| {
        Vec::from_iter(tracked.iter().map(|info| {
            let points = by_run.get(info.run_id.as_str()).copied().unwrap_or_default().iter();
            let points = points.map(|&(position, value)| Point { position, value, interval: None });
            Series { name: info.run_name.clone(), points: points.collect(), reference: None }
        }))
    };
    html! {
        @if !by_metric.is_empty() {
            h2 { "Curves" }
            div.panels { @for (metric, by_run) in by_metric.iter().take(MAX_CHARTS) { (chart_along(Axis::Step, metric, &lines(by_run))) } }
            p.muted {
                "Long curves are thinned out, and values that are not finite are left out."
                @if by_metric.len() > MAX_CHARTS { " Only the first " (MAX_CHARTS) " metrics are drawn." }
            }
        }
    }
}
