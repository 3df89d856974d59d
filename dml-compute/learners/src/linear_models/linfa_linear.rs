//! Linear regression with the `linfa-linear` crate: a QR decomposition in a single work unit.
//!
//! linfa cannot be interrupted and needs its matrix in memory. A long table is therefore first reduced, batch
//! by batch, to its triangular factor, which has the same least squares solution (sequential TSQR; Demmel,
//! Grigori, Hoemmen and Langou 2012, "Communication-optimal parallel and sequential QR and LU factorizations").
//!
//! This is an alternative to [`linear`](super::linear) for linfa users, and a cross-check of it. It is not
//! trained by default and is not deterministic: its matrix products select instructions by CPU, so the last
//! bits may differ between machines. linfa requires linearly independent columns, which one-hot columns are
//! not, so columns that are combinations of earlier ones get weight 0.

use dml_core::{Params, Plan, Task};
use linfa::{DatasetBase, traits::Fit as _};
use linfa_linalg::qr::QRInto;
use linfa_linear::LinearRegression;
use ndarray::{Array2, Axis, ShapeBuilder};

use super::gram::{self, GramStats, LinearModel, TargetEncoding};
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, Reduced, Shape, SizeError, TrainingSize, WorkError,
};

/// Returns the number of rows that are factored at a time, for a matrix with this many columns.
fn batch_rows(columns: usize) -> usize {
    2 * columns + 1024
}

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
            about: "Linear regression with the linfa-linear crate; runs on one worker.",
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

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        let gram = gram::memory(size, 1);
        let columns = size.width.min(gram::MAX_WIDTH) + 2;
        let rows = (batch_rows(columns) as f64).min(size.shape.rows as f64);
        // The batch, its column-major copy, and linfa's copy.
        let factoring = FitMemory::from_values(3.0 * rows * columns as f64 + size.part_values(), 0.0);
        FitMemory::new(gram.peak.max(factoring.peak), gram.model)
    }

    fn check_size(&self, _: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        gram::check_size("linfa_linear", size)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<LinearModel, WorkError> {
        let moments = gram::unit(fit, index, TargetEncoding::Number)?;
        let kept = GramStats::sum(&[moments], fit.rows.width(), TargetEncoding::Number)?
            .independent_columns(fit.interrupt())?;
        let system = reduced_system(fit, &kept)?;
        let (x, y) = system.view().split_at(Axis(1), kept.len() + 1);
        let data = DatasetBase::new(x, y.column(0));
        let fitted = LinearRegression::new().with_intercept(false).fit(&data).map_err(cannot_fit)?;
        let mut weights = vec![0.0; fit.rows.width()];
        kept.iter().zip(fitted.params()).for_each(|(&column, weight)| weights[column] = *weight);
        let model = LinearModel { intercept: fitted.params()[kept.len()], weights };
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

/// Returns at most one batch of rows that have the same least squares solution as the table. The columns are
/// the `kept` features, the intercept and the target.
fn reduced_system(fit: &Fit, kept: &[usize]) -> Result<Array2<f64>, WorkError> {
    let columns = kept.len() + 2;
    let batch_cells = batch_rows(columns) * columns;
    let table_rows = fit.rows.max_rows(0..fit.rows.chunks()).unwrap_or(0) as usize;
    let mut cells = Vec::with_capacity(batch_cells.min(table_rows.saturating_mul(columns)));
    // Householder reflections work on columns, so linfa is faster on column-major matrices.
    let matrix = |cells: &[f64]| {
        Array2::from_shape_fn((cells.len() / columns, columns).f(), |(i, j)| cells[i * columns + j])
    };
    for chunk in 0..fit.rows.chunks() {
        fit.rows.parts(chunk, &mut |part| {
            if part.x.iter().chain(&part.y).any(|v| !v.is_finite()) {
                return Err(WorkError::Input("linfa_linear requires finite values".into()));
            }
            for (row, y) in part.x.rows().into_iter().zip(&part.y) {
                if cells.len() == batch_cells {
                    fit.check_interrupt()?;
                    let factor = matrix(&cells).qr_into().map_err(cannot_fit)?.into_r();
                    cells.clear();
                    cells.extend(&factor);
                }
                cells.extend(kept.iter().map(|column| row[*column]).chain([1.0, *y]));
            }
            Ok(())
        })?;
    }
    Ok(matrix(&cells))
}

fn cannot_fit(error: impl std::fmt::Display) -> WorkError {
    WorkError::Input(format!("linfa_linear cannot fit these rows: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        linear_models::linear::Linear,
        testing::{block, noise, run},
    };

    #[test]
    fn a_table_of_several_batches_gets_the_least_squares_solution() {
        // The last feature is zero throughout the first batches.
        let table = block(5000, |row| {
            let x = vec![noise(row, 0), noise(row, 1), f64::from(row > 4000)];
            let y = 100.0 + 3.0 * x[0] - x[1] + 2.0 * x[2] + noise(row, 2);
            (x, y)
        });
        let params = Params::default();
        let found = run(&LinfaLinear, &table, &params, Task::Regression, 0).unwrap();
        let expected = run(&Linear, &table, &params, Task::Regression, 0).unwrap();
        assert!((found.intercept - expected.intercept).abs() < 1e-9, "{found:?} {expected:?}");
        assert!(found.weights.iter().zip(&expected.weights).all(|(a, b)| (a - b).abs() < 1e-9));
    }
}
