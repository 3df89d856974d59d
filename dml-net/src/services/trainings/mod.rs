//! Validation and creation of trainings (`POST /v1/trainings`).

pub(crate) mod admission;
pub(crate) mod leaderboard;
pub(crate) mod long_running;
pub(crate) mod predictions;
pub(crate) mod recipe_options;
pub(crate) mod recipe_version;
pub(crate) mod stored_report;
pub(crate) mod studies;
pub(crate) mod study_status;
pub(crate) mod training_notes;
pub(crate) mod training_options;
pub(crate) mod training_status;

use axum::response::Response as HttpResponse;
use dml_compute::{
    Engine,
    engine::{default_folds, shape},
};
use dml_core::{
    Body, Dataset, Digest, Effort, EnsembleSpec, ErrorCode, Method, ModelSpec, Params, Plan, Recipe,
    RecordKind, Training, TrainingSpec, Validation, job::LearningProblem, recipe::ENSEMBLE,
    training::MAX_MODELS,
};
use dml_net_protocol::{
    problem::Problem,
    view::{
        Created, NewEnsemble, NewModel, NewRequirements, NewTraining, Note, RecipeOptions, WithRecipe,
        WithRequirements,
    },
};

use self::{
    long_running::LongRunning,
    recipe_options::RecipeRequest,
    recipe_version::build_with_recipe,
    training_notes::warnings_first,
    training_options::{TrainingOptions, algorithm_problem, check_size, default_name, size_problem},
    training_status::TrainingSnapshot,
};
use super::{Context, idempotency::IdempotencyKey, lookup::check_name};
use crate::api::extract::Idempotent;

/// Maximum number of ensemble members. Each member's predictions for the held-out rows are cached.
pub(crate) const MAX_MEMBERS: usize = 100;

/// Limits of effort `best`, whose ensemble can hold a model for each fold of each candidate.
const MAX_BAGGED_FOLDS: u32 = 20;
const MAX_CANDIDATES: usize = 50;

pub(crate) async fn create(
    cx: Context,
    Idempotent(key): Idempotent,
    WithRequirements { request, requires, .. }: WithRequirements<WithRecipe<NewTraining>>,
) -> Result<HttpResponse, Problem> {
    let StartedTraining { id, replicas, note } =
        start(&cx, &key, &request.request, &request.options, &requires).await?;
    let mut view = TrainingSnapshot::fetch(&cx, id, 0, 0).await?.view(&cx).await?;
    view.notes = warnings_first(note.into_iter().chain(view.notes));
    Ok(long_running::accepted(RecordKind::Training, id, Created { view, replicas }))
}

/// The result of [`start`].
pub(crate) struct StartedTraining {
    pub(crate) id: Digest,
    /// The number of durable replicas.
    replicas: u32,
    /// The reason why recipe 1 is used, unless it was asked for.
    note: Option<Note>,
}

/// Creates a training, which then runs in the background.
pub(crate) async fn start(
    cx: &Context,
    key: &IdempotencyKey,
    new: &NewTraining,
    recipe_options: &RecipeOptions,
    requires: &NewRequirements,
) -> Result<StartedTraining, Problem> {
    let engine = &cx.worker.engine;
    let options = TrainingOptions::for_training(cx, new).await?;
    let is_portfolio = new.models.is_empty() && new.ensemble.is_none();
    let request = RecipeRequest {
        options: recipe_options,
        params: new.models.iter().map(|model| &model.params).collect(),
        default_effort: if is_portfolio { Effort::Default } else { Effort::Fast },
        inherits_effort: new.ensemble.is_none(),
        is_complete: is_complete(engine, new),
    };
    let requested = request.resolve(options.dataset.column(&new.target))?;
    let build = |recipe: Option<&Recipe>| {
        let spec = build_spec(engine, &options, new, recipe)?;
        Ok(Body::Training(Training { spec, priority: new.priority.unwrap_or(0), stops: 0 }))
    };
    let (mut body, note) = build_with_recipe(cx, requested, build).await?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(cx, options.dataset_id, &new.target).await?,
    };
    // Register the request before admission, whose choice of plan depends on the current workers.
    cx.idempotency.register(key, &("training", body.id(), &name))?;
    let requirements = admission::admit(cx, &mut body, requires).await?;
    let (id, replicas) = long_running::create(cx, body, name, &requirements).await?;
    Ok(StartedTraining { id, replicas, note })
}

