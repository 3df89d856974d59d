//! `/v1/trainings`.

use axum::{extract::State as Extract, response::Response as HttpResponse};
use dml_compute::engine::shape;
use dml_core::{
    Body, Digest, EnsembleSpec, Method, ModelSpec, Params, Training, TrainingSpec, Validation,
    training::MAX_MODELS,
};

use super::{
    extract::{JsonBody, check_name},
    idempotency::IdempotencyKey,
    long_running,
    state::ApiState,
    training_options::{TrainingOptions, check_size, default_name},
    training_status::TrainingSnapshot,
};
use crate::protocol::{
    problem::Problem,
    view::{NewEnsemble, NewModel, NewTraining},
};

/// How many may predict together: what each says of held-out rows is kept.
pub(super) const MAX_MEMBERS: usize = 100;

pub(super) async fn create(
    Extract(api): Extract<ApiState>,
    key: IdempotencyKey,
    JsonBody(new): JsonBody<NewTraining>,
) -> Result<HttpResponse, Problem> {
    long_running::created::<TrainingSnapshot>(&api, start(&api, &key, &new).await?).await
}

/// Creates a training; it goes on by itself. Gives its id, and on how many nodes it is durable.
pub(super) async fn start(
    api: &ApiState,
    key: &IdempotencyKey,
    new: &NewTraining,
) -> Result<(Digest, u32), Problem> {
    let options = TrainingOptions::for_training(api, new).await?;
    let spec = specify(api, &options, new)?;
    let name = match &new.name {
        Some(name) => check_name(name)?,
        None => default_name(api, options.dataset_id, &new.target).await?,
    };
    api.idempotency.register(key, &("training", spec.id(), &name))?;
    let training = Training { spec, priority: new.priority.unwrap_or(0), stops: 0 };
    long_running::create(api, Body::Training(training), name).await
}

/// Checks everything that can be known before the work begins, and fixes how the work is cut.
fn specify(
    api: &ApiState,
    options: &TrainingOptions<'_>,
    new: &NewTraining,
) -> Result<TrainingSpec, Problem> {
    let engine = &api.worker.engine;
    let base = options.base_spec(engine)?;
    let task = base.problem.task;
    let models = match new.models.as_slice() {
        [] => {
            let kinds = engine.registry().defaults(task).into_iter();
            kinds.map(|kind| NewModel { kind: kind.name.into(), params: Params::default() }).collect()
        }
        models if models.len() > MAX_MODELS => {
            let detail =
                format!("a training has at most {MAX_MODELS} models, not {}: make several", models.len());
            return Err(Problem::unprocessable("too-many-models", detail));
        }
        models => models.to_vec(),
    };
    let shape = shape(&options.dataset, &base.problem);
    let bagged = new.ensemble.is_some_and(|ensemble| ensemble.method == Method::Bagging);
    let models = models.into_iter().map(|model| {
        let refused =
            |error: dml_compute::registry::KindError| Problem::unprocessable(error.code(), error.to_string());
        let params = engine.registry().check(&model.kind, task, &model.params).map_err(refused)?;
        let plan = engine.plan_fit(&model.kind, &params, &shape).map_err(refused)?;
        Ok(ModelSpec { kind: model.kind, params, plan })
    });
    let models = models.collect::<Result<Vec<_>, Problem>>()?;
    // Of a bagged ensemble each model learns from rows of its own.
    let twice = |(m, model): &(usize, &ModelSpec)| !bagged && models[..*m].contains(model);
    if let Some(twice) = models.iter().enumerate().find(twice) {
        let detail = format!("{} stands there twice with the same parameters: once is enough", twice.1.kind);
        return Err(Problem::unprocessable("model-twice", detail));
    }
    let ensemble = check_ensemble(new.ensemble, base.validation, models.len())?;
    let metric = options.metric(task, shape.classes)?;
    let spec = TrainingSpec { models, ensemble, metric, ..base };
    check_size(&spec, spec.models.len())?;
    Ok(spec)
}

/// An ensemble is judged by rows that none of its members has seen: those of a hold-out.
fn check_ensemble(
    wanted: Option<NewEnsemble>,
    validation: Validation,
    members: usize,
) -> Result<Option<EnsembleSpec>, Problem> {
    let Some(NewEnsemble { method, min_members }) = wanted else { return Ok(None) };
    let wrong = |detail: String| Err(Problem::unprocessable("bad-ensemble", detail));
    let min_members = min_members.unwrap_or(1);
    match validation {
        Validation::Folds(_) => wrong(
            "with folds no rows are left by which the members could be judged together: say holdout instead"
                .into(),
        ),
        Validation::Holdout(_) if !(2..=MAX_MEMBERS).contains(&members) => {
            wrong(format!("an ensemble has from 2 to {MAX_MEMBERS} models, not {members}"))
        }
        Validation::Holdout(_) if min_members == 0 || min_members as usize > members => {
            wrong(format!("min_members is from 1 to {members}, the number of members, not {min_members}"))
        }
        Validation::Holdout(_) => Ok(Some(EnsembleSpec { method, min_members })),
    }
}
