//! Charts of the deployments' rates and of their workers. A deployment's color follows from its position in the list.
//!
//! The Content Security Policy forbids inline styles, so colors are classes and sizes are SVG attributes. Horizontal
//! positions are percentages, so that a chart fills any width without scaling its text.

use std::collections::BTreeMap;

use dml_net_protocol::view::{AssignmentView, DeploymentView};
use maud::{Markup, html};

use crate::format;

/// The number of colors in the stylesheet. Lines that reuse a color are dashed.
pub(super) const COLORS: usize = 8;

/// The height of the rate chart's plotting area, in pixels.
pub(super) const PLOT_HEIGHT: f64 = 200.0;

pub(super) fn series_class(series: usize) -> String {
    format!("series-{}{}", series % COLORS, if series >= COLORS { " dashed" } else { "" })
}

/// Renders the key to the color of a series.
pub(super) fn swatch(series: usize) -> Markup {
    html! { span class={ "swatch " (series_class(series)) } {} }
}

/// Renders a line for each deployment's rate over the last minute.
pub(super) fn rates(deployments: &[DeploymentView]) -> Markup {
    let peak =
        deployments.iter().flat_map(|deployment| &deployment.rate_history).copied().fold(0.0, f64::max);
    let ticks = ticks(peak);
    let top = ticks.last().copied().unwrap_or(1.0);
    let y = |rate: f64| format!("{:.1}", PLOT_HEIGHT * (1.0 - rate / top));
    let points = |history: &[f64]| {
        let step = 100.0 / history.len().saturating_sub(1).max(1) as f64;
        let points = history
            .iter()
            .enumerate()
            .map(|(second, rate)| format!("{:.1},{}", second as f64 * step, y(*rate)));
        points.collect::<Vec<_>>().join(" ")
    };
    let is_active =
        |(_, deployment): &(usize, &DeploymentView)| deployment.rate_history.iter().any(|rate| *rate > 0.0);
    let active: Vec<_> = deployments.iter().enumerate().filter(is_active).collect();
    html! {
        section.panel {
            h2 { "Queries per second" }
            div.chart { svg width="100%" height=(PLOT_HEIGHT + 24.0) role="img"
                aria-label={ "Queries per second over the last minute, with a peak of " (format::rate(peak)) } {
                @for tick in &ticks {
                    line x1="0" x2="100%" y1=(y(*tick)) y2=(y(*tick)) {}
                    text x="-8" y=(y(*tick)) dy="4" text-anchor="end" { (tick_label(*tick)) }
                }
                @for (x, anchor, label) in [("0", "start", "60 s ago"), ("50%", "middle", "30 s ago"), ("100%", "end", "now")] {
                    text x=(x) y=(PLOT_HEIGHT + 20.0) text-anchor=(anchor) { (label) }
                }
                svg width="100%" height=(PLOT_HEIGHT) viewBox={ "0 0 100 " (PLOT_HEIGHT) } preserveAspectRatio="none" {
                    @for (series, deployment) in &active {
                        polyline class=(series_class(*series)) points=(points(&deployment.rate_history)) { title { (deployment.name) } }
                    }
                }
            } }
            ul.legend {
                @for (series, deployment) in &active { li { (swatch(*series)) (deployment.name) } }
                @if active.is_empty() { li.muted { "No queries in the last minute." } }
            }
        }
    }
}

/// Returns up to six evenly spaced round numbers from zero to at least `peak`.
fn ticks(peak: f64) -> Vec<f64> {
    let peak = peak.max(4.0);
    let magnitude = 10f64.powf((peak / 5.0).log10().floor());
    let step = [1.0, 2.0, 5.0].map(|factor| factor * magnitude).into_iter().find(|step| step * 5.0 >= peak);
    let step = step.unwrap_or(10.0 * magnitude);
    (0..=(peak / step).ceil() as u32).map(|index| f64::from(index) * step).collect()
}

fn tick_label(value: f64) -> String {
    match value {
        1e6.. => format!("{}M", format::number(value / 1e6)),
        1e3.. => format!("{}k", format::number(value / 1e3)),
        _ => format::number(value),
    }
}

/// Renders each worker with its deployments, and a bar that divides its time for tasks among them.
pub(super) fn assignments(deployments: &[DeploymentView]) -> Markup {
    let mut workers: BTreeMap<&str, Vec<Share<'_>>> = BTreeMap::new();
    for (series, deployment) in deployments.iter().enumerate() {
        for assignment in &deployment.assignments {
            let shares = workers.entry(&assignment.worker).or_default();
            let start = shares.last().map_or(0.0, Share::end);
            shares.push(Share { series, deployment: &deployment.name, assignment, start });
        }
    }
    let most_slots = workers.values().flatten().map(Share::end).fold(1.0, f64::max);
    let percent = |slots: f64| format!("{:.1}%", 100.0 * slots / most_slots);
    html! {
        section.panel {
            h2 { "Workers" }
            p.muted { @if workers.is_empty() { "No workers are assigned." } @else { "The deployments on each worker, and its slots for their tasks." } }
            ul.workers {
                @for (worker, shares) in &workers {
                    li {
                        code { (worker) }
                        svg.shares width="100%" height="14" aria-hidden="true" {
                            @for share in shares {
                                rect class=(series_class(share.series)) x=(percent(share.start)) width=(percent(share.assignment.slots)) height="14" {}
                            }
                        }
                        ul.legend { @for share in shares { li { (share.label()) } } }
                    }
                }
            }
        }
    }
}

/// A deployment's segment in the bar of one worker.
struct Share<'a> {
    series: usize,
    deployment: &'a str,
    assignment: &'a AssignmentView,
    /// The slots of the segments before it.
    start: f64,
}

impl Share<'_> {
    fn end(&self) -> f64 {
        self.start + self.assignment.slots
    }

    fn label(&self) -> Markup {
        html! {
            (swatch(self.series)) (self.deployment) " "
            @if !self.assignment.loaded { (format::badge("loading", "busy")) }
            @else if self.assignment.slots > 0.0 { span.muted { (format!("{:.2}", self.assignment.slots)) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_has_round_ticks_and_covers_the_peak() {
        let labels = |peak| ticks(peak).into_iter().map(tick_label).collect::<Vec<_>>().join(" ");
        assert_eq!(labels(0.0), "0 1 2 3 4");
        assert_eq!(labels(100.0), "0 20 40 60 80 100");
        assert_eq!(labels(1_001.0), "0 500 1k 1.5k");
        assert_eq!(labels(2_600_000.0), "0 1M 2M 3M");
    }
}
