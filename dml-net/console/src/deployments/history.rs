//! A chart of values over hours, days or steps, with confidence intervals and reference values.

use dml_net_protocol::format::utc_time;
use maud::{Markup, html};

use super::charts::{PLOT_HEIGHT, series_class, swatch};
use crate::format;

pub(crate) struct Series {
    pub(crate) name: String,
    /// The values, oldest first.
    pub(crate) points: Vec<Point>,
    /// The height of a dashed horizontal line.
    pub(crate) reference: Option<f64>,
}

pub(crate) struct Point {
    /// The time in Unix milliseconds, or the step.
    pub(crate) position: i64,
    pub(crate) value: f64,
    pub(crate) interval: Option<[f64; 2]>,
}

/// The meaning of the points' positions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Axis {
    Time,
    Step,
}

/// The number of steps up to which each point of a line is marked.
const MAX_MARKED_STEPS: usize = 30;

impl Axis {
    fn exact(self, position: i64) -> String {
        if self == Self::Time { utc_time(position as u64) } else { format!("step {position}") }
    }

    fn label(self, position: i64) -> String {
        if self == Self::Time { format::ago(position as u64) } else { self.exact(position) }
    }
}

/// Formats a confidence interval.
pub(crate) fn interval([low, high]: [f64; 2]) -> String {
    format!("{} to {}", format::number(low), format::number(high))
}

/// Renders a panel with a line for each series, or nothing if there are no points.
pub(crate) fn chart(title: &str, all: &[Series]) -> Markup {
    chart_along(Axis::Time, title, all)
}

/// Like [`chart`], for any axis.
pub(crate) fn chart_along(axis: Axis, title: &str, all: &[Series]) -> Markup {
    let points = all.iter().flat_map(|series| &series.points);
    let times = points.clone().map(|point| point.position);
    let Some((first, last)) = times.clone().min().zip(times.max()) else { return html! {} };
    let values = points.flat_map(|point| point.interval.into_iter().flatten().chain([point.value]));
    let values: Vec<f64> = values.chain(all.iter().filter_map(|series| series.reference)).collect();
    let low = values.iter().copied().fold(f64::INFINITY, f64::min);
    let high = values.iter().copied().fold(low, f64::max);
    let (low, high) = if high > low { (low, high) } else { (low.min(0.0), high.max(1.0)) };
    let x = |point: &Point| {
        format!("{:.1}", 100.0 * point.position.abs_diff(first) as f64 / last.abs_diff(first).max(1) as f64)
    };
    let y = |value: f64| format!("{:.1}", PLOT_HEIGHT * (high - value) / (high - low));
    let line = |series: &Series| {
        let pairs = series.points.iter().map(|point| format!("{},{}", x(point), y(point.value)));
        pairs.collect::<Vec<_>>().join(" ")
    };
    html! {
        section.panel {
            p.heading { strong { (title) } }
            div.chart.history { svg width="100%" height=(PLOT_HEIGHT + 24.0) role="img"
                aria-label={ (title) " from " (axis.exact(first)) " to " (axis.exact(last)) } {
                @for tick in [low, low.midpoint(high), high] {
                    line x1="0" x2="100%" y1=(y(tick)) y2=(y(tick)) {}
                    text x="-8" y=(y(tick)) dy="4" text-anchor="end" { (format::number(tick)) }
                }
                text x="0" y=(PLOT_HEIGHT + 20.0) { (axis.label(first)) }
                @if last > first { text x="100%" y=(PLOT_HEIGHT + 20.0) text-anchor="end" { (axis.label(last)) } }
                @for (index, series) in all.iter().enumerate() {
                    // Shifted by a few pixels, so that the intervals of one period do not hide each other.
                    g class=(series_class(index)) transform=(format!("translate({})", if axis == Axis::Time { 4 * (index % 4) } else { 0 })) {
                        @if let Some(value) = series.reference { line.dashed x1="0" x2="100%" y1=(y(value)) y2=(y(value)) {} }
                        svg width="100%" height=(PLOT_HEIGHT) viewBox={ "0 0 100 " (PLOT_HEIGHT) } preserveAspectRatio="none" {
                            polyline points=(line(series)) {}
                        }
                        @for point in series.points.iter().filter(|_| axis == Axis::Time || series.points.len() <= MAX_MARKED_STEPS) {
                            @let position = format!("{}%", x(point));
                            @if let Some(bounds) = point.interval { line x1=(position) x2=(position) y1=(y(bounds[0])) y2=(y(bounds[1])) {} }
                            circle cx=(position) cy=(y(point.value)) r="2.5" { title {
                                (axis.exact(point.position)) ": " (format::number(point.value))
                                @if let Some(bounds) = point.interval { " (" (interval(bounds)) ")" }
                            } }
                        }
                    }
                }
            } }
            ul.legend { @for (index, series) in all.iter().enumerate() { li { (swatch(index)) (series.name) } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(days: &[(i64, f64)], interval: Option<[f64; 2]>, reference: Option<f64>) -> String {
        let points = days.iter().map(|&(day, value)| Point { position: day * 86_400_000, value, interval });
        chart("r2", &[Series { name: "m@1".into(), points: points.collect(), reference }]).into_string()
    }

    #[test]
    fn the_axes_cover_the_days_the_intervals_and_the_reference() {
        let svg = render(&[(10, 0.0), (11, -1.0), (14, -2.0)], Some([-3.0, 0.5]), Some(1.0));
        assert!(svg.contains(r#"points="0.0,50.0 25.0,100.0 100.0,150.0""#), "{svg}");
        assert!(svg.contains(r#"x2="25.0%" y1="200.0" y2="25.0""#), "{svg}");
    }

    #[test]
    fn the_intervals_of_one_period_are_side_by_side() {
        let all = ["m@1", "m@2"].map(|name| {
            let point = Point { position: 0, value: 1.0, interval: Some([0.0, 2.0]) };
            Series { name: name.into(), points: vec![point], reference: None }
        });
        let svg = chart("rmse", &all).into_string();
        assert!(svg.contains("translate(0)") && svg.contains("translate(4)"), "{svg}");
    }

    #[test]
    fn one_point_is_drawn_and_none_is_not() {
        assert!(render(&[(10, 0.0)], None, None).contains(r#"cx="0.0%" cy="200.0""#));
        assert_eq!(render(&[], None, Some(1.0)), "");
    }
}
