//! Precision-recall and calibration curves.

use dml_core::sort::SharedSort;

use super::{
    CURVES, Frame,
    axes::{Axes, AxisRange},
    svg::{Anchor, Svg, truncate},
};
use crate::metrics::{CalibrationCurve, PrecisionRecallCurve, RocCurve};

/// Draws the classes that the panel of the `roc` curves shows, in the same colors.
pub(super) fn precision_recall(
    svg: &mut Svg,
    frame: Frame,
    curves: &[PrecisionRecallCurve],
    roc: &[RocCurve],
) {
    let axes = Axes { frame, x: AxisRange::UNIT, y: AxisRange::UNIT };
    let heading = if curves.len() > 1 { "Precision-recall, one-vs-rest" } else { "Precision-recall" };
    axes.draw(svg, heading, "recall", "precision");
    if let [curve] = curves {
        svg.line("guide", axes.project(0.0, curve.prevalence), axes.project(1.0, curve.prevalence));
    }
    let mut shown: Vec<&PrecisionRecallCurve> = curves.iter().collect();
    let order = super::roc::shown(roc);
    shown.shared_sort_by_key(|curve| {
        order.iter().position(|roc| roc.class == curve.class).unwrap_or(usize::MAX)
    });
    shown.truncate(CURVES);
    for (k, curve) in shown.iter().enumerate() {
        // Each precision holds from the previous recall, so that the area is the average precision.
        let previous = [0.0].into_iter().chain(curve.points.iter().map(|[recall, _]| *recall));
        let steps = previous
            .zip(&curve.points)
            .flat_map(|(from, [to, precision])| [[from, *precision], [*to, *precision]]);
        svg.path(&format!("curve c{k}"), steps.map(|[x, y]| axes.project(x, y)));
    }

    // Poor curves leave the top right corner free, and good ones the bottom left.
    let is_poor = shown.iter().all(|curve| curve.average_precision < 0.5);
    let more = (curves.len() > shown.len()).then(|| format!("and {} more", curves.len() - shown.len()));
    let lines = (shown.len() + usize::from(more.is_some())) as f64;
    let (anchor, edge, inward, mut y) = match is_poor {
        true => (Anchor::End, frame.x + frame.width, -1.0, frame.y + 20.0),
        false => (Anchor::Start, frame.x, 1.0, frame.y + frame.height + 5.0 - 17.0 * lines),
    };
    for (k, curve) in shown.iter().enumerate() {
        let legend = format!("{}: AP {:.4}", truncate(&curve.class, 18), curve.average_precision);
        svg.line(&format!("curve c{k}"), [edge + 8.0 * inward, y - 4.0], [edge + 24.0 * inward, y - 4.0]);
        svg.text(edge + 30.0 * inward, y, anchor, "", &legend);
        y += 17.0;
    }
    if let Some(more) = more {
        svg.text(edge + 10.0 * inward, y, anchor, "faint", &more);
    }
}

pub(super) fn calibration(svg: &mut Svg, frame: Frame, curve: &CalibrationCurve) {
    // Zoom in for a rare class, whose probabilities are all small.
    let values = curve.bins.iter().flat_map(|bin| [bin.predicted, bin.observed]);
    let highest = values.fold(0.0, f64::max);
    let range = if highest > 0.0 && highest < 0.5 {
        AxisRange::covering([0.0, highest].into_iter())
    } else {
        AxisRange::UNIT
    };
    let axes = Axes { frame, x: range, y: range };
    match &curve.class {
        Some(class) => {
            let class = truncate(class, 18);
            axes.draw(svg, "Calibration", &format!("predicted probability of {class}"), "observed frequency");
        }
        None => axes.draw(svg, "Calibration, top label", "probability of the predicted class", "accuracy"),
    }
    if let Some([from, to]) = axes.diagonal() {
        svg.line("guide", from, to);
    }
    let points = curve.bins.iter().map(|bin| axes.project(bin.predicted, bin.observed));
    svg.path("curve c0", points.clone());
    points.for_each(|point| svg.dot(point));
    let legend = format!("expected calibration error {:.4}", curve.error);
    svg.text(frame.x + 10.0, frame.y + 20.0, Anchor::Start, "", &legend);
}
