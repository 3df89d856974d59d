//! The objectives, class weights and decision rules that follow from the ranking metric.

use dml_core::{ErrorCode, Metric, Params, Recipe, Summary, Task, Threshold, TrainingSpec, Value};

use super::{
    PlanError, TrainingRequest,
    deviance::Deviance,
    planner::{BOOSTING, Planner},
};
use crate::{
    Engine,
    learners::trees::ObjectiveKind,
    metrics::{SelectionLoss, THRESHOLD_METRICS, ranking_metrics},
    table::Note,
};

const OBJECTIVE: &str = "objective";
const CLASS_WEIGHT: &str = "class_weight";

/// The hyperparameters that models get from the metric, unless they have their own.
#[derive(Default)]
pub(super) struct MetricDefaults {
    objective: Option<ObjectiveKind>,
    balances_classes: bool,
    pub(super) deviance: Option<Deviance>,
}

impl MetricDefaults {
    /// Checks the metric against the target, and adds it or its threshold to a checked `recipe`. `named` has the
    /// hyperparameters of the models that the request names.
    pub(super) fn resolve(
        planner: &Planner<'_>,
        recipe: &mut Recipe,
        named: &[Params],
        allows_threshold: bool,
    ) -> Result<Self, PlanError> {
        // A repeated request states the metric that the first one implied, and must get the same recipe.
        let name = planner.options.metric.as_deref().unwrap_or(ranking_metrics(planner.task, 2, named)[0]);
        if let Some(deviance) = Deviance::resolve(planner, recipe, name, named)? {
            let is_unset = named.iter().all(|params| !params.0.contains_key(OBJECTIVE));
            let objective = is_unset.then_some(deviance.objective());
            return Ok(Self { objective, deviance: Some(deviance), ..Self::default() });
        }
        recipe.metric = None;
        let Some(metric) = Metric::from_name(name) else { return Ok(Self::default()) };
        let objective = ObjectiveKind::for_metric(metric).filter(|_| planner.task == Task::Regression);
        if let Some(objective) = objective {
            check_target(planner, metric, objective)?;
            recipe.metric = Some(name.into());
        }
        let is_binary = recipe.positive.is_some();
        // The most probable class already maximizes the accuracy.
        if is_binary && allows_threshold && metric != Metric::Accuracy && THRESHOLD_METRICS.contains(&name) {
            recipe.threshold.get_or_insert_with(|| Threshold::Tuned(name.into()));
        }
        if planner.task == Task::Classification && !is_binary && allows_threshold {
            recipe.metric = Some(name.into());
            // Other metrics must leave the recipe, and thus the models, unchanged.
            recipe.metric = recipe.decision_metric().map(String::from);
        }
        // A request that sets a hyperparameter for one model compares it with the usual default of the others.
        let is_unset = |name: &str| named.iter().all(|params| !params.0.contains_key(name));
        let is_balanced = planner.task == Task::Classification && SelectionLoss::is_balanced(metric, recipe);
        Ok(Self {
            objective: objective.filter(|_| is_unset(OBJECTIVE)),
            balances_classes: is_balanced && is_unset(CLASS_WEIGHT),
            deviance: None,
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
        let objective =
            self.objective.map(|objective| if is_monotone { objective.approximation() } else { objective });
        let own_objective = objective.unwrap_or_else(|| ObjectiveKind::from_params(&params));
        if let Some((name, power)) =
            self.deviance.and_then(|deviance| deviance.power_param(kind, own_objective))
            && searched.iter().all(|searched| searched.as_str() != name)
        {
            params.0.entry(name.into()).or_insert(power);
        }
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

impl TrainingRequest {
    /// Replaces the default objectives in this request's `spec` that keep a booster's rows from going to disk, but none
    /// that the request states. Returns `true` if there were any.
    #[doc(hidden)]
    pub fn make_shardable(&self, spec: &mut TrainingSpec) -> bool {
        let is_default = self.models.iter().all(|model| !model.params.0.contains_key(OBJECTIVE));
        let mut has_changed = false;
        for model in spec.models.iter_mut().filter(|model| model.kind == BOOSTING) {
            let objective = ObjectiveKind::from_params(&model.params);
            if objective.approximation() != objective && is_default {
                model.params.0.insert(OBJECTIVE.into(), Value::Text(objective.approximation().name().into()));
                has_changed = true;
            }
        }
        has_changed
    }
}

/// Returns a note if the models are ranked by a metric that they are not trained for.
pub(super) fn metric_note(spec: &TrainingSpec, recipe: &Recipe) -> Option<Note> {
    let name = spec.metric.as_deref().filter(|_| recipe.threshold.is_none())?;
    let metric = Metric::from_name(name)?;
    if let Some(exact) = ObjectiveKind::for_metric(metric).filter(|objective| objective.renews_leaves()) {
        let nearest = exact.approximation().name();
        let is_approximated = spec.models.iter().any(|model| model.params.text(OBJECTIVE) == nearest);
        let message = format!(
            "objective={nearest} only approximates {metric}; objective={} minimizes it, but must fit on one worker \
             and allows no monotone constraints",
            exact.name()
        );
        return is_approximated.then(|| Note::info("metric-approximated", message));
    }
    let remedy = match (metric, recipe.positive.is_some()) {
        (Metric::Precision | Metric::Recall, true) => "set a threshold, or use the metric f1",
        (Metric::Precision | Metric::MacroF1 | Metric::Mcc, false) if recipe.decision_metric().is_none() => {
            "if rare classes matter, also try the metric balanced_accuracy"
        }
        _ => return None,
    };
    let message = format!("{metric} only ranks the models, which predict the most probable class; {remedy}");
    Some(Note::info("metric-only-ranks", message))
}

fn check_target(planner: &Planner<'_>, metric: Metric, objective: ObjectiveKind) -> Result<(), PlanError> {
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
    use std::sync::Arc;

    use arrow_array::cast::AsArray;
    use dml_core::Dataset;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::{
        MemoryInputs, Model, Registry,
        plan::{self, LocalTraining, StudyRequest},
        table::{ReadOptions, TableReader},
        testing::noise,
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
    }

    #[test]
    fn a_metric_of_labels_chooses_a_threshold_or_decision_weights() {
        let rare: fn(u64) -> f64 = |row| f64::from(noise(row, 0) > 0.0 && noise(row, 1) > 0.6);
        let threshold =
            |request| train(rare, request).unwrap().model.threshold().map(|rule| rule.probability);
        assert!(threshold(json!({"metric": "f1"})).unwrap() < 0.4);
        assert_eq!(threshold(json!({"metric": "f1", "threshold": 0.7})), Some(0.7));
        let request = json!({"metric": "balanced_accuracy", "task": "classification"});
        let multiclass = train(|row| (row % 3) as f64, request).unwrap();
        assert_eq!(multiclass.model.decision_weights().len(), 3);
        assert_ne!(multiclass.model.params.text(CLASS_WEIGHT), "balanced");
    }

    fn skewed_dataset() -> Arc<Dataset> {
        let rows = Vec::from_iter((0..600).map(|row| format!("{},{}", noise(row, 0), skewed(row))));
        let table = format!("x,y\n{}\n", rows.join("\n"));
        let mut chunks = Vec::new();
        let summary = TableReader::new(ReadOptions::default()).read(table.as_bytes(), &mut chunks).unwrap();
        MemoryInputs::default().put_table(&chunks, summary.columns)
    }

    #[test]
    fn a_study_fixes_the_objective_of_its_metric_unless_it_searches_one() {
        let plan = |metric: &str, models: Json| {
            let request = json!({"dataset": "table", "target": "y", "metric": metric, "models": models});
            let request: StudyRequest = serde_json::from_value(request).unwrap();
            request.plan(&Engine::new(Registry::default()), &skewed_dataset()).unwrap().spaces.remove(0).fixed
        };
        assert_eq!(plan("mae", json!([])).text(OBJECTIVE), "absolute_error");
        assert_eq!(plan("rmsle", json!([])).text(OBJECTIVE), "squared_log_error");
        let searched =
            plan("mape", json!([{"kind": BOOSTING, "space": {"objective": ["huber", "poisson"]}}]));
        assert!(!searched.0.contains_key(OBJECTIVE));
        assert_eq!(Recipe::from_params(&searched).metric.as_deref(), Some("mape"));
    }

    #[test]
    fn only_a_default_objective_gives_way_to_rows_on_disk() {
        let engine = Engine::new(Registry::default());
        let mut dataset = Arc::unwrap_or_clone(skewed_dataset());
        dataset.rows *= 50_000;
        dataset.chunks[0].rows *= 500;
        dataset.chunks = vec![dataset.chunks.clone(); 100].concat();
        let plan = |params: Json| {
            let request =
                json!({"dataset": "table", "target": "y", "metric": "mae", "models": booster(params)});
            let request: TrainingRequest = serde_json::from_value(request).unwrap();
            (request.plan(&engine, &dataset).unwrap(), request)
        };
        let (mut spec, request) = plan(json!({}));
        let estimator = engine.memory_estimator(&dataset, 2);
        let budget = estimator.fit(&spec, &spec.models[0]) / 2;
        let spilling = engine.memory_estimator(&dataset, 2).spilling();
        assert!(spilling.fit(&spec, &spec.models[0]) > budget);
        assert!(request.make_shardable(&mut spec));
        assert!(spilling.fit(&spec, &spec.models[0]) <= budget);
        assert!(metric_note(&spec, &spec.recipe()).unwrap().message.contains("approximates mae"));

        let (mut spec, request) = plan(json!({"objective": "absolute_error"}));
        assert!(!request.make_shardable(&mut spec));
    }

    #[test]
    fn a_multiclass_metric_gets_decision_weights_or_a_note() {
        for (metric, is_tuned) in [("recall", true), ("macro_f1", true), ("precision", false)] {
            let trained =
                train(|row| (row % 3) as f64, json!({"metric": metric, "task": "classification"})).unwrap();
            assert_ne!(trained.model.decision_weights().is_empty(), is_tuned);
            assert_ne!(trained.notes.iter().any(|note| note.message.contains("only ranks")), is_tuned);
        }
    }

    #[test]
    fn decision_weights_improve_their_metric_on_new_rows() {
        // Each rare class has a fifth of the rows at one end of the feature's range, so it is never the most probable.
        fn class(row: u64) -> f64 {
            let x = noise(row, 0);
            if x.abs() > 0.6 && noise(row, 1) > 0.6 { 1.0 + f64::from(x > 0.0) } else { 0.0 }
        }
        let rows = Vec::from_iter((600..3600).map(|row| format!("{},{}", noise(row, 0), class(row))));
        let table = format!("x,y\n{}\n", rows.join("\n"));
        let mut chunks = Vec::new();
        TableReader::new(ReadOptions::default()).read(table.as_bytes(), &mut chunks).unwrap();
        let registry = Registry::default();
        let evaluate = |model: &Model| {
            model.predictor(&registry).unwrap().evaluate(chunks.iter().cloned().map(Ok)).unwrap()
        };
        for (metric, effort) in [("macro_f1", "fast"), ("mcc", "default"), ("balanced_accuracy", "best")] {
            let request = json!({
                "metric": metric, "effort": effort, "task": "classification", "validation": {"folds": 3},
                "models": [{"kind": "logistic"}, {"kind": "gaussian_nb"}],
            });
            let mut model = train(class, request).unwrap().model;
            let tuned = evaluate(&model);
            let output = model.predict(&registry, &chunks[0]).unwrap();
            let labels = output.column(0).as_string::<i32>().iter().flatten();
            let hits =
                labels.zip(600..).filter(|(label, row)| label.parse::<f64>() == Ok(class(*row))).count();
            assert_eq!(hits as f64 / 3000.0, tuned.values["accuracy"]);

            model.pipeline.sections.decision_weights = None;
            assert!(tuned.values[metric] > evaluate(&model).values[metric] + 0.04, "{metric}: {tuned:?}");
            assert_eq!(model.predict(&registry, &chunks[0]).unwrap().columns()[1..], output.columns()[1..]);
        }
    }

    #[test]
    fn unsuitable_targets_and_hyperparameters_are_rejected() {
        for (request, words) in [
            (json!({"metric": "mape"}), "always positive"),
            (json!({"metric": "rmsle"}), "never negative"),
            (json!({"models": booster(json!({"linear_trend": true, "monotone.x": 1}))}), "linear_trend"),
        ] {
            let error = train(|row| noise(row, 1), request).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
