//! Linear classification by stochastic gradient descent: a support vector machine (`loss` hinge) or logistic regression
//! (log_loss), a class at a time against the others (two classes share one), the class with the greatest value wins.
//!
//! As scikit-learn's `SGDClassifier` with its `optimal` rates, on standardised features, but for the order of the rows, and
//! the descent of all classes ends together. Values are made into probabilities by the softmax, which keeps their order;
//! for two classes and log_loss it is the logistic function, else they are not calibrated. See [`super::sgd`].

use dml_core::Task;

use super::{
    sgd::{self, RowLoss, SgdLearner},
    softmax::{Softmax, outputs},
};
use crate::{
    algorithm::{Algorithm, Domain, Encoding, Param},
    learner::Fit,
};

/// The learner of the kind `sgd_classifier`.
pub const SGD_CLASSIFIER: SgdLearner<Softmax> =
    SgdLearner { algorithm, outputs, loss: |fit| Box::new(MarginLoss::new(fit)), model: Softmax::from_fit };

/// The loss of a margin, times the weight of the row's class; that of the others together is 1, as in scikit-learn.
struct MarginLoss {
    weights: Vec<f64>,
    log: bool,
    alpha: f64,
    /// As if so many rows had been seen before the first.
    ahead: f64,
}

/// Its name, tasks, parameters and properties.
fn algorithm() -> Algorithm {
    Algorithm {
        name: "sgd_classifier",
        about: "Linear classifier that learns row by row: from tables of any length, quickly.",
        tasks: vec![Task::Classification],
        params: {
            let mut params = vec![Param {
                name: "loss",
                about: "hinge: a support vector machine; log_loss: logistic regression.",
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
        // The first step is as long as weights are wont to be (Bottou's heuristic).
        let first = (1.0 / alpha.sqrt()).sqrt();
        let log = fit.params.text("loss") == "log_loss";
        Self { weights: fit.class_weights(), log, alpha, ahead: 1.0 / (first * alpha) }
    }
}

impl RowLoss for MarginLoss {
    fn at(&self, output: usize, value: f64, y: f64) -> (f64, f64) {
        let (class, first) = (y as usize, self.weights.len() - outputs(self.weights.len()));
        let is_it = class == first + output;
        let sign = if is_it { 1.0 } else { -1.0 };
        let (margin, weight) = (sign * value, if is_it || first > 0 { self.weights[class] } else { 1.0 });
        if !self.log {
            return if margin < 1.0 { (weight * (1.0 - margin), -sign * weight) } else { (0.0, 0.0) };
        }
        // Of the two forms the one whose exponential is at most 1.
        let small = libm::exp(-margin.abs());
        let loss = libm::log1p(small) + (-margin).max(0.0);
        let chance = if margin > 0.0 { small / (1.0 + small) } else { 1.0 / (1.0 + small) };
        (weight * loss, -sign * weight * chance)
    }

    fn rate(&self, step: u64) -> f64 {
        1.0 / (self.alpha * (self.ahead + step as f64 - 1.0))
    }
}
