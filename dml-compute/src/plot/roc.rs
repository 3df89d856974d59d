//! Receiver operating characteristic (ROC) curves: true positive rate against false positive rate.

use dml_core::sort::SharedSort;

use super::{
    CURVES, Frame,
    axes::{Axes, AxisRange},
    svg::{Anchor, Svg, truncate},
};
use crate::metrics::RocCurve;

/// Returns the curves that are drawn, in the order of their colors.
pub(super) fn shown(curves: &[RocCurve]) -> Vec<&RocCurve> {
    let mut worst: Vec<&RocCurve> = curves.iter().collect();
    worst.shared_sort_by(|a, b| a.auc.total_cmp(&b.auc));
    worst.truncate(CURVES);
    worst
}

pub(super) fn draw(svg: &mut Svg, frame: Frame, curves: &[RocCurve]) {
    let axes = Axes { frame, x: AxisRange::UNIT, y: AxisRange::UNIT };
    let heading = if curves.len() > 1 { "ROC, one-vs-rest" } else { "ROC" };
    axes.draw(svg, heading, "false positive rate", "true positive rate");
    if let Some([from, to]) = axes.diagonal() {
        svg.line("guide", from, to);
    }
    let shown = shown(curves);
    let right = frame.x + frame.width;
    let mut y = frame.y + frame.height - 12.0;
    if curves.len() > shown.len() {
        let more = format!("and {} more with higher AUC", curves.len() - shown.len());
        svg.text(right - 10.0, y, Anchor::End, "faint", &more);
        y -= 17.0;
    }
    for (k, curve) in shown.iter().enumerate() {
        let class = format!("curve c{k}");
        svg.path(&class, curve.points.iter().map(|[x, y]| axes.project(*x, *y)));
        let legend = format!("{}: AUC {:.4}", truncate(&curve.class, 18), curve.auc);
        svg.line(&class, [right - 24.0, y - 4.0], [right - 8.0, y - 4.0]);
        svg.text(right - 30.0, y, Anchor::End, "", &legend);
        y -= 17.0;
    }
}
