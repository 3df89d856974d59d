//! Elastic net: least squares with L1 and L2 penalties, which keeps or drops correlated features together
//! (Zou and Hastie 2005, "Regularization and variable selection via the elastic net").
//!
//! Minimizes `|errors|² / 2 rows + alpha * (l1_ratio * |w| + (1 - l1_ratio) / 2 * |w|²)` on standardized
//! features, as scikit-learn does. The intercept is not penalized. Fits in one round; see [`super::gram`].

use dml_core::Params;

use super::{
    gram::{self, GramStats, LeastSquares, LinearModel},
    lasso,
};
use crate::{Algorithm, Domain, Param, SearchDomain, WorkError, interface::learner::Interrupt};

/// The `elastic_net` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct ElasticNet;

impl LeastSquares for ElasticNet {
    fn kind(&self) -> Algorithm {
        let about = "Linear regression with L1 and L2 regularization: drops weak features and keeps correlated ones together.";
        let [alpha, max_iter, tol] = lasso::params();
        let l1_ratio = Param {
            name: "l1_ratio",
            about: "Fraction of the penalty that is L1; the rest is L2.",
            domain: Domain::Float { default: 0.5, min: 0.0, max: 1.0 },
        };
        gram::algorithm("elastic_net", about, vec![alpha, l1_ratio, max_iter, tol])
    }

    fn search_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![
            ("alpha", SearchDomain::log_uniform(1e-4, 10.0)),
            ("l1_ratio", SearchDomain::uniform(0.05, 0.95)),
        ]
    }

    fn solve(
        &self,
        moments: &GramStats,
        params: &Params,
        interrupt: Interrupt,
    ) -> Result<LinearModel, WorkError> {
        let alpha = params.float("alpha");
        let ratio = params.float("l1_ratio");
        let l1 = alpha * ratio;
        let l2 = alpha * (1.0 - ratio);
        moments.solve_elastic_net(l1, l2, params.float("tol"), params.int("max_iter"), interrupt)
    }
}
