//! The chart of one series. Horizontal positions are percentages, so that it fills any width without scaling its text.

use dml_compute::forecast::{ForecastSummary, SeriesForecast, SeriesPoint};
use maud::{Markup, html};

use super::numbers::{Amounts, short_time};

/// The height of the plotting area, in pixels.
const HEIGHT: f64 = 260.0;

/// The longest labels of which a phone has space for three.
const MAX_SHORT_LABEL: usize = 10;

/// A line's label and class, and its value at a point.
type Line = (&'static str, &'static str, fn(&SeriesPoint) -> Option<f64>);

const LINES: [Line; 3] = [
    ("History", "actual", |point| point.actual),
    ("Backtest", "series-1 dashed", |point| point.backtest),
    ("Forecast", "series-0", |point| point.forecast),
];

pub(super) fn render(summary: &ForecastSummary, series: &SeriesForecast, title: &str) -> Markup {
    let points = &series.points;
    let values = LINES.iter().flat_map(|(_, _, value)| points.iter().filter_map(value));
    let axis = Axis::covering(values.chain(points.iter().flat_map(|point| point.interval).flatten()));
    // Each step has the same width, and its point is in the middle.
    let x = |step: f64| 100.0 * (step + 0.5) / points.len().max(1) as f64;
    let vertex = |step: f64, value: f64| format!("{:.2},{:.1}", x(step), axis.y(value));
    let line = |run: &[(f64, f64)]| {
        // A single value needs a length to be seen.
        let ends = if let [(step, value)] = run {
            vec![(step - 0.3, *value), (step + 0.3, *value)]
        } else {
            run.to_vec()
        };
        Vec::from_iter(ends.into_iter().map(|(step, value)| vertex(step, value))).join(" ")
    };
    let band = |run: &[(f64, [f64; 2])]| {
        let [(first, start), (last, end)] = [run[0], run[run.len() - 1]];
        let outline = [&[(first - 0.5, start)], run, &[(last + 0.5, end)]].concat();
        let upper = outline.iter().map(|(step, [_, upper])| vertex(*step, *upper));
        let lower = outline.iter().rev().map(|(step, [lower, _])| vertex(*step, *lower));
        Vec::from_iter(upper.chain(lower)).join(" ")
    };
    let bands = runs(points, |point| point.interval);
    let origin = points.iter().position(|point| point.forecast.is_some()).map(|first| x(first as f64 - 0.5));
    html! {
        div.chart.forecast { svg width="100%" height=(HEIGHT + 24.0) role="img" aria-label={ "History, backtest and forecast of " (title) } {
            @for (value, label) in axis.ticks() {
                @let y = format!("{:.1}", axis.y(value));
                line x1="0" x2="100%" y1=(y) y2=(y) {}
                text x="-6" y=(y) dy="4" text-anchor="end" { (label) }
            }
            @for (step, anchor, is_minor, label) in time_labels(summary, points) {
                @let at = format!("{:.2}%", x(step as f64));
                line.minor[is_minor] x1=(at) x2=(at) y1="0" y2=(HEIGHT + 5.0) {}
                text.minor[is_minor] x=(at) y=(HEIGHT + 20.0) text-anchor=(anchor) { (label) }
            }
            @if let Some(origin) = origin {
                @let at = format!("{origin:.2}%");
                line.origin x1=(at) x2=(at) y1="0" y2=(HEIGHT) {}
            }
            svg width="100%" height=(HEIGHT) viewBox={ "0 0 100 " (HEIGHT) } preserveAspectRatio="none" {
                @for run in &bands { polygon.band points=(band(run)) {} }
                @for (_, class, value) in LINES {
                    @for run in runs(points, value) { polyline class=(class) points=(line(&run)) {} }
                }
            }
        } }
        ul.legend {
            @for (label, class, value) in LINES {
                @if points.iter().any(|point| value(point).is_some()) { li { span class={ "swatch " (class) } {} (label) } }
            }
            @if !bands.is_empty() { li { span.swatch.band {} "80% interval" } }
            @if origin.is_none() { li.muted { "This series has ended, so it has no forecast." } }
        }
    }
}

