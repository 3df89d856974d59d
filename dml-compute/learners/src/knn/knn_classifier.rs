//! k-nearest neighbors classification: predicts each class's share of the nearest training rows.
//!
//! Numeric features are standardized so that they contribute comparably to distances. The model stores the
//! training rows; see [`super::neighbors`] for the size limit and tie-breaking.

use dml_core::{Params, Plan, Task};
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use super::neighbors::{self, Neighbors};
use crate::{
    Algorithm, Encoding, Fit, FitMemory, FitSize, Learner, Predict, Reduced, Scores, SearchDomain, Shape,
    SizeError, TrainingSize, WorkError, interface::onnx,
};

/// The `knn_classifier` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct KnnClassifier;

/// A k-nearest neighbors classifier.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawKnnClassifierModel")]
pub struct KnnClassifierModel {
    /// Number of classes.
    pub classes: usize,
    /// The training rows and their class indices.
    pub rows: Neighbors,
}

/// The deserialized fields, before validation.
#[derive(Deserialize)]
struct RawKnnClassifierModel {
    classes: usize,
    rows: Neighbors,
}

impl TryFrom<RawKnnClassifierModel> for KnnClassifierModel {
    type Error = &'static str;

    fn try_from(RawKnnClassifierModel { classes, rows }: RawKnnClassifierModel) -> Result<Self, Self::Error> {
        let is_valid = rows.y.iter().all(|class| (0.0..classes as f64).contains(class));
        if is_valid { Ok(Self { classes, rows }) } else { Err("a row's class index is out of range") }
    }
}

impl Learner for KnnClassifier {
    type State = ();
    type Partial = Neighbors;
    type Model = KnnClassifierModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "knn_classifier",
            about: "k-nearest neighbors classifier. Stores all training rows, so it suits only small tables.",
            tasks: vec![Task::Classification],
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
        neighbors::check_size("knn_classifier", size)
    }

    fn prediction_cost(&self, rows: u64, width: usize) -> u64 {
        neighbors::prediction_cost(rows, width)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        fit.require_two_classes("knn_classifier")
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<Neighbors, WorkError> {
        neighbors::unit(fit, index)
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<Neighbors>,
    ) -> Result<Reduced<(), KnnClassifierModel>, WorkError> {
        let classes = fit.classes;
        neighbors::reduce(partials).map(|rows| Reduced::Done(KnnClassifierModel { classes, rows }))
    }
}

impl Predict for KnnClassifierModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let votes = self.rows.query(x, |nearest| {
            let total_weight: f64 = nearest.iter().map(|(_, weight)| weight).sum();
            let mut shares = vec![0.0; self.classes];
            nearest.iter().for_each(|(class, weight)| shares[*class as usize] += weight / total_weight);
            shares
        });
        let shape = (votes.len(), self.classes);
        Scores::Probabilities(
            Array2::from_shape_vec(shape, votes.concat()).expect("one probability per class"),
        )
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let (rows, shares) = self.rows.onnx(graph, x);
        let labels: Vec<i64> = self.rows.y.iter().map(|class| *class as i64).collect();
        Some(graph.votes(rows, shares, &labels, self.classes))
    }
}
