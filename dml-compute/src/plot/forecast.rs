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

/// The distance between two entries of the legend.
const LEGEND_STEP: f64 = 110.0;

const BAND_OPACITY: f64 = 0.25;

/// A line's label and class, and its value at a point.
type Line = (&'static str, &'static str, fn(&SeriesPoint) -> Option<f64>);

const LINES: [Line; 3] = [
    ("history", "curve c7", |point| point.actual),
    ("backtest", "curve c1", |point| point.backtest),
    ("forecast", "curve c0", |point| point.forecast),
];

/// Renders a series of the column `target` as SVG.
pub fn draw_forecast(target: &str, series: &SeriesForecast) -> String {
    let title = if series.name.is_empty() { target.into() } else { format!("{target}: {}", series.name) };
    let mut svg = Svg::new(908.0, 430.0, &title);
    svg.text(FRAME.x, 30.0, Anchor::Start, "title", &truncate(&title, 80));
    let points = &series.points;
    let values = LINES.into_iter().flat_map(|(_, _, value)| points.iter().filter_map(value));
    let values = values.chain(points.iter().filter_map(|point| point.interval).flatten());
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

    let bounds = |(at, point): (usize, &SeriesPoint)| {
        Some(point.interval?.map(|bound| axes.project(position(at), bound)))
    };
    draw_band(&mut svg, &Vec::from_iter(points.iter().enumerate().map(bounds)));
    for (number, (label, class, value)) in LINES.into_iter().enumerate() {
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
        if projected.iter().any(Option::is_some) {
            let left = FRAME.x + LEGEND_STEP * number as f64;
            svg.line(class, [left, FRAME.y - 16.0], [left + 16.0, FRAME.y - 16.0]);
            svg.text(left + 22.0, FRAME.y - 12.0, Anchor::Start, "", label);
        }
    }
    svg.finish()
}

/// Shades the area between the lower and the upper bound of each point that has them.
fn draw_band(svg: &mut Svg, bounds: &[Option<[[f64; 2]; 2]>]) {
    for run in bounds.split(Option::is_none) {
        let mut run = Vec::from_iter(run.iter().flatten().copied());
        if let [only] = run[..] {
            run = Vec::from([-4.0, 4.0].map(|shift| only.map(|[x, y]| [x + shift, y])));
        }
        if !run.is_empty() {
            let lower = run.iter().rev().map(|[lower, _]| *lower);
            svg.polygon("cell", run.iter().map(|[_, upper]| *upper).chain(lower), BAND_OPACITY);
        }
    }
    if bounds.iter().any(Option::is_some) {
        let left = FRAME.x + LEGEND_STEP * LINES.len() as f64;
        svg.rect("cell", [left, FRAME.y - 22.0], [16.0, 12.0], BAND_OPACITY);
        svg.text(left + 22.0, FRAME.y - 12.0, Anchor::Start, "", "80 % interval");
    }
}
