//! Lasso: least squares with an L1 penalty, which sets the weights of weak features to exactly 0 (Tibshirani
//! 1996, "Regression shrinkage and selection via the lasso").
//!
//! Minimizes `|errors|² / 2 rows + alpha * |w|` on standardized features, as scikit-learn does. The intercept
//! is not penalized. Fits in one round whose reduce runs coordinate descent; see [`super::gram`].
//!
//! With `alpha_scale=noise`, the penalty and the noise level are estimated in turn (Sun and Zhang 2012, "Scaled
//! sparse linear regression").

use dml_core::Params;

use super::gram::{self, GramStats, LeastSquares, LinearModel};
use crate::{Algorithm, Domain, Param, SearchDomain, WorkError, interface::learner::Interrupt};

/// The maximum number of estimates of the noise level, and the ratio to the last one from which an estimate is final.
const MAX_NOISE_ESTIMATES: usize = 20;
const CONVERGED_RATIO: f64 = 0.98;

/// The `lasso` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lasso;

/// Returns the hyperparameters for regularization strength and convergence.
pub(crate) fn params() -> [Param; 3] {
    [
        Param {
            name: "alpha",
            about: "Regularization strength, relative to half the mean squared error.",
            domain: Domain::Float { default: 1.0, min: 0.0, max: 1e12 },
        },
        Param {
            name: "max_iter",
            about: "Maximum number of coordinate descent passes over all weights.",
            domain: Domain::Int { default: 1000, min: 1, max: 1_000_000 },
        },
        Param {
            name: "tol",
            about: "Stop when the duality gap falls to this fraction of the target's sum of squares.",
            domain: Domain::Float { default: 1e-4, min: 1e-15, max: 1.0 },
        },
    ]
}

impl LeastSquares for Lasso {
    fn kind(&self) -> Algorithm {
        let about = "Linear regression with L1 regularization, which sets weak features' weights to 0.";
        let mut params = Vec::from(params());
        params.push(Param {
            name: "alpha_scale",
            about: "With noise, alpha is relative to the estimated noise level, so a value near 0.6 suits most tables.",
            domain: Domain::Choice { default: "absolute", choices: &["absolute", "noise"] },
        });
        gram::algorithm("lasso", about, params)
    }

    fn optional_hyperparameters(&self) -> &'static [&'static str] {
        &["alpha_scale"]
    }

    fn search_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("alpha", SearchDomain::log_uniform(1e-4, 100.0))]
    }

    fn solve(
        &self,
        moments: &GramStats,
        params: &Params,
        interrupt: Interrupt,
    ) -> Result<LinearModel, WorkError> {
        let solve = |scale: f64| {
            let l1 = params.float("alpha") * scale;
            moments.solve_elastic_net(l1, 0.0, params.float("tol"), params.int("max_iter"), interrupt)
        };
        if params.text("alpha_scale") != "noise" {
            return solve(1.0);
        }
        let mut scale = moments.noise_penalty(&[]);
        let mut model = solve(scale)?;
        for _ in 1..MAX_NOISE_ESTIMATES {
            let next = moments.noise_penalty(&model.weights);
            if next >= CONVERGED_RATIO * scale {
                break;
            }
            scale = next;
            model = solve(scale)?;
        }
        Ok(model)
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{Task, Value};

    use super::*;
    use crate::testing::{self, noise};

    #[test]
    fn a_penalty_relative_to_the_noise_finds_sparse_effects_in_any_unit() {
        let given =
            testing::params(&[("alpha", Value::Float(0.6)), ("alpha_scale", Value::Text("noise".into()))]);
        for unit in [1e-6, 1e6] {
            let table = testing::block(80, |row| {
                let x = Vec::from_iter((0..150).map(|column| 1.73 * noise(row, column)));
                let y = x[0] + x[1] + x[2] + 0.5 * noise(row, 200);
                (x, unit * y)
            });
            let model = testing::run(&Lasso, &table, &given, Task::Regression, 0).unwrap();
            for (column, weight) in model.weights.iter().enumerate() {
                assert!((weight / unit - f64::from(column < 3)).abs() < 0.25, "{column}: {weight}");
            }
            assert!(model.weights.iter().filter(|weight| **weight != 0.0).count() < 30);
        }
    }
}