/// Returns `true` if a request leaves nothing to a default, as one made by `TrainingView::to_request`.
fn is_complete(engine: &Engine, new: &NewTraining) -> bool {
    let Some(task) = new.task else { return false };
    let has_all_params = |model: &NewModel| {
        let completed = engine.registry().check(&model.kind, task, &model.params);
        completed.is_ok_and(|completed| completed.0.len() == model.params.0.len())
    };
    let has_all_fields =
        new.features.is_some() && new.validation.is_some() && new.seed.is_some() && new.priority.is_some();
    has_all_fields && (1..=MAX_MODELS).contains(&new.models.len()) && new.models.iter().all(has_all_params)
}

/// Validates the request as far as possible before training starts, and partitions each job into work units.
fn build_spec(
    engine: &Engine,
    options: &TrainingOptions<'_>,
    new: &NewTraining,
    recipe: Option<&Recipe>,
) -> Result<TrainingSpec, Problem> {
    if let Some(recipe) = recipe.filter(|_| new.ensemble.is_some()) {
        check_ensemble_recipe(recipe)?;
    }
    let (base, recipe) =
        options.base_spec(engine, recipe, |recipe, shape| default_folds(recipe.effort, shape))?;
    let recipe = recipe.as_ref();
    let task = base.problem.task;
    let shape = shape(&options.dataset, &base.problem);
    let named = named_models(&new.models)?;
    let is_portfolio = named.is_empty();
    let requested =
        if is_portfolio { portfolio(engine, recipe, &options.dataset, &base.problem) } else { named };
    let is_bagging = new.ensemble.is_some_and(|ensemble| ensemble.method == Method::Bagging);
    let mut models: Vec<ModelSpec> = Vec::new();
    for (kind, params) in requested {
        let params = match recipe {
            Some(recipe) => recipe.apply(&params),
            None => params,
        };
        let params = engine.registry().complete(&kind, task, &params, &shape).map_err(algorithm_problem)?;
        options.check_model(engine, &base.problem, &kind, &params)?;
        let plan = engine.plan_fit(&kind, &params, &shape).map_err(algorithm_problem)?;
        let model = ModelSpec { kind, params, plan };
        // Bagged members may be identical, because each trains on its own sample of the rows.
        if is_bagging || !models.contains(&model) {
            models.push(model);
        } else if !is_portfolio {
            let detail =
                format!("{} is listed twice with the same hyperparameters: remove the duplicate", model.kind);
            return Err(Problem::of(ErrorCode::ModelTwice, detail));
        }
    }
    let ensemble = check_ensemble(new.ensemble, base.validation, models.len())?;
    let metric = match recipe {
        Some(recipe) => {
            let params: Vec<&Params> = models.iter().map(|model| &model.params).collect();
            Some(options.metric(shape.classes, recipe, &params, !is_portfolio)?)
        }
        None => options.first_recipe_metric(shape.classes)?,
    };
    if let Some(recipe) = recipe.filter(|recipe| recipe.effort == Effort::Best) {
        check_bagging(base.validation, models.len())?;
        let params = recipe.apply(&Params::default());
        models.push(ModelSpec { kind: ENSEMBLE.into(), params, plan: Plan::sequential(1) });
    }
    let mut spec = TrainingSpec { models, ensemble, metric, ..base };
    spec.evaluate = engine.plan_evaluate_models(&options.dataset, &spec);
    check_size(&spec, spec.models.len())?;
    engine.check_training_size(&options.dataset, &spec).map_err(size_problem)?;
    Ok(spec)
}

