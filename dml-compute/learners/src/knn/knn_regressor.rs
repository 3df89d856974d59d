//! k-nearest neighbors regression: predicts the mean target of the nearest training rows.
//!
//! Numeric features are standardized so that they contribute comparably to distances. The model stores the
//! training rows; see [`super::neighbors`] for the size limit and tie-breaking.

use dml_core::{Params, Plan, Task};
use ndarray::{Array1, Array2};

use super::neighbors::{self, Neighbors};
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, Predict, Reduced, Scores, SearchDomain, Shape,
    SizeError, TrainingSize, WorkError, interface::onnx,
};

/// The `knn_regressor` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct KnnRegressor;

impl Learner for KnnRegressor {
    type State = ();
    type Partial = Neighbors;
    type Model = Neighbors;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "knn_regressor",
            about: "k-nearest neighbors regression. Stores all training rows, so it suits only small tables.",
            tasks: vec![Task::Regression],
            params: neighbors::params(),
            default: false,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("n_neighbors", SearchDomain::log_uniform(1.0, 50.0))]
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        neighbors::plan(shape)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        neighbors::memory(size)
    }

    fn check_size(&self, _: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        neighbors::check_size("knn_regressor", size)
    }

    fn prediction_cost(&self, rows: u64, width: usize) -> u64 {
        neighbors::prediction_cost(rows, width)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<Neighbors, WorkError> {
        neighbors::unit(fit, index)
    }

    fn fold(
        &self,
        _: &Fit,
        _: u32,
        (): (),
        partials: Vec<Neighbors>,
    ) -> Result<Reduced<(), Neighbors>, WorkError> {
        neighbors::reduce(partials).map(Reduced::Done)
    }
}

impl Predict for Neighbors {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let values = self.query(x, |nearest| {
            let total_weight: f64 = nearest.iter().map(|(_, weight)| weight).sum();
            nearest.iter().map(|(y, weight)| y * (weight / total_weight)).sum::<f64>()
        });
        Scores::Values(Array1::from_vec(values))
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let (rows, shares) = self.onnx(graph, x);
        Some(graph.weighted_mean(rows, shares, &self.y))
    }
}
