//! A chart of values over hours or days, with confidence intervals and reference values.

use dml_net_protocol::format::utc_time;
use maud::{Markup, html};

use super::charts::{PLOT_HEIGHT, series_class, swatch};
use crate::format;

pub(super) struct Series {
    pub(super) name: String,
    /// The values, oldest first.
    pub(super) points: Vec<Point>,
    /// The height of a dashed horizontal line.
    pub(super) reference: Option<f64>,
}

pub(super) struct Point {
    pub(super) time_ms: u64,
    pub(super) value: f64,
    pub(super) interval: Option<[f64; 2]>,
}

/// Formats a confidence interval.
pub(super) fn interval([low, high]: [f64; 2]) -> String {
    format!("{} to {}", format::number(low), format::number(high))
}

/// Renders a panel with a line for each series, or nothing if there are no points.
pub(super) fn chart(title: &str, all: &[Series]) -> Markup {
    let points = all.iter().flat_map(|series| &series.points);
    let times = points.clone().map(|point| point.time_ms);
    let Some((first, last)) = times.clone().min().zip(times.max()) else { return html! {} };
    let values = points.flat_map(|point| point.interval.into_iter().flatten().chain([point.value]));
    let values: Vec<f64> = values.chain(all.iter().filter_map(|series| series.reference)).collect();
    let low = values.iter().copied().fold(f64::INFINITY, f64::min);
    let high = values.iter().copied().fold(low, f64::max);
    let (low, high) = if high > low { (low, high) } else { (low.min(0.0), high.max(1.0)) };
    let x = |point: &Point| {
        format!("{:.1}", 100.0 * (point.time_ms - first) as f64 / (last - first).max(1) as f64)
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
                aria-label={ (title) " from " (utc_time(first)) " to " (utc_time(last)) } {
                @for tick in [low, low.midpoint(high), high] {
                    line x1="0" x2="100%" y1=(y(tick)) y2=(y(tick)) {}
                    text x="-8" y=(y(tick)) dy="4" text-anchor="end" { (format::number(tick)) }
                }
                text x="0" y=(PLOT_HEIGHT + 20.0) { (format::ago(first)) }
                @if last > first { text x="100%" y=(PLOT_HEIGHT + 20.0) text-anchor="end" { (format::ago(last)) } }
                @for (index, series) in all.iter().enumerate() {
                    // Shifted by a few pixels, so that the intervals of one period do not hide each other.
                    g class=(series_class(index)) transform=(format!("translate({})", 4 * (index % 4))) {
                        @if let Some(value) = series.reference { line.dashed x1="0" x2="100%" y1=(y(value)) y2=(y(value)) {} }
                        svg width="100%" height=(PLOT_HEIGHT) viewBox={ "0 0 100 " (PLOT_HEIGHT) } preserveAspectRatio="none" {
                            polyline points=(line(series)) {}
                        }
                        @for point in &series.points {
                            @let position = format!("{}%", x(point));
                            @if let Some(bounds) = point.interval { line x1=(position) x2=(position) y1=(y(bounds[0])) y2=(y(bounds[1])) {} }
                            circle cx=(position) cy=(y(point.value)) r="2.5" { title {
                                (utc_time(point.time_ms)) ": " (format::number(point.value))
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

    fn render(days: &[(u64, f64)], interval: Option<[f64; 2]>, reference: Option<f64>) -> String {
        let points = days.iter().map(|&(day, value)| Point { time_ms: day * 86_400_000, value, interval });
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
            let point = Point { time_ms: 0, value: 1.0, interval: Some([0.0, 2.0]) };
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