/// Returns the runs of consecutive steps that have a value, each with its step.
fn runs<T: Copy>(points: &[SeriesPoint], value: fn(&SeriesPoint) -> Option<T>) -> Vec<Vec<(f64, T)>> {
    let values =
        Vec::from_iter(points.iter().enumerate().map(|(step, point)| Some((step as f64, value(point)?))));
    let runs = values.split(Option::is_none).filter(|run| !run.is_empty());
    runs.map(|run| run.iter().flatten().copied().collect()).collect()
}

/// Returns up to five labeled steps, each with its anchor, and `true` if a narrow chart hides it.
fn time_labels(
    summary: &ForecastSummary,
    points: &[SeriesPoint],
) -> Vec<(usize, &'static str, bool, String)> {
    let last = points.len().saturating_sub(1);
    // With few steps, the inner labels would be unevenly spaced and collide.
    let quarters: &[usize] = if last < 8 { &[0, 4] } else { &[0, 1, 2, 3, 4] };
    let label = |quarter: &usize| {
        let step = quarter * last / 4;
        let text = short_time(summary, &points.get(step)?.time);
        Some(match quarter {
            0 => (step, "start", false, text),
            4 => (step, "end", false, text),
            _ => (step, "middle", *quarter != 2 || text.len() > MAX_SHORT_LABEL, text),
        })
    };
    let mut labels = Vec::from_iter(quarters.iter().filter_map(label));
    labels.dedup_by_key(|(step, ..)| *step);
    labels
}

/// A vertical axis from `first` to `last` times `step`.
struct Axis {
    first: f64,
    last: f64,
    step: f64,
}

impl Axis {
    fn covering(values: impl Iterator<Item = f64>) -> Self {
        let values = values.filter(|value| value.is_finite());
        let range =
            values.map(|value| [value; 2]).reduce(|[low, high], [next, _]| [low.min(next), high.max(next)]);
        let [low, high] = range.unwrap_or([0.0, 1.0]);
        // An axis that starts close to zero would be taken for one that does.
        let low = if low < 0.5 * high { low.min(0.0) } else { low };
        let width = if high - low > 1e-6 * high.abs() { high - low } else { high.abs().max(1.0) };
        let power = 10f64.powf((width / 5.0).log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
        let step = steps.into_iter().find(|step| step * 5.0 >= width).unwrap_or(10.0 * power);
        let first = (low / step).floor();
        Self { first, last: (high / step).ceil().max(first + 1.0), step }
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT * (self.last - value / self.step) / (self.last - self.first)
    }

    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let units = [(1e12, "T"), (1e9, "B"), (1e6, "M"), (1e3, "k")];
        let largest = self.first.abs().max(self.last.abs()) * self.step;
        let fitting = units.into_iter().find(|(unit, _)| largest >= 2.0 * unit && self.step >= unit / 10.0);
        let (unit, suffix) = fitting.unwrap_or((1.0, ""));
        let amounts = Amounts::with_decimals((-(self.step / unit).log10() - 1e-9).ceil().max(0.0) as usize);
        (0..=(self.last - self.first) as u32).map(move |index| {
            let value = (self.first + f64::from(index)) * self.step;
            (value, if value == 0.0 { "0".into() } else { format!("{}{suffix}", amounts.text(value / unit)) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_has_short_round_labels_and_covers_all_values() {
        let labels = |values: &[f64]| {
            Vec::from_iter(Axis::covering(values.iter().copied()).ticks().map(|(_, label)| label)).join(" ")
        };
        assert_eq!(labels(&[21_000.0, 183_000.0]), "0 50k 100k 150k 200k");
        assert_eq!(labels(&[4_100.0, 5_900.0]), "4.0k 4.5k 5.0k 5.5k 6.0k");
        assert_eq!(labels(&[-0.3, 1.1]), "-0.5 0 0.5 1.0 1.5");
        assert_eq!(labels(&[-900.0, -150.0]), "-1,000 -800 -600 -400 -200 0");
        assert_eq!(labels(&[7.0]), "6 8");
        assert_eq!(labels(&[0.0]), "0 0.2");
    }
}
