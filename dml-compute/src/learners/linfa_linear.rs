//! Linear regression with the `linfa-linear` crate: a QR decomposition of the whole matrix in a single work
//! unit.
//!
//! This is an alternative to [`linear`](super::linear) for linfa users, and a cross-check of it. It is not
//! trained by default and is not deterministic: its matrix products select instructions by CPU, so the last
//! bits may differ between machines. linfa requires linearly independent columns, which one-hot columns are
//! not, so columns that are combinations of earlier ones get weight 0.

use dml_core::{Params, Plan, Task};
use linfa::{Dataset, traits::Fit as _};
use linfa_linear::LinearRegression;
use ndarray::Axis;

use super::gram::{self, GramStats, LinearModel, TargetEncoding};
use crate::{
    algorithm::{Algorithm, Encoding},
    error::WorkError,
    learner::{Fit, Learner, Reduced, Shape},
};

/// The `linfa_linear` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct LinfaLinear;

impl Learner for LinfaLinear {
    type State = ();
    type Partial = LinearModel;
    type Model = LinearModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "linfa_linear",
            about: "Linear regression with the linfa-linear crate; loads the whole table on one worker.",
            tasks: vec![Task::Regression],
            params: vec![],
            default: false,
            parallel: false,
            deterministic: false,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
        }
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<LinearModel, WorkError> {
        let moments = gram::unit(fit, index, TargetEncoding::Number)?;
        let kept =
            GramStats::sum(&[moments], fit.rows.width(), TargetEncoding::Number)?.independent_columns();
        let block = fit.all_rows()?;
        if block.x.iter().chain(&block.y).any(|v| !v.is_finite()) {
            return Err(WorkError::Input("linfa_linear requires finite values".into()));
        }
        let data = Dataset::new(block.x.select(Axis(1), &kept), block.y);
        let fitted = LinearRegression::new()
            .fit(&data)
            .map_err(|error| WorkError::Input(format!("linfa_linear cannot fit these rows: {error}")))?;
        let mut weights = vec![0.0; fit.rows.width()];
        kept.iter().zip(fitted.params()).for_each(|(&column, weight)| weights[column] = *weight);
        let model = LinearModel { intercept: fitted.intercept(), weights };
        if !(model.intercept.is_finite() && model.weights.iter().all(|w| w.is_finite())) {
            return Err(WorkError::Input("linfa_linear found no finite weights for these rows".into()));
        }
        Ok(model)
    }

    fn fold(
        &self,
        _: &Fit,
        _: u32,
        (): (),
        partials: Vec<LinearModel>,
    ) -> Result<Reduced<(), LinearModel>, WorkError> {
        let missing = || WorkError::Input("linfa_linear expects one work unit".into());
        partials.into_iter().next().map(Reduced::Done).ok_or_else(missing)
    }
}
