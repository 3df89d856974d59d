//! Validation of the options that trainings and studies have in common.

use std::sync::Arc;

use dml_compute::{
    Engine,
    engine::{
        ProblemError, check_problem, default_task, max_folds, shape, suggested_task, with_group_column,
    },
    learner::{Shape, SizeError},
    learners::gradient_boosting,
    metrics,
    registry::AlgorithmError,
};
use dml_core::{
    Dataset, Digest, ErrorCode, Params, Recipe, Summary, Task, TrainingSpec, Validation, Value,
    job::LearningProblem,
    node::{Request, Response},
    training::MAX_FOLDS,
};
use dml_net_protocol::{
    problem::Problem,
    view::{NewSpace, NewStudy, NewTraining, NewValidation, SearchDomain},
};
use dml_net_sql::FeatureSetVersion;

use super::{
    leaderboard::default_metric,
    recipe_options::{check_recipe, check_supports_weights},
};
use crate::services::{
    Context,
    datasets::import::resolve_dataset,
    lookup::{check_name, db_request, unexpected_response},
};

/// The options that [`NewTraining`] and [`NewStudy`] have in common, with the dataset they refer to.
pub(crate) struct TrainingOptions<'a> {
    pub(crate) dataset_id: Digest,
    pub(crate) dataset: Arc<Dataset>,
    task: Task,
    target: &'a str,
    features: Option<&'a [String]>,
    group: Option<&'a str>,
    validation: Option<NewValidation>,
    metric: Option<&'a str>,
    seed: Option<u64>,
}

impl<'a> TrainingOptions<'a> {
    pub(crate) async fn for_training(cx: &Context, new: &'a NewTraining) -> Result<Self, Problem> {
        let (dataset_id, dataset) = fetch_dataset(cx, &new.dataset).await?;
        let algorithms = new.models.iter().map(|model| (model.kind.as_str(), &model.params));
        let needs_regression = needs_regression(&cx.worker.engine, algorithms, new.metric.as_deref());
        Ok(Self {
            dataset_id,
            task: resolve_task(&dataset, new.task, &new.target, needs_regression),
            dataset,
            target: &new.target,
            features: new.features.as_deref(),
            group: new.group.as_deref(),
            // Ensemble members are evaluated together, on rows that none of them was trained on.
            validation: new.validation.or(new.ensemble.map(|_| DEFAULT_HOLDOUT)),
            metric: new.metric.as_deref(),
            seed: new.seed,
        })
    }

    pub(crate) async fn for_study(cx: &Context, new: &'a NewStudy) -> Result<Self, Problem> {
        let (dataset_id, dataset) = fetch_dataset(cx, &new.dataset).await?;
        let variants: Vec<_> =
            new.models.iter().map(|space| (space.kind.as_str(), objectives(space))).collect();
        let algorithms = variants.iter().flat_map(|(kind, all)| all.iter().map(|params| (*kind, params)));
        let needs_regression = needs_regression(&cx.worker.engine, algorithms, new.metric.as_deref());
        Ok(Self {
            dataset_id,
            task: resolve_task(&dataset, new.task, &new.target, needs_regression),
            dataset,
            target: &new.target,
            features: new.features.as_deref(),
            group: new.group.as_deref(),
            validation: new.validation,
            metric: new.metric.as_deref(),
            seed: new.seed,
        })
    }

    /// Validates the columns, the recipe and the validation scheme. Returns a spec without models, ensemble or metric,
    /// and the completed recipe. `default_folds` chooses the validation of a recipe if the request does not.
    pub(crate) fn base_spec(
        &self,
        engine: &Engine,
        recipe: Option<&Recipe>,
        default_folds: impl Fn(&Recipe, &Shape) -> Option<u32>,
    ) -> Result<(TrainingSpec, Option<Recipe>), Problem> {
        let dataset = &self.dataset;
        let mut problem = check_learning_problem(
            dataset,
            self.dataset_id,
            self.task,
            self.target,
            self.features,
            self.group,
        )?;
        let recipe = recipe.map(|recipe| check_recipe(recipe, dataset, &problem)).transpose()?;
        if let Some(weight) = recipe.as_ref().and_then(|recipe| recipe.weight.as_ref()) {
            problem.features.retain(|feature| feature != weight);
            if problem.features.is_empty() {
                return Err(column_problem(ProblemError::NoFeatures { target: problem.target }));
            }
        }
        let rows = max_folds(dataset, &problem);
        let folds = match &recipe {
            Some(recipe) if recipe.time.is_some() => None,
            Some(_) | None if rows < MIN_HOLDOUT_ROWS => Some(rows.min(DEFAULT_FOLDS) as u32),
            Some(_) if has_few_minority_rows(dataset, &problem) => None,
            Some(recipe) => default_folds(recipe, &shape(dataset, &problem)),
            None => None,
        };
        let validation = self.validation.or(folds.map(NewValidation::Folds)).unwrap_or(DEFAULT_HOLDOUT);
        let spec = TrainingSpec {
            problem,
            models: Vec::new(),
            validation: check_validation(validation, rows)?,
            seed: self.seed.unwrap_or(0),
            prepare: engine.plan_prepare(dataset),
            evaluate: engine.plan_evaluate(dataset),
            ensemble: None,
            metric: None,
        };
        Ok((spec, recipe))
    }

