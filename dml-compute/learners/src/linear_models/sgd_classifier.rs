//! Linear classification by stochastic gradient descent: a support vector machine (`loss` hinge) or logistic
//! regression (log_loss). Multiclass problems use one-vs-rest; binary problems have one output.
//!
//! Follows scikit-learn's `SGDClassifier` with the `optimal` learning rate on standardized features, except
//! that the row order differs and all classes stop together. Softmax turns scores into probabilities and
//! preserves their order. For binary log_loss this is the logistic function; otherwise the probabilities are
//! not calibrated. See [`super::sgd`].

use dml_core::Task;

use super::{
    sgd::{self, RowLoss, SgdLearner},
    softmax::{Softmax, outputs},
};
use crate::{Algorithm, Domain, Encoding, Fit, Param};

/// The learner for the `sgd_classifier` algorithm.
pub const SGD_CLASSIFIER: SgdLearner<Softmax> =
    SgdLearner { algorithm, outputs, loss: |fit| Box::new(MarginLoss::new(fit)), model: Softmax::from_fit };

/// Hinge or log loss, weighted by class. In one-vs-rest, negative rows have weight 1, as in scikit-learn.
struct MarginLoss {
    weights: Vec<f64>,
    is_log_loss: bool,
    alpha: f64,
    /// Offset `t0` of the learning rate schedule.
    t0: f64,
}

/// Returns the algorithm's name, tasks, hyperparameters and properties.
fn algorithm() -> Algorithm {
    Algorithm {
        name: "sgd_classifier",
        about: "Linear classifier trained by stochastic gradient descent; fast on tables of any length.",
        tasks: vec![Task::Classification],
        params: {
            let mut params = vec![Param {
                name: "loss",
                about: "Loss function: hinge for a support vector machine, log_loss for logistic regression.",
                domain: Domain::Choice { default: "hinge", choices: &["hinge", "log_loss"] },
            }];
            params.extend(sgd::params());
            params.push(Param::class_weight());
            params
        },
        default: false,
        parallel: false,
        deterministic: true,
        exportable: vec!["native", "json", "onnx"],
        encoding: Encoding::Dense,
    }
}

impl MarginLoss {
    fn new(fit: &Fit) -> Self {
        let alpha = fit.params.float("alpha");
        // Bottou's heuristic: the initial learning rate is the expected magnitude of the weights.
        let initial_rate = (1.0 / alpha.sqrt()).sqrt();
        let is_log_loss = fit.params.text("loss") == "log_loss";
        Self { weights: fit.class_weights(), is_log_loss, alpha, t0: 1.0 / (initial_rate * alpha) }
    }
}

impl RowLoss for MarginLoss {
    fn at(&self, output: usize, value: f64, y: f64) -> (f64, f64) {
        let class = y as usize;
        let first = self.weights.len() - outputs(self.weights.len());
        let is_positive = class == first + output;
        let sign = if is_positive { 1.0 } else { -1.0 };
        let margin = sign * value;
        let weight = if is_positive || first > 0 { self.weights[class] } else { 1.0 };
        if !self.is_log_loss {
            return if margin < 1.0 { (weight * (1.0 - margin), -sign * weight) } else { (0.0, 0.0) };
        }
        // Use the form whose exponential is at most 1, to avoid overflow.
        let exp_neg_abs = libm::exp(-margin.abs());
        let loss = libm::log1p(exp_neg_abs) + (-margin).max(0.0);
        let error_probability =
            if margin > 0.0 { exp_neg_abs / (1.0 + exp_neg_abs) } else { 1.0 / (1.0 + exp_neg_abs) };
        (weight * loss, -sign * weight * error_probability)
    }

    fn rate(&self, step: u64) -> f64 {
        1.0 / (self.alpha * (self.t0 + step as f64 - 1.0))
    }
}
