//! The built-in kinds of steps.

use std::sync::LazyLock;

use dml_compute::plan::FitOptions;
use dml_core::{Feature, FeatureLevel, Params, Recipe};
use serde_json::Value;

use crate::{
    Step,
    command::Command,
    models::{
        Alias, Compare, Deploy, DeploymentStep, Evaluate, LogStep, OutcomesStep, Predict, Promote, Register,
        Train, Tune,
    },
    quality::CheckStep,
    registry::{StepKind, StepKinds},
    set::Set,
    sql::SqlStep,
    transfer::{ExportStep, HttpStep, ImportStep, WaitStep},
};

/// Returns the feature level that a worker needs for a step, unless every release with workflows has it.
pub(super) fn level_of(kind: &str, arguments: &Value) -> Option<FeatureLevel> {
    let later_arguments = [
        (LogStep::NAME, "known_labels"),
        (OutcomesStep::NAME, "time"),
        (Promote::NAME, "max_duration"),
        (Register::NAME, "positive"),
        (Register::NAME, "threshold"),
        (Train::NAME, "like"),
        (Train::NAME, "horizon"),
    ];
    let is_used = |(step, argument): (&str, &str)| step == kind && arguments.get(argument).is_some();
    // A step's worker sends the request, so it must know the options. Every worker with workflows knows those of recipe 3.
    if [Train::NAME, Tune::NAME].contains(&kind) {
        let options = arguments.as_object().into_iter().flat_map(|fields| fields.keys());
        // The time zone of a forecast is older than that of other models.
        let may_forecast = ["horizon", "like"].into_iter().any(|name| arguments.get(name).is_some());
        let options = options.filter(|name| !may_forecast || name.as_str() != "timezone");
        let mut recipe = Recipe::default();
        recipe.version = options.map(|name| FitOptions::first_recipe_of(name)).max().unwrap_or(1);
        if recipe.version > 3 {
            return Some(recipe.apply(&Params::default()).feature_level());
        }
    }
    if is_used((Command::NAME, "code")) {
        return Some(Feature::PythonCode.level());
    }
    if ["input_files", "output_files"].into_iter().any(|argument| is_used((Command::NAME, argument))) {
        return Some(Feature::StepFiles.level());
    }
    if is_used((OutcomesStep::NAME, "require_history")) {
        return Some(Feature::Actuals.level());
    }
    if ["total", "lead_time"].into_iter().any(|argument| is_used((Predict::NAME, argument))) {
        return Some(Feature::Recipe5.level());
    }
    if kind == Predict::NAME && arguments.get("dataset").is_none() {
        return Some(Feature::Forecasts.level());
    }
    if kind == DeploymentStep::NAME || later_arguments.into_iter().any(is_used) {
        return Some(Feature::Retraining.level());
    }
    if [LogStep::NAME, OutcomesStep::NAME, Promote::NAME].contains(&kind) {
        return Some(Feature::Monitoring.level());
    }
    [CheckStep::NAME, Compare::NAME].contains(&kind).then_some(Feature::CheckAndCompare.level())
}

pub(super) fn built_in() -> &'static StepKinds {
    static KINDS: LazyLock<StepKinds> = LazyLock::new(|| {
        StepKinds::from([
            StepKind::entry(Alias),
            StepKind::entry(CheckStep),
            StepKind::entry(Command),
            StepKind::entry(Compare),
            StepKind::entry(Deploy),
            StepKind::entry(DeploymentStep),
            StepKind::entry(Evaluate),
            StepKind::entry(ExportStep),
            StepKind::entry(HttpStep),
            StepKind::entry(ImportStep),
            StepKind::entry(LogStep),
            StepKind::entry(OutcomesStep),
            StepKind::entry(Predict),
            StepKind::entry(Promote),
            StepKind::entry(Register),
            StepKind::entry(Set),
            StepKind::entry(SqlStep),
            StepKind::entry(Train),
            StepKind::entry(Tune),
            StepKind::entry(WaitStep),
        ])
    });
    &KINDS
}

/// Returns the JSON Schema of each built-in kind's outputs, for the manual.
#[doc(hidden)]
pub fn output_schemas() -> impl Iterator<Item = (&'static str, &'static serde_json::Value)> {
    built_in().iter().map(|(name, kind)| (*name, kind.outputs_schema.as_value()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_sums_of_a_forecast_need_level_5() {
        for arguments in [json!({"total": true}), json!({"lead_time": 3})] {
            assert_eq!(level_of(Predict::NAME, &arguments), Some(Feature::Recipe5.level()), "{arguments}");
        }
        assert_eq!(level_of(Predict::NAME, &json!({})), Some(Feature::Forecasts.level()));
    }

    #[test]
    fn a_time_zone_needs_recipe_5_except_in_a_forecast() {
        let level = |arguments: Value| level_of(Train::NAME, &arguments);
        for option in ["gap", "timezone", "text"] {
            assert_eq!(level(json!({option: "x"})), Some(Feature::Recipe5.level()), "{option}");
        }
        assert_eq!(level(json!({"horizon": 3, "timezone": "UTC"})), level(json!({"horizon": 3})));
    }
}