    /// Checks that an algorithm with these validated hyperparameters can train on the table.
    pub(crate) fn check_model(
        &self,
        engine: &Engine,
        problem: &LearningProblem,
        kind: &str,
        params: &Params,
    ) -> Result<(), Problem> {
        if Recipe::from_params(params).is_some_and(|recipe| recipe.weight.is_some()) {
            check_supports_weights(engine, kind, problem.task)?;
        }
        if kind == BOOSTING {
            gradient_boosting::check_dataset(params, &self.dataset, problem).map_err(algorithm_problem)?;
        }
        Ok(())
    }

    /// Validates the ranking metric for recipe 1. Returns `None` if it is the task's default.
    pub(crate) fn first_recipe_metric(&self, classes: usize) -> Result<Option<String>, Problem> {
        let metric = check_metric(metrics::ranking(self.task, classes), self.metric)?;
        Ok(metric.filter(|metric| *metric != metrics::primary(self.task)).map(Into::into))
    }

    /// Validates the ranking metric of models with a recipe, or chooses the default. `is_named` is set if the request
    /// names the models.
    pub(crate) fn metric(
        &self,
        classes: usize,
        recipe: &Recipe,
        models: &[&Params],
        is_named: bool,
    ) -> Result<String, Problem> {
        let supported = metrics::ranking_metrics(self.task, classes, models.iter().copied());
        let metric = check_metric(&supported, self.metric)?;
        Ok(metric.unwrap_or_else(|| default_metric(self.task, recipe, models, is_named)).into())
    }
}

/// The algorithm that has a choice of objectives.
pub(crate) const BOOSTING: &str = "gradient_boosting";

/// Returns the fixed hyperparameters of a search space, once with each objective that it searches.
pub(crate) fn objectives(space: &NewSpace) -> Vec<Params> {
    const OBJECTIVE: &str = "objective";
    let Some(SearchDomain::Values(values)) = space.space.get(OBJECTIVE) else {
        return vec![space.params.clone()];
    };
    let with_objective = |value: &Value| {
        let mut params = space.params.clone();
        params.0.insert(OBJECTIVE.into(), value.clone());
        params
    };
    values.iter().take(MAX_OBJECTIVES).map(with_objective).collect()
}

/// More than the number of objectives and their aliases. It bounds the work for a list that is not validated yet.
const MAX_OBJECTIVES: usize = 32;

/// Converts the error for an unknown algorithm or invalid hyperparameters.
pub(crate) fn algorithm_problem(error: AlgorithmError) -> Problem {
    Problem::of(error.error_code(), error.to_string())
}

fn column_problem(error: ProblemError) -> Problem {
    Problem::of(error.error_code(), error.to_string()).at(None, Some(error.column()))
}

async fn fetch_dataset(cx: &Context, id_or_name: &str) -> Result<(Digest, Arc<Dataset>), Problem> {
    let id = resolve_dataset(cx, id_or_name, None).await?;
    Ok((id, cx.worker.dataset(id).await?))
}

/// Maximum total size of a training's records, in bytes. Db nodes keep them in memory and send them in one
/// message.
const MAX_RECORD_BYTES: u64 = 64 << 20;

/// Rejects a training whose records would be too large. Every job lists all features, so a thousand models of
/// ten thousand columns exceed the limit.
pub(crate) fn check_size(spec: &TrainingSpec, models: usize) -> Result<(), Problem> {
    if spec.bytes(models) <= MAX_RECORD_BYTES {
        return Ok(());
    }
    let detail = format!(
        "{models} models with {} features exceed the size limit of a training: use fewer models, folds or \
         features",
        spec.problem.features.len()
    );
    Err(Problem::of(ErrorCode::TooManyModels, detail))
}

/// Converts the error for a table that exceeds a limit of an algorithm.
pub(crate) fn size_problem(error: SizeError) -> Problem {
    Problem::of(error.error_code(), error.to_string())
}

fn check_metric<'a>(supported: &[&str], requested: Option<&'a str>) -> Result<Option<&'a str>, Problem> {
    if let Some(unknown) = requested.filter(|requested| !supported.contains(requested)) {
        let supported = supported.join(", ");
        let detail = format!("the metric '{unknown}' does not apply to this target: use one of {supported}");
        return Err(Problem::of(ErrorCode::MetricUnknown, detail));
    }
    Ok(requested)
}

