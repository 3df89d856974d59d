//! Scatter plots for regression: predicted against actual values, and residuals.

use super::{
    Frame,
    axes::{Axes, AxisRange},
    svg::Svg,
};

/// Plots predicted against actual values on a common scale. Exact predictions lie on the diagonal.
pub(super) fn predicted(svg: &mut Svg, frame: Frame, points: &[[f64; 2]]) {
    let range = AxisRange::covering(points.iter().flatten().copied());
    let axes = Axes { frame, x: range, y: range };
    let heading = format!("Predicted vs. actual, {} rows", points.len());
    axes.draw(svg, &heading, "actual", "predicted");
    if let Some([from, to]) = axes.diagonal() {
        svg.line("guide", from, to);
    }
    points.iter().for_each(|[actual, value]| svg.dot(axes.project(*actual, *value)));
}

/// Plots residuals against predictions. A visible pattern is structure that the model has not captured.
pub(super) fn residuals(svg: &mut Svg, frame: Frame, points: &[[f64; 2]]) {
    let residual = |[actual, value]: &[f64; 2]| actual - value;
    let axes = Axes {
        frame,
        x: AxisRange::covering(points.iter().map(|[_, value]| *value)),
        y: AxisRange::covering(points.iter().map(residual).chain([0.0])),
    };
    axes.draw(svg, "Residuals", "predicted", "actual − predicted");
    let [from, to] = axes.zero_line();
    svg.line("guide", from, to);
    points.iter().for_each(|point| svg.dot(axes.project(point[1], residual(point))));
}
