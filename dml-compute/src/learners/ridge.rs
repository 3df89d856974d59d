//! Ridge regression: least squares with a penalty on the size of the weights (Hoerl and Kennard 1970, "Ridge
//! regression: biased estimation for nonorthogonal problems").
//!
//! Numbers are standardised before, and the intercept is not penalised. One round: units sum the moments of their
//! rows, the fold solves. See [`super::gram`].

use dml_core::Params;

use super::gram::{self, GramStats, LeastSquares, LinearModel};
use crate::{
    algorithm::{Algorithm, Domain, Param},
    error::WorkError,
};

/// The kind `ridge`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ridge;

/// The penalty of ridge regression.
pub(super) fn alpha_param() -> Param {
    Param {
        name: "alpha",
        about: "How much the sum of squared weights counts beside the sum of squared errors.",
        domain: Domain::Float { default: 1.0, min: 0.0, max: 1e12 },
    }
}

impl LeastSquares for Ridge {
    fn kind(&self) -> Algorithm {
        let about = "Linear regression that keeps weights small, for features that say much the same.";
        Algorithm { default: true, ..gram::algorithm("ridge", about, vec![alpha_param()]) }
    }

    fn solve(&self, moments: &GramStats, params: &Params) -> Result<LinearModel, WorkError> {
        moments.solve(params.float("alpha"))
    }
}
