//! Linear support vector machine with squared hinge loss. Multiclass problems use one-vs-rest; binary
//! problems have one output.
//!
//! Minimizes `|w|² / 2 + C * sum of max(0, 1 - t f)²`, where t is 1 for rows of the class and -1 otherwise.
//! This matches scikit-learn's `LinearSVC`, except that the intercept is not penalized. Newton's method with
//! backtracking converges although the second derivative is discontinuous (Keerthi and DeCoste 2005, "A
//! modified finite Newton method for fast solution of large scale linear SVMs"). Softmax turns scores into
//! probabilities, which keep their order but are not calibrated. See [`super::descent`].

use dml_core::Task;

use super::{
    descent::{self, ConvexObjective, DescentLearner, Loss},
    panel::Column,
    softmax::{Softmax, outputs},
};
use crate::{Algorithm, Domain, Encoding, Fit, Param, SearchDomain};

/// The learner for the `linear_svm` algorithm.
pub const LINEAR_SVM: DescentLearner<Softmax> = DescentLearner {
    algorithm,
    default_space: || vec![("C", SearchDomain::log_uniform(1e-3, 100.0))],
    outputs,
    start: Softmax::zeros,
    objective,
    model: Softmax::from_fit,
};

/// Squared hinge loss, weighted by class. In one-vs-rest, negative rows have weight 1, as in scikit-learn.
struct SquaredHinge {
    weights: Vec<f64>,
}

/// Builds the objective from the hyperparameters.
fn objective(fit: &Fit) -> ConvexObjective {
    let weights = fit.class_weights();
    let tol = descent::classification_tol(fit, &weights);
    ConvexObjective {
        kind: "linear_svm",
        loss: Box::new(SquaredHinge { weights }),
        l1: 0.0,
        l2: 1.0 / fit.params.float("C"),
        per_row: false,
        tol,
        relative: false,
        max_iter: fit.params.int("max_iter"),
    }
}

/// Returns the `C` hyperparameter, the inverse regularization strength.
pub(super) fn c_param() -> Param {
    Param {
        name: "C",
        about: "Inverse regularization strength: larger values fit the training data more closely.",
        domain: Domain::Float { default: 1.0, min: 1e-9, max: 1e9 },
    }
}

/// Returns the algorithm's name, tasks, hyperparameters and properties.
fn algorithm() -> Algorithm {
    let [max_iter, tol] = descent::params();
    Algorithm {
        name: "linear_svm",
        about: "Linear support vector machine: separates classes with a maximum-margin hyperplane.",
        tasks: vec![Task::Classification],
        params: vec![c_param(), Param::class_weight(), max_iter, tol],
        default: false,
        parallel: true,
        deterministic: true,
        exportable: vec!["native", "json", "onnx"],
        encoding: Encoding::Dense,
    }
}

impl Loss for SquaredHinge {
    fn outputs(&self) -> usize {
        outputs(self.weights.len())
    }

    fn coupled(&self) -> bool {
        false
    }

    fn at(&self, y: &[f64], scores: &mut [Column], curvature: &mut [Column]) -> f64 {
        let first = self.weights.len() - scores.len();
        let mut loss = 0.0;
        for (k, column) in scores.iter_mut().enumerate() {
            for (row, class) in y.iter().enumerate() {
                let is_positive = *class as usize == first + k;
                let sign = if is_positive { 1.0 } else { -1.0 };
                let weight = if is_positive || first > 0 { self.weights[*class as usize] } else { 1.0 };
                let slack = (1.0 - sign * column[row]).max(0.0);
                loss += weight * slack * slack;
                column[row] = -2.0 * sign * weight * slack;
                if let Some(curvature) = curvature.get_mut(k) {
                    curvature[row] = if slack > 0.0 { 2.0 * weight } else { 0.0 };
                }
            }
        }
        loss
    }
}
