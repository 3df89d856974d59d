//! Generalized linear models with a log link, for targets such as counts, durations or costs (Nelder and
//! Wedderburn 1972, "Generalized linear models"; Jorgensen 1987, "Exponential dispersion models").
//!
//! The variance is proportional to the mean raised to `power`: 1 is Poisson, 2 is gamma, values between them
//! are Tweedie's compound Poisson-gamma, and 3 is inverse Gaussian. Minimizes
//! `mean of deviances / 2 + alpha / 2 * |w|²` on standardized features, as scikit-learn's `TweedieRegressor`
//! does. The intercept is not penalized. Above power 2 the deviance is not convex, so the expected second
//! derivative replaces the observed one (Fisher scoring). See [`super::descent`].

use dml_core::Task;
use ndarray::{Array1, Array2};
use serde::{Deserialize, Serialize};

use super::{
    descent::{self, ConvexObjective, DescentLearner, Loss},
    gram::LinearModel,
    panel::Column,
};
use crate::{
    Algorithm, Domain, Encoding, Fit, Param, Predict, Rows, Scores, SearchDomain, WorkError,
    interface::{
        explain::{self, ExplainError, Explainer, Scale},
        onnx,
    },
};

/// Bound on the magnitude of the log prediction, which keeps predictions finite and nonzero.
const MAX_LOG_PREDICTION: f64 = 700.0;

/// The learner for the `glm` algorithm.
pub const GLM: DescentLearner<GlmModel> = DescentLearner {
    algorithm,
    default_space: || {
        vec![("alpha", SearchDomain::log_uniform(1e-4, 100.0)), ("power", SearchDomain::uniform(1.0, 3.0))]
    },
    outputs: |_| 1,
    // Without features the best prediction is the mean.
    start: |fit| {
        descent::start_from_mean(
            fit,
            |mean| if mean.is_finite() && mean > 0.0 { libm::log(mean) } else { 0.0 },
        )
    },
    objective,
    model: |_, outputs| GlmModel { log: LinearModel::from_outputs(outputs) },
};

/// A log-link model: the prediction is the exponential of a linear function.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GlmModel {
    /// The linear predictor, which is the log of the expected target.
    pub log: LinearModel,
}

/// Half the Tweedie deviance, without the terms that depend only on the target.
struct Deviance {
    power: f64,
}

/// Builds the objective from the hyperparameters.
fn objective(fit: &Fit) -> ConvexObjective {
    let power = fit.params.float("power");
    // Gradients shrink with the scale of the targets, so tighten the tolerance for small targets.
    let mean = fit.rows.target().map_or(1.0, |target| target.mean);
    let tol_scale = if mean > 0.0 { libm::pow(mean, 2.0 - power).min(1.0) } else { 1.0 };
    ConvexObjective {
        kind: "glm",
        loss: Box::new(Deviance { power }),
        l1: 0.0,
        l2: fit.params.float("alpha"),
        per_row: true,
        tol: fit.params.float("tol") * tol_scale,
        relative: false,
        max_iter: fit.params.int("max_iter"),
    }
}

/// Returns the algorithm's name, tasks, hyperparameters and properties.
fn algorithm() -> Algorithm {
    let [max_iter, tol] = descent::params();
    Algorithm {
        name: "glm",
        about: "Generalized linear model with a log link, for targets such as counts, durations or costs.",
        tasks: vec![Task::Regression],
        params: vec![
            Param {
                name: "power",
                about: "Tweedie variance power: 1 is Poisson, 2 is gamma, and values between are compound Poisson-gamma.",
                domain: Domain::Float { default: 1.0, min: 1.0, max: 3.0 },
            },
            Param {
                name: "alpha",
                about: "L2 regularization strength, relative to half the mean deviance.",
                domain: Domain::Float { default: 1.0, min: 0.0, max: 1e12 },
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

/// Returns the prediction whose logarithm is `log`.
pub(crate) fn inverse_link(log: f64) -> f64 {
    libm::exp(log.clamp(-MAX_LOG_PREDICTION, MAX_LOG_PREDICTION))
}

impl Predict for GlmModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let values = self.log.predict_values(x).into_iter().map(inverse_link);
        Scores::Values(Array1::from_iter(values))
    }

    fn importance(&self) -> Option<Vec<f64>> {
        self.log.importance()
    }

    fn linear_scores(&self) -> Option<Vec<(&[f64], f64)>> {
        self.log.linear_scores()
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        explain::linear::background(rows)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        explain::linear::explainer(Scale::LogValue, [(&self.log.weights[..], self.log.intercept)], background)
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let sums = graph.affine(x, &[&self.log.weights], &[self.log.intercept]);
        let logs = graph.clamp_scores(
            sums,
            &[self.log.intercept.clamp(-MAX_LOG_PREDICTION, MAX_LOG_PREDICTION)],
            MAX_LOG_PREDICTION,
        );
        Some(graph.node("Exp", &[logs], &[]))
    }
}

impl Loss for Deviance {
    fn outputs(&self) -> usize {
        1
    }

    fn coupled(&self) -> bool {
        false
    }

    /// Evaluates `m^(2-p) / (2-p) - y m^(1-p) / (1-p)`, where `m` is the exponential of the output. A term
    /// whose denominator is 0 is replaced by its limit.
    fn at(&self, y: &[f64], scores: &mut [Column], curvature: &mut [Column]) -> f64 {
        let two_minus_p = 2.0 - self.power;
        let one_minus_p = 1.0 - self.power;
        let mut loss = 0.0;
        for (row, y) in y.iter().enumerate() {
            let log = scores[0][row];
            let mean_term = libm::exp(two_minus_p * log);
            let target_term = y * libm::exp(one_minus_p * log);
            loss += if two_minus_p == 0.0 { log } else { mean_term / two_minus_p };
            loss -= if one_minus_p == 0.0 { y * log } else { target_term / one_minus_p };
            scores[0][row] = mean_term - target_term;
            if let Some(curvature) = curvature.first_mut() {
                curvature[row] = if two_minus_p < 0.0 {
                    mean_term
                } else {
                    two_minus_p * mean_term - one_minus_p * target_term
                };
            }
        }
        loss
    }

    fn refuses(&self, y: f64) -> Option<String> {
        let power = self.power;
        if self.power >= 2.0 {
            (y <= 0.0).then(|| {
                format!("glm with power {power} requires positive targets; lower the power or remove the row")
            })
        } else {
            (y < 0.0).then(|| {
                format!("glm with power {power} requires non-negative targets; choose another algorithm")
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use dml_core::Value;

    use super::*;
    use crate::testing;

    /// Rates, such as events per day or per kilometer, can be tiny and must fit equally well.
    #[test]
    fn fit_is_independent_of_target_scale() {
        for unit in [1.0, 1e-6] {
            let row = |row| (vec![testing::noise(row, 0)], unit * libm::exp(testing::noise(row, 0)));
            let block = testing::block(500, row);
            let unpenalized = testing::params(&[("alpha", Value::Float(0.0))]);
            let weight =
                testing::run(&GLM, &block, &unpenalized, Task::Regression, 0).unwrap().log.weights[0];
            assert!((weight - 1.0).abs() < 1e-3, "in units of {unit}: {weight}");
        }
    }
}
