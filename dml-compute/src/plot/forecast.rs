//! The history, the backtest and the forecast of one series.

use super::{
    Frame,
    axes::{Axes, AxisRange},
    svg::{Anchor, Svg, truncate},
};
use crate::forecast::{SeriesForecast, SeriesPoint};

const FRAME: Frame = Frame { x: 78.0, y: 74.0, width: 770.0, height: 300.0 };

/// The number of labeled times.
const TICKS: usize = 5;

/// A line's label and class, and its value at a point.
type Line = (&'static str, &'static str, fn(&SeriesPoint) -> Option<f64>);

const LINES: [Line; 4] = [
    ("history", "curve c7", |point| point.actual),
    ("backtest", "curve c1", |point| point.backtest),
    ("forecast", "curve c0", |point| point.forecast),
    ("80 % interval", "guide", |point| Some(point.interval?[0])),
];

/// Renders a series of the column `target` as SVG.
pub fn draw_forecast(target: &str, series: &SeriesForecast) -> String {
    let title = if series.name.is_empty() { target.into() } else { format!("{target}: {}", series.name) };
    let mut svg = Svg::new(908.0, 430.0, &title);
    svg.text(FRAME.x, 30.0, Anchor::Start, "title", &truncate(&title, 80));
    let points = &series.points;
    let upper: Line = ("", "guide", |point| Some(point.interval?[1]));
    let lines = LINES.into_iter().chain([upper]);
    let values = lines.clone().flat_map(|(_, _, value)| points.iter().filter_map(value));
    let axes = Axes { frame: FRAME, x: AxisRange::UNIT, y: AxisRange::covering(values) };
    let last = points.len().saturating_sub(1);
    let position = |at: usize| at as f64 / last.max(1) as f64;
    let ticks = (0..TICKS).map(|tick| tick * last / (TICKS - 1));
    let ticks = ticks.filter_map(|at| Some((position(at), points.get(at)?.time.clone())));
    let caption = if series.assumes_covariates {
        "This forecast assumes that the known covariates repeat their last season."
    } else {
        ""
    };
    axes.draw_with_ticks(&mut svg, ticks.collect(), ["", caption, &truncate(target, 40)]);

    for (number, (label, class, value)) in lines.enumerate() {
        let projected = Vec::from_iter(
            points.iter().enumerate().map(|(at, point)| Some(axes.project(position(at), value(point)?))),
        );
        // A gap interrupts a line.
        for run in projected.split(Option::is_none) {
            match run {
                [] => {}
                [Some([x, y])] => svg.line(class, [x - 2.0, *y], [x + 2.0, *y]),
                _ => svg.path(class, run.iter().flatten().copied()),
            }
        }
        if !label.is_empty() && projected.iter().any(Option::is_some) {
            let left = FRAME.x + 110.0 * number as f64;
            svg.line(class, [left, FRAME.y - 16.0], [left + 16.0, FRAME.y - 16.0]);
            svg.text(left + 22.0, FRAME.y - 12.0, Anchor::Start, "", label);
        }
    }
    svg.finish()
}
