//! Validation and creation of trainings (`POST /v1/trainings`).

use axum::{extract::State, response::Response as HttpResponse};
use dml_compute::engine::shape;
use dml_core::{
    Body, Digest, EnsembleSpec, Method, ModelSpec, Params, Training, TrainingSpec, Validation,
    training::MAX_MODELS,
};

use super::{
    admission,
    extract::check_name,
    idempotency::IdempotencyKey,
    long_running,
    state::ApiState,
    training_options::{TrainingOptions, check_size, default_name, size_problem},
    training_status::TrainingSnapshot,
};
use crate::protocol::{
    problem::Problem,
    view::{NewEnsemble, NewModel, NewRequirements, NewTraining, WithRequirements},
};

/// Maximum number of ensemble members. Each member's predictions for the held-out rows are cached.
pub(super) const MAX_MEMBERS: usize = 100;

pub(super) async fn create(
    State(api): State<ApiState>,
    key: IdempotencyKey,
    WithRequirements { request: new, requires }: WithRequirements<NewTraining>,
) -> Result<HttpResponse, Problem> {
    let options = TrainingOptions::for_training(&api, &new).await?;
    let created = start(&api, &key, &options, &new, &requires).await?;
    long_running::created::<TrainingSnapshot>(&api, created, options.notes()).await
}

/// Creates a training, which then runs in the background. Returns its ID and the number of durable replicas.
pub(super) async fn start(
    api: &ApiState,
    key: &IdempotencyKey,
    options: &TrainingOptions<'_>,
    new: &NewTraining,
    requires: &NewRequirements,
) -> Result<(Digest, u32), Problem> {
    let spec = build_spec(api, options, new)?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(api, options.dataset_id, &new.target).await?,
    };
    let mut body = Body::Training(Training { spec, priority: new.priority.unwrap_or(0), stops: 0 });
    // Register the request before admission, whose choice of plan depends on the current workers.
    api.idempotency.register(key, &("training", body.id(), &name))?;
    let requirements = admission::admit(api, &mut body, requires).await?;
    long_running::create(api, body, name, &requirements).await
}

/// Validates the request as far as possible before training starts, and partitions each job into work units.
fn build_spec(
    api: &ApiState,
    options: &TrainingOptions<'_>,
    new: &NewTraining,
) -> Result<TrainingSpec, Problem> {
    let engine = &api.worker.engine;
    let base = options.base_spec(engine)?;
    let task = base.problem.task;
    let models = match new.models.as_slice() {
        [] => {
            let algorithms = engine.registry().defaults(task).into_iter();
            algorithms
                .map(|algorithm| NewModel { kind: algorithm.name.into(), params: Params::default() })
                .collect()
        }
        models if models.len() > MAX_MODELS => {
            let detail = format!(
                "a training can have at most {MAX_MODELS} models, not {}: split it into several trainings",
                models.len()
            );
            return Err(Problem::unprocessable("too-many-models", detail));
        }
        models => models.to_vec(),
    };
    let shape = shape(&options.dataset, &base.problem);
    let bagged = new.ensemble.is_some_and(|ensemble| ensemble.method == Method::Bagging);
    let models = models.into_iter().map(|model| {
        let to_problem = |error: dml_compute::registry::AlgorithmError| {
            Problem::unprocessable(error.code(), error.to_string())
        };
        let params =
            engine.registry().complete(&model.kind, task, &model.params, &shape).map_err(to_problem)?;
        let plan = engine.plan_fit(&model.kind, &params, &shape).map_err(to_problem)?;
        Ok(ModelSpec { kind: model.kind, params, plan })
    });
    let models = models.collect::<Result<Vec<_>, Problem>>()?;
    // Bagged members may be identical, because each trains on its own sample of the rows.
    let is_duplicate = |(index, model): &(usize, &ModelSpec)| !bagged && models[..*index].contains(model);
    if let Some((_, duplicate)) = models.iter().enumerate().find(is_duplicate) {
        let detail =
            format!("{} is listed twice with the same hyperparameters: remove the duplicate", duplicate.kind);
        return Err(Problem::unprocessable("model-twice", detail));
    }
    let ensemble = check_ensemble(new.ensemble, base.validation, models.len())?;
    let metric = options.metric(task, shape.classes)?;
    let mut spec = TrainingSpec { models, ensemble, metric, ..base };
    spec.evaluate = engine.plan_evaluate_models(&options.dataset, &spec);
    check_size(&spec, spec.models.len())?;
    engine.check_training_size(&options.dataset, &spec).map_err(size_problem)?;
    Ok(spec)
}

/// Validates the ensemble options. An ensemble needs a holdout, because it is evaluated on rows that no
/// member was trained on.
fn check_ensemble(
    requested: Option<NewEnsemble>,
    validation: Validation,
    members: usize,
) -> Result<Option<EnsembleSpec>, Problem> {
    let Some(NewEnsemble { method, min_members }) = requested else { return Ok(None) };
    let invalid = |detail: String| Err(Problem::unprocessable("bad-ensemble", detail));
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
