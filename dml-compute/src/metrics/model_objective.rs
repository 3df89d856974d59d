//! What a regression model's predictions estimate, and the loss by which they must therefore be evaluated.

use dml_core::{Effort, Metric, Params, Recipe, Value};
use serde::{Deserialize, Serialize};

use super::{DEFAULT_TWEEDIE_POWER, objective::ObjectiveLoss};

/// The objective of a trained or an imported model. The default is the squared error, which also stands for a classifier
/// and a forecaster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ModelObjective {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) loss: Option<ObjectiveLoss>,
    /// Another library's name for an objective that DML lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    foreign: Option<String>,
}

impl ModelObjective {
    /// Returns the objective that an ensemble's members share, or else that of the model's own hyperparameters.
    pub(crate) fn of_trained<'a>(params: &Params, members: impl Iterator<Item = &'a Params>) -> Self {
        let mut losses = members.map(trained_loss);
        let shared = losses.next().flatten().filter(|first| losses.all(|loss| loss == Some(*first)));
        Self { loss: shared.or_else(|| trained_loss(params)), foreign: None }
    }

    /// Returns another library's objective. `level` finds its quantile or its power.
    pub(crate) fn of_library(name: &str, level: impl Fn() -> Option<f64>) -> Self {
        let foreign = |name: String| Self { loss: None, foreign: Some(name) };
        let loss = match name {
            "regression" | "reg:squarederror" | "reg:linear" | "RMSE" => return Self::default(),
            // Robust losses estimate nearly the mean, and the cross entropy estimates that of a share.
            "huber"
            | "fair"
            | "reg:pseudohubererror"
            | "Huber"
            | "LogCosh"
            | "reg:logistic"
            | "cross_entropy"
            | "xentropy" => return Self::default(),
            "regression_l1" | "reg:absoluteerror" | "MAE" => ObjectiveLoss::Absolute,
            "mape" | "MAPE" => ObjectiveLoss::Percentage,
            "reg:squaredlogerror" => ObjectiveLoss::SquaredLog,
            "poisson" | "count:poisson" | "Poisson" => ObjectiveLoss::Deviance { power: 1.0 },
            "gamma" | "reg:gamma" => ObjectiveLoss::Deviance { power: 2.0 },
            // Every power estimates the mean, so the nearest one that DML has will do.
            "tweedie" | "reg:tweedie" | "Tweedie" => {
                ObjectiveLoss::Deviance { power: level().unwrap_or(DEFAULT_TWEEDIE_POWER).clamp(1.01, 1.99) }
            }
            "quantile" | "reg:quantileerror" | "Quantile" => {
                match level().filter(|level| (1e-9..1.0).contains(level)) {
                    Some(quantile) => ObjectiveLoss::Pinball { quantile },
                    None => return foreign(format!("{name} with an unknown level")),
                }
            }
            _ => return foreign(name.into()),
        };
        Self { loss: Some(loss), foreign: None }
    }

    /// Returns the name of an objective that DML can neither train for nor evaluate.
    pub fn foreign(&self) -> Option<&str> {
        self.foreign.as_deref()
    }

    /// Returns the metric of the loss, unless that is the squared error or foreign.
    pub fn metric(&self) -> Option<Metric> {
        self.loss.map(ObjectiveLoss::metric)
    }

    /// Describes what a prediction estimates. Models with equal descriptions can replace each other.
    pub fn estimate(&self) -> String {
        match (&self.foreign, self.loss) {
            (Some(name), _) => format!("the score of the objective {name}"),
            (None, None | Some(ObjectiveLoss::Deviance { .. })) => "the mean".into(),
            (None, Some(ObjectiveLoss::Absolute | ObjectiveLoss::Pinball { quantile: 0.5 })) => {
                "the median".into()
            }
            (None, Some(ObjectiveLoss::Pinball { quantile })) => format!("the {quantile} quantile"),
            (None, Some(loss)) => format!("the value with the lowest {}", loss.metric().name()),
        }
    }

    /// Returns the option `metric` of a training with this objective, or else the hyperparameters of its booster.
    pub fn training_options(&self) -> (Option<String>, Option<Params>) {
        match self.loss {
            Some(ObjectiveLoss::Pinball { quantile }) => {
                let params = [
                    ("objective".into(), Value::Text("quantile".into())),
                    ("alpha".into(), Value::Float(quantile)),
                ];
                (None, Some(Params(params.into())))
            }
            Some(loss @ ObjectiveLoss::Deviance { power }) if loss.metric() == Metric::TweedieDeviance => {
                (Some(format!("{}={power}", loss.metric().name())), None)
            }
            loss => (loss.map(|loss| loss.metric().name().into()), None),
        }
    }
}

fn trained_loss(params: &Params) -> Option<ObjectiveLoss> {
    let mut params = params.clone();
    // A portfolio tries the Poisson objective unasked, and still ranks by its own metric.
    let is_portfolio = Recipe::from_params(&params).effort != Effort::Fast;
    if is_portfolio && params.text("objective") == "poisson" {
        params.0.remove("objective");
    }
    ObjectiveLoss::from_params(&params)
}
