//! The cells of the cluster page that show a node's CPU, memory and disk usage, each with a chart of its history.

use dml_net_protocol::view::{NodeUsage, UsageSample};
use maud::{Markup, html};

use crate::format;

/// The size of a chart, in pixels.
const WIDTH: u64 = 120;
const HEIGHT: f64 = 28.0;

/// Maximum age of a sample that counts as the current value.
const MAX_CURRENT_AGE_MS: u64 = 30_000;

/// Returns the period that the charts of these nodes cover: whole minutes that include every sample.
pub(super) fn window_ms(nodes: &[NodeUsage]) -> u64 {
    let oldest = nodes.iter().filter_map(|node| node.samples.first()).map(|sample| sample.age_ms).max();
    oldest.unwrap_or(0).div_ceil(60_000).max(1) * 60_000
}

/// Renders the three cells of a node.
pub(super) fn cells(usage: Option<&NodeUsage>, window_ms: u64) -> Markup {
    let Some(usage) = usage else { return html! { td.muted colspan="3" { "No usage reported" } } };
    let size = |bytes: f64| format::size(bytes as u64);
    let cpus = f64::from(usage.cpus);
    let disk_total = usage.samples.iter().rev().find_map(|sample| sample.disk).map(|disk| disk.total as f64);
    let cpu = Series { name: "CPU", limit: Some(cpus), value: |sample| Some(sample.cpu) };
    // A process rarely comes near the limit, against which its history would be a flat line.
    let memory = Series { name: "Memory", limit: None, value: |sample| Some(sample.memory as f64) };
    let disk = Series { name: "Disk", limit: disk_total, value: |sample| Some(sample.disk?.used as f64) };
    let cores = format::counted(usage.cpus.into(), "core");
    html! {
        (cpu.cell(usage, window_ms, |busy| format::percent((busy / cpus).min(1.0)), Some(cores)))
        (memory.cell(usage, window_ms, size, usage.memory_limit.map(format::size)))
        (disk.cell(usage, window_ms, size, disk.limit.map(size)))
    }
}

/// One quantity of the samples.
struct Series {
    name: &'static str,
    /// The value at the top of the chart. Without a limit, that is a little above the peak.
    limit: Option<f64>,
    value: fn(&UsageSample) -> Option<f64>,
}

impl Series {
    fn cell(
        &self,
        usage: &NodeUsage,
        window_ms: u64,
        show: impl Fn(f64) -> String,
        capacity: Option<String>,
    ) -> Markup {
        let points: Vec<(u64, f64)> =
            usage.samples.iter().filter_map(|sample| Some((sample.age_ms, (self.value)(sample)?))).collect();
        let Some(&(age_ms, latest)) = points.last() else { return html! { td.muted { "–" } } };
        let peak = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
        let label = format!(
            "{} over the last {}, with a peak of {}",
            self.name,
            format::span(window_ms / 1000),
            show(peak)
        );
        html! {
            td.usage data-name=(self.name) {
                @if age_ms <= MAX_CURRENT_AGE_MS { (show(latest)) } @else { span.muted { "was " (show(latest)) } }
                @if let Some(capacity) = capacity { span.muted { " of " (capacity) } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } width=(WIDTH) height=(HEIGHT) role="img" aria-label=(label) {
                    title { (label) }
                    polygon points=(outline(&points, self.limit.unwrap_or(1.25 * peak), window_ms)) {}
                }
            }
        }
    }
}

/// Returns the corners of the area below `points`, which are ages with their values, oldest first.
fn outline(points: &[(u64, f64)], top: f64, window_ms: u64) -> String {
    let mut corners: Vec<(u64, f64)> = Vec::new();
    for (age_ms, value) in points {
        let x = WIDTH - WIDTH * age_ms.min(&window_ms) / window_ms;
        let y = (HEIGHT - 1.0) * (1.0 - (value / top.max(f64::MIN_POSITIVE)).min(1.0));
        match corners.last_mut() {
            // Samples that share a pixel show their peak.
            Some(corner) if corner.0 == x => corner.1 = corner.1.min(y),
            Some(_) | None => corners.push((x, y)),
        }
    }
    let base = |corner: Option<&(u64, f64)>| corner.map(|(x, _)| (*x, HEIGHT));
    let all = base(corners.first()).into_iter().chain(corners.iter().copied()).chain(base(corners.last()));
    all.map(|(x, y)| format!("{x},{y:.0}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spike_survives_among_samples_that_share_a_pixel() {
        let points = [(60_000, 0.0), (30_200, 9.0), (30_100, 0.0), (0, 0.0)];
        assert_eq!(outline(&points, 2.0, 60_000), "0,28 0,27 60,0 120,27 120,28");
    }
}
