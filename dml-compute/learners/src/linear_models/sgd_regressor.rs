//! Linear regression by stochastic gradient descent on the squared error.
//!
//! Follows scikit-learn's `SGDRegressor` with the `invscaling` learning rate, `eta0 / step^power_t`, on
//! standardized features, except that the row order differs. `tol` is in squared target units. See
//! [`super::sgd`].

use dml_core::Task;

use super::{
    gram::LinearModel,
    sgd::{self, RowLoss, SgdLearner},
};
use crate::{Algorithm, Domain, Encoding, Fit, Param};

/// The learner for the `sgd_regressor` algorithm.
pub const SGD_REGRESSOR: SgdLearner<LinearModel> = SgdLearner {
    algorithm,
    outputs: |_| 1,
    loss: |fit| Box::new(SquaredError::new(fit)),
    model: |_, outputs| LinearModel::from_outputs(outputs),
};

/// Half the squared error.
struct SquaredError {
    eta0: f64,
    power_t: f64,
}

/// Returns the algorithm's name, tasks, hyperparameters and properties.
fn algorithm() -> Algorithm {
    Algorithm {
        name: "sgd_regressor",
        about: "Linear regression trained by stochastic gradient descent; fast on tables of any length.",
        tasks: vec![Task::Regression],
        params: {
            let mut params = sgd::params();
            params.push(Param {
                name: "eta0",
                about: "Initial learning rate.",
                domain: Domain::Float { default: 0.01, min: 1e-12, max: 1e3 },
            });
            params.push(Param {
                name: "power_t",
                about: "Exponent of the learning rate decay: eta0 / step^power_t.",
                domain: Domain::Float { default: 0.25, min: 0.0, max: 10.0 },
            });
            params
        },
        default: false,
        parallel: false,
        deterministic: true,
        exportable: vec!["native", "json", "onnx"],
        encoding: Encoding::Dense,
    }
}

impl SquaredError {
    fn new(fit: &Fit) -> Self {
        Self { eta0: fit.params.float("eta0"), power_t: fit.params.float("power_t") }
    }
}

impl RowLoss for SquaredError {
    fn at(&self, _: usize, value: f64, y: f64) -> (f64, f64) {
        let error = value - y;
        (0.5 * error * error, error)
    }

    fn rate(&self, step: u64) -> f64 {
        self.eta0 / libm::pow(step as f64, self.power_t)
    }
}
