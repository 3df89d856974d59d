//! A version's decision rule: its positive class, threshold and feature set.

use dml_compute::{Model, metrics::matching_class};
use dml_core::{Digest, Note, Recipe, Threshold, Truncated, ledger::Item};
use dml_net_protocol::{problem::Problem, view::DecisionRuleView};
use dml_net_sql::FeatureSetVersion;
use dml_net_worker::serving::onnx::OnnxModel;
use serde::{Deserialize, Serialize};

use super::{contract::Contract, versions::version_view};
use crate::{
    Context,
    lookup::{fetch_record, optional},
};

/// The field with the rule in a version's details. Its name has the format's version. It only describes the model
/// file, from which serving takes the rule, so a node that ignores it gives the same predictions.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredRule {
    #[serde(default, rename = "rule_1", skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<DecisionRule>,
}

/// See [`DecisionRuleView`] for the fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DecisionRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) positive: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) threshold: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tuned_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) feature_set: Option<String>,
}

impl DecisionRule {
    /// Returns the rule in a version's details. A version from before release 0.4.0 has none.
    pub(super) fn stored(item: &Item) -> Option<Self> {
        serde_json::from_str::<StoredRule>(&item.version.details).ok()?.rule
    }

    /// Returns the rule in a version's contract, or else derives it from the model file and the training.
    pub(crate) async fn of_version(cx: &Context, item: &Item, contract: &Contract) -> Result<Self, Problem> {
        if let Some(rule) = &contract.rule {
            return Ok(rule.clone());
        }
        // Loading a graph starts a process, and only a tabular binary classifier can state a rule.
        if contract.graph.is_some() && (contract.columns.is_empty() || contract.classes.len() != 2) {
            return Ok(Self::of_classes(&contract.classes));
        }
        let mut rule = Contract::derive(cx, item).await?.rule.unwrap_or_default();
        rule.add_tuning(cx, version_view(item, "")?.lineage.training).await?;
        Ok(rule)
    }

    pub(super) fn of_native(model: &Model) -> Self {
        let recipe = Recipe::from_params(&model.params);
        Self {
            positive: model.positive_class().map(|class| model.classes[class].clone()),
            threshold: model.threshold().map(|threshold| threshold.probability),
            tuned_for: recipe.decision_metric().filter(|_| model.classes.len() > 2).map(Into::into),
            feature_set: FeatureSetVersion::of_model(model).map(|version| version.to_string()),
        }
    }

    pub(super) fn of_onnx(model: &OnnxModel) -> Self {
        match model.described() {
            // An export has the marker of its feature set, but does not apply it.
            Some(described) => Self { feature_set: None, ..Self::of_native(described) },
            None => Self::of_classes(model.classes()),
        }
    }

    fn of_classes(classes: &[String]) -> Self {
        Self { positive: classes.get(1).filter(|_| classes.len() == 2).cloned(), ..Self::default() }
    }

    /// Adds the metric for which a training tuned the threshold, if that training is still available. The model file
    /// has only the result.
    pub(super) async fn add_tuning(&mut self, cx: &Context, training: Option<Digest>) -> Result<(), Problem> {
        let Some(id) = training.filter(|_| self.threshold.is_some()) else { return Ok(()) };
        let record = optional(fetch_record(cx, id).await)?;
        let requested = record.and_then(|record| record.training()?.spec.recipe().threshold);
        if let Some(Threshold::Tuned(metric)) = requested {
            self.tuned_for = Some(metric);
        }
        Ok(())
    }

    /// Returns `None` if the rule is empty, as for a regression without a feature set.
    pub(crate) fn into_view(self) -> Option<DecisionRuleView> {
        let Self { positive, threshold, tuned_for, feature_set } = self;
        let view = DecisionRuleView { positive, threshold, tuned_for, feature_set };
        (view != DecisionRuleView::default()).then_some(view)
    }
}

/// Warns of the positive class of an imported model that declares none, unless that class means "true". Libraries order
/// classes alphabetically.
pub(super) fn default_positive_note(model: &Model) -> Option<Note> {
    let [first, second] = model.classes.as_slice() else { return None };
    let is_declared = Recipe::from_params(&model.params).positive.is_some();
    let is_evident = matching_class("true", &model.classes) == Some(1);
    if !model.is_imported() || is_declared || is_evident {
        return None;
    }
    let message = format!(
        "the positive class is '{}', the second one, so thresholds, precision and recall refer to it and not to '{}'; \
         to choose it, register the model with --positive CLASS (elsewhere `positive`)",
        Truncated(second),
        Truncated(first)
    );
    Some(Note::warning("default-positive-class", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_golden() {
        let golden = r#"{"rule_1":{"positive":"a","threshold":0.25,"tuned_for":"f1","feature_set":"f@2"}}"#;
        let stored: StoredRule = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
        let shown = stored.rule.unwrap().into_view().unwrap().to_string();
        assert_eq!(shown, "positive class a, threshold 0.25 (tuned for f1), feature set f@2");
    }
}
