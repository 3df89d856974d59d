//! SVG plots of model evaluations and studies.
//!
//! A classification plot shows ROC curves and the confusion matrix. A regression plot shows predicted against
//! actual values, and residuals. Models that are trained incrementally also get a learning curve. The same
//! evaluation always produces identical output.
//!
//! A plot is a single file without fonts, scripts or links, and follows the viewer's light or dark color
//! scheme. At most [`CURVES`] ROC curves are drawn, for the classes with the lowest AUC. The confusion matrix
//! has labels and counts only if there are at most [`LABELS`] classes.

mod axes;
mod confusion;
mod learning_curve;
mod roc;
mod scatter;
mod study;
mod svg;

pub use study::draw_study;
use svg::{Anchor, Svg};

use crate::metrics::{Curves, Report};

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

/// Renders an evaluation as SVG, or returns `None` if there is nothing to plot.
pub fn draw(title: &str, report: &Report, curves: &Curves) -> Option<String> {
    let height = if curves.learning.is_some() { 790.0 } else { 460.0 };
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
    if let Some(curve) = &curves.learning {
        learning_curve::draw(&mut svg, BELOW, curve);
    }
    Some(svg.finish())
}

#[cfg(test)]
mod tests;
