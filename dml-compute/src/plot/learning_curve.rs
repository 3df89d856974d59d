//! The learning curve: loss on the training rows and the held-out rows, by number of steps.

use super::{
    Frame,
    axes::{Axes, AxisRange},
    svg::{Anchor, Svg},
};
use crate::metrics::{LearningCurve, LearningPoint};

pub(super) fn draw(svg: &mut Svg, frame: Frame, curve: &LearningCurve) {
    let steps = |point: &LearningPoint| f64::from(point.steps);
    let losses = curve.points.iter().flat_map(|point| [point.train, point.test]);
    let axes = Axes {
        frame,
        x: AxisRange::covering(curve.points.iter().map(steps).chain([0.0])),
        y: AxisRange::covering(losses),
    };
    axes.draw(svg, "Learning curve", "iterations or trees", &curve.metric);
    let right = frame.x + frame.width;
    let top = frame.y + 20.0;
    let mut line = |y: f64, class: &str, rows: &str, loss: fn(&LearningPoint) -> f64| {
        svg.path(class, curve.points.iter().map(|point| axes.project(steps(point), loss(point))));
        svg.line(class, [right - 24.0, y - 4.0], [right - 8.0, y - 4.0]);
        let last =
            curve.points.last().map(loss).map_or(String::new(), |loss| format!(": {}", format_loss(loss)));
        svg.text(right - 30.0, y, Anchor::End, "", &format!("{rows} rows{last}"));
    };
    line(top, "curve c1", "held-out", |point| point.test);
    line(top + 17.0, "curve c0", "training", |point| point.train);
}

/// Formats a loss with about five digits.
fn format_loss(loss: f64) -> String {
    if loss >= 1000.0 { format!("{loss:.0}") } else { format!("{loss:.4}") }
}
