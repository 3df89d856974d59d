//! Lasso: least squares with an L1 penalty, which sets the weights of weak features to exactly 0 (Tibshirani
//! 1996, "Regression shrinkage and selection via the lasso").
//!
//! Minimizes `|errors|² / 2 rows + alpha * |w|` on standardized features, as scikit-learn does. The intercept
//! is not penalized. Fits in one round whose reduce runs coordinate descent; see [`super::gram`].

use dml_core::Params;

use super::gram::{self, GramStats, LeastSquares, LinearModel};
use crate::{
    algorithm::{Algorithm, Domain, Param},
    error::WorkError,
    learner::Interrupt,
    plan::SearchDomain,
};

/// The `lasso` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lasso;

/// Returns the hyperparameters for regularization strength and convergence.
pub(super) fn params() -> [Param; 3] {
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
        gram::algorithm("lasso", about, params().into())
    }

    fn search_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("alpha", SearchDomain::log_uniform(1e-4, 100.0))]
    }

    fn solve(&self, moments: &GramStats, params: &Params) -> Result<LinearModel, WorkError> {
        self.try_solve(moments, params, Interrupt::NEVER)
    }

    fn try_solve(
        &self,
        moments: &GramStats,
        params: &Params,
        interrupt: Interrupt,
    ) -> Result<LinearModel, WorkError> {
        moments.try_solve_elastic_net(
            params.float("alpha"),
            0.0,
            params.float("tol"),
            params.int("max_iter"),
            interrupt,
        )
    }
}
