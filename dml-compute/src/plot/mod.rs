//! SVG plots of model evaluations and studies.
//!
//! A classification plot shows ROC curves and the confusion matrix and, if the report has them, precision-recall
//! and calibration curves. A regression plot shows predicted against
//! actual values, and residuals. Models that are trained incrementally also get a learning curve. The same
//! evaluation always produces identical output.
//!
//! A plot is a single file without fonts, scripts or links, and follows the viewer's light or dark color
//! scheme. At most [`CURVES`] ROC curves are drawn, for the classes with the lowest AUC. The confusion matrix
//! has labels and counts only if there are at most [`LABELS`] classes.

mod axes;
mod confusion;
mod forecast;
mod learning_curve;
mod probabilities;
mod roc;
mod scatter;
mod study;
mod svg;

pub use forecast::draw_forecast;
pub use study::draw_study;
use svg::{Anchor, Svg};

use crate::metrics::{CalibrationCurve, Curves, PrecisionRecallCurve, Report};

/// Maximum number of ROC curves in a plot, limited by the number of distinguishable colors.
pub const CURVES: usize = 8;

/// Maximum number of classes for which the confusion matrix shows labels and counts.
pub const LABELS: usize = 12;

/// The position and size of a panel, in pixels from the top left corner.
#[derive(Debug, Clone, Copy)]
struct Frame {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

const LEFT: Frame = Frame { x: 78.0, y: 74.0, width: 340.0, height: 320.0 };
const RIGHT: Frame = Frame { x: 528.0, y: 74.0, width: 340.0, height: 320.0 };
const BELOW: Frame = Frame { x: 78.0, y: 484.0, width: 790.0, height: 240.0 };

/// The vertical distance between rows of panels.
const ROW_HEIGHT: f64 = BELOW.y - LEFT.y;

/// Renders an evaluation as SVG, or returns `None` if there is nothing to plot.
pub fn draw(title: &str, report: &Report, curves: &Curves) -> Option<String> {
    draw_with_probabilities(title, report, curves, None, &[])
}

/// Like [`draw`], with a second row of panels for the curves of an [`Assessment`](crate::engine::Assessment).
pub fn draw_with_probabilities(
    title: &str,
    report: &Report,
    curves: &Curves,
    calibration: Option<&CalibrationCurve>,
    precision_recall: &[PrecisionRecallCurve],
) -> Option<String> {
    let offset = if calibration.is_some() || !precision_recall.is_empty() { ROW_HEIGHT } else { 0.0 };
    let lowered = |frame: Frame| Frame { y: frame.y + offset, ..frame };
    let height = offset + if curves.learning.is_some() { 790.0 } else { 460.0 };
    let mut svg = Svg::new(908.0, height, title);
    svg.text(LEFT.x, 30.0, Anchor::Start, "title", title);
    if !curves.predicted.is_empty() {
        scatter::predicted(&mut svg, LEFT, &curves.predicted);
        scatter::residuals(&mut svg, RIGHT, &curves.predicted);
    } else if !curves.roc.is_empty() || report.confusion.is_some() {
        roc::draw(&mut svg, LEFT, &curves.roc);
        if let Some(confusion) = &report.confusion {
            confusion::draw(&mut svg, RIGHT, confusion);
        }
    } else {
        return None;
    }
    if !precision_recall.is_empty() {
        probabilities::precision_recall(&mut svg, lowered(LEFT), precision_recall, &curves.roc);
    }
    if let Some(curve) = calibration {
        let frame = if precision_recall.is_empty() { LEFT } else { RIGHT };
        probabilities::calibration(&mut svg, lowered(frame), curve);
    }
    if let Some(curve) = &curves.learning {
        learning_curve::draw(&mut svg, lowered(BELOW), curve);
    }
    Some(svg.finish())
}

#[cfg(test)]
mod tests;