/// Returns the algorithms that a request names with their own hyperparameters. A repeated request also lists the
/// ensemble of effort `best`, which is left out.
fn named_models(models: &[NewModel]) -> Result<Vec<(String, Params)>, Problem> {
    if models.len() > MAX_MODELS {
        let detail = format!(
            "a training can have at most {MAX_MODELS} models, not {}: split it into several trainings",
            models.len()
        );
        return Err(Problem::of(ErrorCode::TooManyModels, detail));
    }
    let is_ensemble = |model: &NewModel| {
        model.kind == ENSEMBLE
            && Recipe::from_params(&model.params).is_some_and(|recipe| recipe.effort == Effort::Best)
    };
    let named = models.iter().filter(|model| !is_ensemble(model));
    Ok(named.map(|model| (model.kind.clone(), model.params.hyperparameters())).collect())
}

/// Returns the models of a request that names none.
fn portfolio(
    engine: &Engine,
    recipe: Option<&Recipe>,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Vec<(String, Params)> {
    let Some(recipe) = recipe else {
        let defaults = engine.registry().defaults(problem.task).into_iter();
        return defaults.map(|algorithm| (algorithm.name.into(), Params::default())).collect();
    };
    engine.portfolio(recipe, dataset, problem)
}

fn check_bagging(validation: Validation, candidates: usize) -> Result<(), Problem> {
    if candidates > MAX_CANDIDATES {
        let detail =
            format!("effort best combines at most {MAX_CANDIDATES} models, not {candidates}: list fewer");
        return Err(Problem::of(ErrorCode::TooManyModels, detail));
    }
    match validation {
        Validation::Folds(folds) if folds > MAX_BAGGED_FOLDS => {
            let detail = format!("effort best bags at most {MAX_BAGGED_FOLDS} folds, not {folds}: use fewer");
            Err(Problem::of(ErrorCode::BadFolds, detail))
        }
        Validation::Folds(_) | Validation::Holdout(_) => Ok(()),
    }
}

/// Rejects the options that the members of an `ensemble` cannot have.
fn check_ensemble_recipe(recipe: &Recipe) -> Result<(), Problem> {
    let options = [
        (recipe.effort != Effort::Fast, format!("effort {}", recipe.effort.name())),
        (recipe.time.is_some(), "time".into()),
        (recipe.weight.is_some(), "weight".into()),
        (recipe.threshold.is_some(), "threshold".into()),
    ];
    let Some((_, option)) = options.into_iter().find(|(is_set, _)| *is_set) else { return Ok(()) };
    let detail = format!(
        "ensemble cannot be combined with {option}: remove ensemble and use effort best, which also builds an ensemble"
    );
    Err(Problem::of(ErrorCode::BadEnsemble, detail))
}

/// Validates the ensemble options. An ensemble needs a holdout, because it is evaluated on rows that no
/// member was trained on.
fn check_ensemble(
    requested: Option<NewEnsemble>,
    validation: Validation,
    members: usize,
) -> Result<Option<EnsembleSpec>, Problem> {
    let Some(NewEnsemble { method, min_members }) = requested else { return Ok(None) };
    let invalid = |detail: String| Err(Problem::of(ErrorCode::BadEnsemble, detail));
    let min_members = min_members.unwrap_or(1);
    match validation {
        Validation::Folds(_) => invalid(
            "cross-validation leaves no held-out rows to evaluate the ensemble on: use holdout instead of \
             folds"
                .into(),
        ),
        Validation::Holdout(_) if !(2..=MAX_MEMBERS).contains(&members) => {
            invalid(format!("an ensemble must have from 2 to {MAX_MEMBERS} models, not {members}"))
        }
        Validation::Holdout(_) if min_members == 0 || min_members as usize > members => invalid(format!(
            "min_members must be from 1 to {members}, the number of members, not \
                             {min_members}"
        )),
        Validation::Holdout(_) => Ok(Some(EnsembleSpec { method, min_members })),
    }
}
