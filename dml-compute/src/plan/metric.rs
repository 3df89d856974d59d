//! The objectives, class weights and thresholds that follow from the ranking metric in recipe 3.

use dml_core::{ErrorCode, Params, Recipe, Summary, Task, Threshold, Value};

use super::{
    PlanError,
    planner::{BOOSTING, Planner},
};
use crate::{
    Engine,
    learners::trees::regression_loss::ObjectiveKind,
    metrics::{THRESHOLD_METRICS, ranking_metrics},
};

const OBJECTIVE: &str = "objective";
const CLASS_WEIGHT: &str = "class_weight";

/// The hyperparameters that models get from the metric, unless they have their own.
#[derive(Default)]
pub(super) struct MetricDefaults {
    objective: Option<ObjectiveKind>,
    balances_classes: bool,
}

impl MetricDefaults {
    /// Checks the metric against the target, and adds it or its threshold to a checked `recipe`. `named` has the
    /// hyperparameters of the models that the request names.
    pub(super) fn resolve(
        planner: &Planner<'_>,
        recipe: Option<&mut Recipe>,
        named: &[Params],
        allows_threshold: bool,
    ) -> Result<Self, PlanError> {
        let Some(recipe) = recipe else { return Ok(Self::default()) };
        // A repeated request states the metric that the first one implied, and must get the same recipe.
        let metric = planner.options.metric.as_deref().unwrap_or(ranking_metrics(planner.task, 2, named)[0]);
        let objective = ObjectiveKind::for_metric(metric).filter(|_| planner.task == Task::Regression);
        recipe.metric = None;
        if !recipe.is_v3() {
            if objective.is_some_and(ObjectiveKind::is_relative) {
                let detail = format!("the metric '{metric}' needs recipe 3: remove the option recipe");
                return Err(PlanError::new(ErrorCode::MetricUnknown, detail));
            }
            return Ok(Self::default());
        }
        if let Some(objective) = objective {
            check_target(planner, metric, objective)?;
            recipe.metric = Some(metric.into());
        }
        let is_binary = recipe.positive.is_some();
        // The most probable class already maximizes the accuracy.
        if is_binary && allows_threshold && metric != "accuracy" && THRESHOLD_METRICS.contains(&metric) {
            recipe.threshold.get_or_insert_with(|| Threshold::Tuned(metric.into()));
        }
        // A request that sets a hyperparameter for one model compares it with the usual default of the others.
        let is_unset = |name: &str| named.iter().all(|params| !params.0.contains_key(name));
        let is_balanced = planner.task == Task::Classification && metric == "balanced_accuracy";
        Ok(Self {
            objective: objective.filter(|_| is_unset(OBJECTIVE)),
            balances_classes: is_balanced && recipe.threshold.is_none() && is_unset(CLASS_WEIGHT),
        })
    }

    /// Returns a model's hyperparameters with these defaults. `searched` names those that a study varies.
    pub(super) fn apply(
        &self,
        engine: &Engine,
        kind: &str,
        mut params: Params,
        searched: &[&String],
    ) -> Params {
        let is_monotone =
            params.0.keys().chain(searched.iter().copied()).any(|name| name.starts_with("monotone."));
        let needs_histograms = is_monotone || params.int("shards") > 1;
        let objective = self.objective.filter(|objective| !(needs_histograms && objective.renews_leaves()));
        let has_class_weight = || {
            let learner = engine.registry().get(kind);
            learner.is_ok_and(|learner| learner.kind().params.iter().any(|param| param.name == CLASS_WEIGHT))
        };
        let (name, value) = match objective {
            Some(objective) if kind == BOOSTING => (OBJECTIVE, objective.name()),
            None if self.balances_classes && has_class_weight() => (CLASS_WEIGHT, "balanced"),
            Some(_) | None => return params,
        };
        if searched.iter().all(|searched| searched.as_str() != name) {
            params.0.entry(name.into()).or_insert_with(|| Value::Text(value.into()));
        }
        params
    }
}

