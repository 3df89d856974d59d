//! The decision rule of a classifier: a threshold, which is stored with the recipe in [`Model::params`], or decision weights.

use dml_core::{Params, Recipe, recipe::Threshold};

use super::{Model, Predictor};
use crate::{
    error::WorkError,
    metrics::{DecisionThreshold, positive_class},
};

impl Model {
    /// Returns the index of the positive class, or `None` unless the model has two classes. It is the second class
    /// unless the training named the first.
    pub fn positive_class(&self) -> Option<usize> {
        let recipe = Recipe::from_params(&self.params);
        positive_class(&self.classes, recipe.positive.as_deref())
    }

    /// Returns the decision threshold, if the model has one.
    pub fn threshold(&self) -> Option<DecisionThreshold> {
        let Threshold::Fixed(probability) = Recipe::from_params(&self.params).threshold? else {
            return None;
        };
        Some(DecisionThreshold { positive: self.positive_class()?, probability })
    }

    /// Returns one factor for each class, or none. The predicted label has the highest product of probability and factor.
    /// A training tunes them for its [decision metric](Recipe::decision_metric).
    pub fn decision_weights(&self) -> &[f64] {
        self.pipeline.sections.decision_weights.as_deref().unwrap_or_default()
    }

    /// Returns a threshold for [`Self::output_with_threshold`]. `positive` defaults to [`Self::positive_class`].
    ///
    /// Fails with [`WorkError::Input`] unless the model has two classes, `positive` is one of them, and `probability`
    /// is from 0 to 1.
    pub fn decision_threshold(
        &self,
        probability: f64,
        positive: Option<&str>,
    ) -> Result<DecisionThreshold, WorkError> {
        let Some(default) = self.positive_class() else {
            let found = match self.classes.len() {
                0 => "is numeric".into(),
                classes => format!("has {classes}"),
            };
            let target = &self.target;
            return Err(WorkError::Input(format!(
                "a threshold needs a target with two classes, but '{target}' {found}; omit the threshold"
            )));
        };
        if !(0.0..=1.0).contains(&probability) {
            return Err(WorkError::Input(format!(
                "the threshold must be a probability from 0 to 1, not {probability}"
            )));
        }
        let Some(label) = positive else { return Ok(DecisionThreshold { positive: default, probability }) };
        let positive = class_index(&self.classes, label).ok_or_else(|| {
            let classes = self.classes.join("' or '");
            WorkError::Input(format!("the positive class must be '{classes}', not '{label}'"))
        })?;
        Ok(DecisionThreshold { positive, probability })
    }

    /// Returns the model with a threshold that its predictions, evaluations and exports use. Its probabilities do not
    /// change. See [`Self::decision_threshold`] for the arguments and errors.
    pub fn with_threshold(self, probability: f64, positive: Option<&str>) -> Result<Self, WorkError> {
        let threshold = self.decision_threshold(probability, positive)?;
        Ok(self.with_rule(threshold.positive, Some(probability)))
    }

    /// Applies the fields `positive` and `threshold` of an imported model's declaration. An absent one keeps its value.
    #[doc(hidden)]
    pub fn with_declared_rule(self, positive: Option<&str>, threshold: Option<f64>) -> Result<Self, String> {
        if positive.is_none() && threshold.is_none() {
            return Ok(self);
        }
        if self.classes.len() != 2 {
            return Err("`positive` and `threshold` need a classifier with two classes".into());
        }
        let declared = self.decision_threshold(threshold.unwrap_or(0.5), positive);
        let class = declared.map_err(|error| error.to_string())?.positive;
        if let Some(own) = self.threshold().filter(|own| threshold.is_none() && own.positive != class) {
            return Err(format!(
                "its threshold {} refers to '{}': declare `threshold` too",
                own.probability, self.classes[own.positive]
            ));
        }
        Ok(self.with_rule(class, threshold))
    }

    fn with_rule(mut self, positive: usize, threshold: Option<f64>) -> Self {
        let mut recipe = Recipe::from_params(&self.params);
        recipe.formats = self.params.formats().map(Into::into);
        recipe.threshold = threshold.map(Threshold::Fixed).or(recipe.threshold);
        recipe.positive = Some(self.classes[positive].clone());
        // Extending keeps the entries that belong to neither the recipe nor the algorithm, such as the test period.
        self.params.0.extend(recipe.apply(&Params::default()).0);
        self
    }
}

impl Predictor<Box<Model>> {
    /// Applies [`Model::with_threshold`] to a loaded model.
    pub fn with_threshold(mut self, probability: f64, positive: Option<&str>) -> Result<Self, WorkError> {
        *self.model = (*self.model).with_threshold(probability, positive)?;
        Ok(self)
    }
}

/// Returns the index of the class with this label, or else of the only one that it denotes in another spelling, such as
/// `True` or `1.0`.
pub fn class_index(classes: &[impl AsRef<str>], label: &str) -> Option<usize> {
    let number = |text: &str| text.parse::<f64>().ok();
    let is_equivalent = |class: &str| {
        class.eq_ignore_ascii_case(label) || number(label).is_some_and(|label| number(class) == Some(label))
    };
    let mut equivalent = (0..classes.len()).filter(|index| is_equivalent(classes[*index].as_ref()));
    let exact = classes.iter().position(|class| class.as_ref() == label);
    exact.or(equivalent.next().filter(|_| equivalent.next().is_none()))
}
