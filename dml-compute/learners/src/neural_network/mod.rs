//! The `neural_network` algorithm: a multilayer perceptron for tables.
//!
//! From RealMLP (Holzmüller, Grinsztajn and Steinwart 2024, "Better by default: strong pre-tuned MLPs and boosted trees
//! on tabular data") it takes robust scaling with smooth clipping, periodic embeddings, learning rates that depend on a
//! layer's width, and clipped outputs. It trains in single precision, and predicts in double precision.

mod explain;
mod kernels;
mod model;
mod network;
mod optimizer;
mod scaling;
#[cfg(test)]
mod tests;
mod train;

use dml_core::{Params, Plan, Task};

use self::{model::NetworkModel, network::EMBEDDING_WIDTH, scaling::MAX_EMBEDDED};
use crate::{
    Algorithm, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, Reduced, SearchDomain, Shape,
    WorkError, interface::memory::GROWTH,
};

/// The name of the algorithm.
#[doc(hidden)]
pub const NETWORK: &str = "neural_network";

const MAX_LAYERS: usize = 4;
const MAX_UNITS: usize = 1024;
/// The number of rows that pass through the network together, except in a training step.
const PREDICTION_ROWS: usize = 64;

pub(crate) struct NeuralNetwork;

/// Returns an upper bound on the inputs of the first layer.
fn max_inputs(width: usize) -> f64 {
    width as f64 + (EMBEDDING_WIDTH * width.min(MAX_EMBEDDED)) as f64
}

/// Returns an upper bound on the parameters of the dense layers, which is also their multiplications per row.
#[doc(hidden)]
pub fn dense_parameters(params: &Params, width: usize, classes: usize) -> f64 {
    let units = params.int("hidden_units") as f64;
    let inner = (params.int("hidden_layers") - 1) as f64 * units;
    (max_inputs(width) + 1.0) * units + (units + 1.0) * (inner + classes.max(1) as f64)
}

fn hyperparameters() -> Vec<Param> {
    let count =
        |name, default, max, about| Param { name, about, domain: Domain::Int { default, min: 1, max } };
    let float =
        |name, default, min, max, about| Param { name, about, domain: Domain::Float { default, min, max } };
    vec![
        count("hidden_units", 64, MAX_UNITS as i64, "Number of units in each hidden layer."),
        count("hidden_layers", 2, MAX_LAYERS as i64, "Number of hidden layers."),
        count("max_iter", 50, 10_000, "Number of epochs over which the learning rate falls to 0."),
        float("learning_rate", 0.2, 1e-4, 1.0, "Peak learning rate, before it is scaled for each layer."),
        float(
            "frequency_scale",
            1.0,
            0.0,
            100.0,
            "Initial frequency of numeric embeddings; 0 disables them.",
        ),
        float("dropout", 0.1, 0.0, 0.9, "Share of the hidden units that is dropped for each training row."),
        float(
            "weight_decay",
            0.03,
            0.0,
            1.0,
            "Decay of the weights per step, relative to the learning rate.",
        ),
        count("batch_size", 64, 1024, "Number of rows per step."),
        float(
            "validation_fraction",
            0.1,
            0.0,
            0.5,
            "Share of rows held out for early stopping; 0 disables it.",
        ),
        count("n_iter_no_change", 25, 10_000, "Number of epochs without improvement that stops the fit."),
        Param::class_weight(),
    ]
}

impl Learner for NeuralNetwork {
    type State = ();
    type Partial = NetworkModel;
    type Model = NetworkModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: NETWORK,
            about: "Multilayer perceptron with numeric embeddings; runs on one thread.",
            tasks: vec![Task::Regression, Task::Classification],
            params: hyperparameters(),
            default: false,
            parallel: false,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
        }
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![
            ("learning_rate", SearchDomain::log_uniform(0.03, 0.4)),
            ("frequency_scale", SearchDomain::log_uniform(0.1, 5.0)),
            ("dropout", SearchDomain::uniform(0.0, 0.4)),
            ("weight_decay", SearchDomain::log_uniform(0.002, 0.1)),
        ]
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        // These are counts of 8-byte values, so a single-precision number counts half.
        let width = size.width as f64;
        let embeddings = 64.0 * size.width.min(MAX_EMBEDDED) as f64;
        let parameters = dense_parameters(params, size.width, size.shape.classes) + embeddings + 2.0 * width;
        let table = size.shape.rows as f64 * (width / 2.0 + 5.0 * GROWTH);
        let reading = size.sample_bytes() as f64 / 8.0 + size.part_values();
        let hidden = (params.int("hidden_units") * params.int("hidden_layers")) as f64;
        let units = max_inputs(size.width) + embeddings / 16.0 + hidden + size.shape.classes as f64;
        let batch = 3.0 * units * params.int("batch_size").max(PREDICTION_ROWS as i64) as f64;
        FitMemory::from_values(table + reading + batch + 5.0 * parameters, 2.0 * parameters)
            .with_parameters((4.0 * parameters + 8.0 * width) as u64)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        match fit.task {
            Task::Regression => Ok(()),
            Task::Classification => fit.require_two_classes(NETWORK),
        }
    }

    fn unit(&self, fit: &Fit, _: u32, _: u32, (): &()) -> Result<NetworkModel, WorkError> {
        train::train(fit)
    }

    fn fold(
        &self,
        _: &Fit,
        _: u32,
        (): (),
        partials: Vec<NetworkModel>,
    ) -> Result<Reduced<(), NetworkModel>, WorkError> {
        let missing = || WorkError::Input(format!("{NETWORK} expects one work unit"));
        partials.into_iter().next().map(Reduced::Done).ok_or_else(missing)
    }
}
