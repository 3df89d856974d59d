//! The reference for the operations of each kind of model.

use dml_core::capabilities::{Capabilities, ModelKind};

use super::table;
use crate::generated;

#[test]
fn the_page_is_current() {
    let row = |operation: &str, is_supported: fn(Capabilities) -> bool| {
        let cells = ModelKind::ALL.map(|kind| if is_supported(kind.capabilities()) { "yes" } else { "no" });
        std::array::from_fn(|at| if at == 0 { operation } else { cells[at - 1] }.into())
    };
    let headings: [&str; 1 + ModelKind::ALL.len()] =
        ["Operation", "Single model", "Ensemble", "Imported trees", "Imported ONNX", "Python", "Forecaster"];
    let rows = [
        row("[Explanations](explanations.md)", |can| can.explains),
        row("Partial dependence", |can| can.partial_dependence.is_ok()),
        row("Prediction intervals", |can| can.intervals.is_ok()),
        row("Stored predictions", |can| can.stored_predictions.is_ok()),
        row("Out-of-fold predictions", |can| can.out_of_fold.is_ok()),
        row("[Export](model-export.md) to ONNX", |can| can.onnx_export.is_ok()),
        row("Export to JSON", |can| can.json_export.is_ok()),
        row("Member of an [ensemble](ensembles.md)", |can| can.combination.is_ok()),
        row("`dml deployment retrain`", |can| can.retraining.is_ok()),
        row("[Forecasts](forecasting.md)", |can| can.forecasts),
    ];
    generated::check("docs/reference/predictions.md", "capabilities", &table(headings, rows));
}