/// Returns the requested task, or infers it from the target. Two distinct numbers are classes, unless the rest of the
/// request `needs_regression`.
pub(crate) fn resolve_task(
    dataset: &Dataset,
    task: Option<Task>,
    target: &str,
    needs_regression: bool,
) -> Task {
    task.unwrap_or_else(|| match dataset.column(target) {
        Some(column) if needs_regression => suggested_task(column.r#type),
        Some(column) => default_task(column),
        None => Task::Regression,
    })
}

/// Returns `true` if the metric or one of the algorithms applies only to regression.
pub(crate) fn needs_regression<'a>(
    engine: &Engine,
    mut algorithms: impl Iterator<Item = (&'a str, &'a Params)>,
    metric: Option<&str>,
) -> bool {
    let all = engine.registry().algorithms();
    let only_regresses = |(name, params): (&str, &Params)| {
        name == BOOSTING && gradient_boosting::requires_regression(params)
            || all
                .iter()
                .any(|algorithm| algorithm.name == name && !algorithm.tasks.contains(&Task::Classification))
    };
    metric.is_some_and(|metric| metrics::ranking(Task::Regression, 0).contains(&metric))
        || algorithms.any(only_regresses)
}

/// Validates the target, features and group against the column statistics, and returns the learning problem.
fn check_learning_problem(
    dataset: &Dataset,
    id: Digest,
    task: Task,
    target: &str,
    features: Option<&[String]>,
    group: Option<&str>,
) -> Result<LearningProblem, Problem> {
    if group == Some(target) {
        let detail = format!(
            "rows cannot be grouped by the target '{target}': no class in the test set would appear in the \
             training set"
        );
        return Err(Problem::of(ErrorCode::GroupIsTarget, detail).at(None, Some(target)));
    }
    // The marker of a feature set must reach the model, whichever columns are selected.
    let marker = FeatureSetVersion::find(dataset.columns.iter().map(|column| column.name.as_str()));
    let selected: Option<Vec<String>> =
        features.map(|names| names.iter().cloned().chain(marker.map(|version| version.marker())).collect());
    let problem = check_problem(dataset, task, target, selected.as_deref()).and_then(|problem| match group {
        Some(group) => with_group_column(problem, dataset, group, features.is_some()),
        None => Ok(problem),
    });
    Ok(LearningProblem { dataset: id, ..problem.map_err(column_problem)? })
}

/// Returns `true` if one fold could well hold every row outside the largest class, and leave one class to train on.
fn has_few_minority_rows(dataset: &Dataset, problem: &LearningProblem) -> bool {
    const MIN_ROWS: u64 = 8;
    let target = dataset.column(&problem.target).filter(|_| problem.task == Task::Classification);
    target.is_some_and(|target| {
        let (Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. }) = &target.summary
        else {
            return false;
        };
        let largest = counts.iter().map(|count| count.rows).max().unwrap_or(0);
        dataset.rows.saturating_sub(target.nulls + largest) < MIN_ROWS
    })
}

/// Default validation scheme.
const DEFAULT_HOLDOUT: NewValidation = NewValidation::Holdout(0.2);

/// Row count below which cross-validation is the default, because a holdout would have few rows or none.
const MIN_HOLDOUT_ROWS: u64 = 50;

const DEFAULT_FOLDS: u64 = 5;

/// Validates the holdout or folds. `rows` is the number of groups if the rows are grouped.
fn check_validation(validation: NewValidation, rows: u64) -> Result<Validation, Problem> {
    match validation {
        NewValidation::Holdout(fraction) if fraction > 0.0 && fraction <= 0.9 => {
            Ok(Validation::Holdout(fraction))
        }
        NewValidation::Holdout(fraction) => {
            let detail = format!("holdout must be a fraction greater than 0 and at most 0.9, not {fraction}");
            Err(Problem::of(ErrorCode::BadHoldout, detail))
        }
        NewValidation::Folds(folds) if (2..=MAX_FOLDS).contains(&folds) && u64::from(folds) <= rows => {
            Ok(Validation::Folds(folds))
        }
        NewValidation::Folds(folds) => {
            let detail = format!(
                "folds must be from 2 to {MAX_FOLDS} and at most the number of rows or groups, not {folds}"
            );
            Err(Problem::of(ErrorCode::BadFolds, detail))
        }
    }
}

/// Returns `DATASET-TARGET`, sanitized and truncated to form a valid name.
pub(crate) async fn default_name(cx: &Context, dataset: Digest, target: &str) -> Result<String, Problem> {
    let watch = Request::Watch { id: dataset, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(cx, watch).await? else {
        return Err(unexpected_response());
    };
    let table = entries.first().and_then(|entry| entry.record.names.latest()).unwrap_or("training");
    let sanitized: String =
        format!("{table}-{target}").chars().filter(|c| c.is_alphanumeric() || "-_.".contains(*c)).collect();
    check_name(&sanitized.chars().take(100).collect::<String>()).or_else(|_| Ok("training".into()))
}
