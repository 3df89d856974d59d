//! The coefficients of a linear model, in the units of the table's columns.

use std::ops::Deref;

use dml_core::Task;
use serde::{Deserialize, Serialize};

use super::{Loaded, Model, Predictor};
use crate::preprocess::pipeline::FeatureEncoding;

/// Maximum number of terms in all equations of a model.
const MAX_TERMS: usize = 10_000;

/// The equations of a linear model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Coefficients {
    /// The relation between the prediction and the sum of an equation's intercept and terms.
    pub link: LinkFunction,
    /// One equation for regression and for the positive one of two classes, and otherwise one for each class.
    pub equations: Vec<LinearEquation>,
}

/// The relation between the sum of a linear equation and the model's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LinkFunction {
    /// The sum is the prediction.
    Identity,
    /// The sum is the natural logarithm of the prediction.
    Log,
    /// The sum is the log-odds of the class.
    Logit,
    /// The probabilities are the softmax of the sums of all classes.
    Softmax,
    /// The sum is a decision score, whose conversion to probabilities is not calibrated.
    Margin,
}

/// An intercept, and a coefficient for each input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LinearEquation {
    /// The class whose score this is. Absent for regression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The sum if all inputs are 0.
    pub intercept: f64,
    /// The terms, in the order of the columns.
    pub terms: Vec<LinearTerm>,
    /// The number of further terms, which are left out because the model has more than 10,000 in all.
    pub omitted: usize,
}

/// One input of a linear equation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LinearTerm {
    /// A numeric column, a category as `COLUMN=VALUE`, or a derived feature as `COLUMN:NAME`.
    pub name: String,
    /// The change in the sum per unit of the column, or if a row has the category. The unit of a date is a day, and that of a
    /// datetime a millisecond.
    pub coefficient: f64,
    /// The exponential of the coefficient: the factor on the prediction for a log link, or on the odds for a logit link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub factor: Option<f64>,
    /// The value that replaces a missing number: the column's mean in training.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<f64>,
}

impl LinkFunction {
    /// Returns a phrase that names the link and what an equation adds up to.
    pub fn description(self) -> &'static str {
        match self {
            Self::Identity => "identity link: the terms add up to the prediction",
            Self::Log => "log link: the terms add up to the logarithm of the prediction",
            Self::Logit => "logit link: the terms add up to the log-odds of the class",
            Self::Softmax => "softmax link: the terms add up to the score of each class",
            Self::Margin => "no link: the terms add up to an uncalibrated score of the class",
        }
    }

    /// Returns the heading of [`LinearTerm::factor`], if the link has factors.
    pub fn factor_heading(self) -> Option<&'static str> {
        match self {
            Self::Log => Some("factor"),
            Self::Logit => Some("odds ratio"),
            Self::Identity | Self::Softmax | Self::Margin => None,
        }
    }

    fn of(model: &Model) -> Self {
        let minimizes_log_loss = model.kind == "logistic" || model.params.text("loss") == "log_loss";
        match model.task {
            Task::Regression if model.kind == "glm" => Self::Log,
            Task::Regression => Self::Identity,
            Task::Classification if !minimizes_log_loss => Self::Margin,
            Task::Classification if model.classes.len() == 2 => Self::Logit,
            Task::Classification => Self::Softmax,
        }
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the coefficients of a linear model, or `None` for any other model and for an ensemble.
    pub fn coefficients(&self) -> Option<Coefficients> {
        let Loaded::Single(loaded) = &self.loaded else { return None };
        let scores = loaded.linear_scores()?;
        let model = self.model();
        let link = LinkFunction::of(model);
        let names = model.pipeline.names();
        // The mean and the standard deviation of each encoded column that is a standardized input.
        let mut moments = Vec::new();
        for (feature, column) in model.pipeline.columns().iter().enumerate() {
            let end = moments.len() + model.pipeline.feature_width(feature);
            if let FeatureEncoding::Standard { mean, std } = column.code {
                moments.push(Some((mean, std)));
            }
            moments.resize(end, None);
        }
        moments.resize(names.len(), None);

        let max_terms = MAX_TERMS / scores.len().max(1);
        let mut equations = Vec::new();
        for (index, (weights, intercept)) in scores.into_iter().enumerate() {
            // The one score of a binary model is that of its second class.
            let is_binary = model.classes.len() == 2;
            let class = if is_binary { model.positive_class().unwrap_or(1) } else { index };
            let sign = if is_binary && class == 0 { -1.0 } else { 1.0 };
            let mut intercept = sign * intercept;
            let mut terms = Vec::new();
            for ((name, weight), moments) in names.iter().zip(weights).zip(&moments) {
                let (mean, std) = moments.unwrap_or((0.0, 1.0));
                let coefficient = sign * weight / std;
                intercept -= coefficient * mean;
                if terms.len() < max_terms {
                    let factor = link.factor_heading().map(|_| libm::exp(coefficient));
                    terms.push(LinearTerm {
                        name: name.clone(),
                        coefficient,
                        factor: factor.filter(|factor| factor.is_finite()),
                        missing: moments.map(|_| mean),
                    });
                }
            }
            // JSON has no other numbers.
            if !intercept.is_finite() {
                return None;
            }
            let omitted = names.len() - terms.len();
            equations.push(LinearEquation {
                class: model.classes.get(class).cloned(),
                intercept,
                terms,
                omitted,
            });
        }
        Some(Coefficients { link, equations })
    }
}
