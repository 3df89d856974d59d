//! Linear support vector regression with squared epsilon-insensitive loss.
//!
//! Minimizes `|w|² / 2 + C * sum of max(0, |error| - epsilon)²`. This matches scikit-learn's `LinearSVR` with
//! the loss `squared_epsilon_insensitive`, except that the intercept is not penalized. Newton's method
//! converges although the second derivative is discontinuous (Ho and Lin 2012, "Large-scale linear support
//! vector regression"). See [`super::descent`].

use dml_core::Task;

use super::{
    descent::{self, ConvexObjective, DescentLearner, Loss},
    gram::LinearModel,
    linear_svm,
    panel::Column,
};
use crate::{Algorithm, Domain, Encoding, Fit, Param, SearchDomain};

/// The learner for the `linear_svr` algorithm.
pub const LINEAR_SVR: DescentLearner<LinearModel> = DescentLearner {
    algorithm,
    default_space: || vec![("C", SearchDomain::log_uniform(1e-3, 100.0))],
    outputs: |_| 1,
    // Start at the mean, because the targets may be far from 0.
    start: |fit| descent::start_from_mean(fit, |mean| if mean.is_finite() { mean } else { 0.0 }),
    objective,
    model: |_, outputs| LinearModel::from_outputs(outputs),
};

/// The squared amount by which the absolute error exceeds `epsilon`.
struct SquaredEpsilonInsensitive {
    epsilon: f64,
}

/// Builds the objective from the hyperparameters.
fn objective(fit: &Fit) -> ConvexObjective {
    ConvexObjective {
        kind: "linear_svr",
        loss: Box::new(SquaredEpsilonInsensitive { epsilon: fit.params.float("epsilon") }),
        l1: 0.0,
        l2: 1.0 / fit.params.float("C"),
        per_row: false,
        tol: fit.params.float("tol"),
        relative: true,
        max_iter: fit.params.int("max_iter"),
    }
}

/// Returns the algorithm's name, tasks, hyperparameters and properties.
fn algorithm() -> Algorithm {
    let [max_iter, tol] = descent::params();
    Algorithm {
        name: "linear_svr",
        about: "Linear support vector regression: ignores errors up to epsilon and penalizes the squared excess.",
        tasks: vec![Task::Regression],
        params: vec![
            linear_svm::c_param(),
            Param {
                name: "epsilon",
                about: "Largest error that incurs no loss, in the target's units.",
                domain: Domain::Float { default: 0.0, min: 0.0, max: 1e12 },
            },
            max_iter,
            tol,
        ],
        default: false,
        parallel: true,
        deterministic: true,
        exportable: vec!["native", "json", "onnx"],
        encoding: Encoding::Dense,
    }
}

impl Loss for SquaredEpsilonInsensitive {
    fn outputs(&self) -> usize {
        1
    }

    fn coupled(&self) -> bool {
        false
    }

    fn at(&self, y: &[f64], scores: &mut [Column], curvature: &mut [Column]) -> f64 {
        let mut loss = 0.0;
        for (row, y) in y.iter().enumerate() {
            let error = scores[0][row] - y;
            let excess = (error.abs() - self.epsilon).max(0.0);
            loss += excess * excess;
            scores[0][row] = 2.0 * excess * error.signum();
            if let Some(curvature) = curvature.first_mut() {
                curvature[row] = if excess > 0.0 { 2.0 } else { 0.0 };
            }
        }
        loss
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Predict,
        testing::{block, params, run, values},
    };

    /// Some units, such as farads or moles per liter, give tiny targets.
    #[test]
    fn targets_may_be_tiny() {
        let table = block(100, |row| (vec![row as f64 / 50.0 - 1.0], 1e-10 * row as f64));
        let model = run(&LINEAR_SVR, &table, &params(&[]), Task::Regression, 0).unwrap();
        let errors = values(model.predict(&table.x)) - &table.y;
        assert!(errors.iter().all(|error| error.abs() < 1e-9), "{errors}");
    }
}