fn check_target(planner: &Planner<'_>, metric: &str, objective: ObjectiveKind) -> Result<(), PlanError> {
    let target = planner.target;
    let Some(&Summary::Numeric { min, .. }) = planner.dataset.column(target).map(|column| &column.summary)
    else {
        return Ok(());
    };
    let Some(wanted) = objective.violated_domain(min) else { return Ok(()) };
    let detail = format!(
        "the metric '{metric}' needs a target that is {wanted}, but the minimum of '{target}' is {min}: remove those \
         rows, or use mae"
    );
    Err(PlanError::new(ErrorCode::MetricUnknown, detail).in_column(target))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::{
        Registry,
        learners::testing::noise,
        plan::{self, LocalTraining},
    };

    /// Trains a small booster on one feature, unless `request` names other models.
    fn train(target: fn(u64) -> f64, mut request: Json) -> Result<LocalTraining, PlanError> {
        let rows = Vec::from_iter((0..600).map(|row| format!("{},{}", noise(row, 0), target(row))));
        request["dataset"] = json!("table");
        request["target"] = json!("y");
        if request["models"].is_null() {
            request["models"] = booster(json!({"n_estimators": 30, "max_leaves": 3}));
        }
        let table = format!("x,y\n{}\n", rows.join("\n"));
        plan::train(
            &Engine::new(Registry::default()),
            &serde_json::from_value(request).unwrap(),
            table.as_bytes(),
        )
    }

    fn booster(params: Json) -> Json {
        json!([{"kind": BOOSTING, "params": params}])
    }

    fn skewed(row: u64) -> f64 {
        libm::exp(3.0 + noise(row, 0) + 3.0 * noise(row, 1))
    }

    #[test]
    fn the_metric_chooses_an_objective_that_beats_squared_error() {
        for (metric, objective) in
            [("mae", "absolute_error"), ("mape", "absolute_percentage_error"), ("rmsle", "squared_log_error")]
        {
            let with =
                |objective| booster(json!({"n_estimators": 30, "max_leaves": 3, "objective": objective}));
            let chosen = train(skewed, json!({"metric": metric})).unwrap();
            let squared = train(skewed, json!({"metric": metric, "models": with("squared_error")})).unwrap();
            assert!(chosen.metrics.values[metric] < squared.metrics.values[metric], "{metric}");
            assert_eq!(train(skewed, json!({"models": with(objective)})).unwrap().id, chosen.id);
        }
        let earlier = train(skewed, json!({"metric": "mae", "recipe": 2})).unwrap();
        assert!(!earlier.model.params.0.contains_key(OBJECTIVE));
    }

    #[test]
    fn a_metric_of_labels_chooses_a_threshold_or_class_weights() {
        let rare: fn(u64) -> f64 = |row| f64::from(noise(row, 0) > 0.0 && noise(row, 1) > 0.6);
        let threshold =
            |request| train(rare, request).unwrap().model.threshold().map(|rule| rule.probability);
        assert!(threshold(json!({"metric": "f1"})).unwrap() < 0.4);
        assert_eq!(threshold(json!({"metric": "f1", "threshold": 0.7})), Some(0.7));
        assert_eq!(threshold(json!({"metric": "f1", "recipe": 2})), None);
        let request = json!({"metric": "balanced_accuracy", "task": "classification"});
        let multiclass = train(|row| (row % 3) as f64, request).unwrap();
        assert_eq!(multiclass.model.params.text(CLASS_WEIGHT), "balanced");
    }

    #[test]
    fn unsuitable_targets_and_recipes_are_rejected() {
        for (request, words) in [
            (json!({"metric": "mape"}), "always positive"),
            (json!({"metric": "rmsle"}), "never negative"),
            (json!({"metric": "rmsle", "recipe": 2}), "recipe 3"),
            (json!({"models": [{"kind": "neural_network"}], "recipe": 2}), "recipe 3"),
            (json!({"models": booster(json!({"linear_trend": true})), "recipe": 2}), "recipe 3"),
            (json!({"models": booster(json!({"linear_trend": true, "monotone.x": 1}))}), "linear_trend"),
        ] {
            let error = train(|row| noise(row, 1), request).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
