//! Ridge regression: least squares with an L2 penalty (Hoerl and Kennard 1970, "Ridge regression: biased
//! estimation for nonorthogonal problems").
//!
//! Numeric features are standardized and the intercept is not penalized. Fits in one round; see
//! [`super::gram`].

use dml_core::Params;

use super::gram::{self, GramStats, LeastSquares, LinearModel};
use crate::{Algorithm, Domain, Param, SearchDomain, WorkError, interface::learner::Interrupt};

/// The `ridge` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ridge;

/// Returns the `alpha` hyperparameter of ridge regression.
pub(super) fn alpha_param() -> Param {
    Param {
        name: "alpha",
        about: "L2 regularization strength, relative to the sum of squared errors.",
        domain: Domain::Float { default: 1.0, min: 0.0, max: 1e12 },
    }
}

impl LeastSquares for Ridge {
    fn kind(&self) -> Algorithm {
        let about = "Linear regression with L2 regularization; suits correlated features.";
        Algorithm { default: true, ..gram::algorithm("ridge", about, vec![alpha_param()]) }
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
        moments.solve(params.float("alpha"), interrupt)
    }
}
