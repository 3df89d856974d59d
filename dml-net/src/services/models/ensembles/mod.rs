//! `/v1/ml-distributed`: fitting, evaluation and prediction with ensembles.
//!
//! An ensemble responds using whichever members are available. The response lists those members, explains why
//! the others are missing, and reports the quality of exactly that subset. A worker keeps only caches, so any
//! worker can serve the next request.

mod batch_predict;
mod evaluation;
pub(crate) mod members;
mod request;

use std::{sync::Arc, time::Duration};

use arrow_array::RecordBatch;
use axum::{
    extract::Request as HttpRequest,
    http::{HeaderMap, HeaderValue, StatusCode},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::{
    Model, Scores,
    ensemble::{combine, uniform_weights},
    model::{CategoryReport, PredictError},
    table::OutputFormat,
};
use dml_core::{Digest, EnsembleSpec, ErrorCode, Method, record::RecordKind};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    view::{EnsemblePredictions, EnsembleStep, EnsembleView, MemberError, MemberView},
};
use dml_net_transport::telemetry::trace::propagate;
use serde::Deserialize;

use self::evaluation::LoadedMember;
use super::{
    model_resolution::serving_training,
    rows_body::{JsonShapes, RowsBody, request_format},
};
use crate::{
    api::{
        extract::{Idempotent, QueryParams},
        table_query::TableQuery,
    },
    services::{
        Context,
        cache::LoadedModel,
        download::negotiate_format,
        lookup::{check_name, resolve_id, unreachable_hint},
        trainings::{
            self,
            long_running::{LongRunning, WaitQuery, wait_for},
            training_status::TrainingSnapshot,
        },
    },
};

/// Response header that is set if members are missing. Its value is `USED/TOTAL`.
const DEGRADED_HEADER: &str = "dml-degraded";

/// Name of an ensemble if the request gives none.
const DEFAULT_NAME: &str = "ml-distributed";

/// Default value of `wait` when fitting.
const DEFAULT_FIT_WAIT: &str = "300s";

/// Number of times to poll for the stacking weights before falling back to uniform weights.
const MAX_WEIGHT_POLLS: usize = 30;
const WEIGHT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Query parameters that select an ensemble.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EnsembleQuery {
    name: Option<String>,
}

impl EnsembleQuery {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_NAME)
    }
}

/// Fits an ensemble and waits for it. Identical requests map to one training, so a client can retry on any
/// worker.
pub(crate) async fn fit(
    cx: Context,
    QueryParams(wait): QueryParams<WaitQuery>,
    Idempotent(key): Idempotent,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let until = WaitQuery { wait: wait.wait.or(Some(DEFAULT_FIT_WAIT.into())) }.until()?;
    let new = request::read(request).await?;
    let name = new.name.as_deref().map_or(Ok(DEFAULT_NAME.into()), check_name)?;
    let new_training = request::to_training(&cx, new, &name).await?;
    let id = trainings::start(&cx, &key, &new_training, &Default::default(), &Default::default()).await?.id;
    let snapshot: TrainingSnapshot = wait_for(&cx, id, until).await?;
    if !snapshot.is_over() && cx.worker.is_stopping() {
        // The client, or a proxy in front of this worker, retries on another worker.
        return Err(Problem::unavailable("this worker is shutting down: retry on another worker"));
    }
    let resolved = ResolvedEnsemble::new(snapshot.into(), name)?;
    let available = resolved.load_and_evaluate(&cx).await?;
    for error in available.view.errors.iter().filter(|error| error.step == EnsembleStep::Fit) {
        tracing::warn!(
            ensemble = resolved.name,
            member = error.member.as_deref(),
            why = error.why,
            "ensemble member was not fitted"
        );
    }
    Ok(respond(Json(available.view.clone()), &available.view))
}

/// Evaluates the ensemble of the available members.
pub(crate) async fn evaluate(
    cx: Context,
    QueryParams(query): QueryParams<EnsembleQuery>,
) -> Result<HttpResponse, Problem> {
    let available = ResolvedEnsemble::find(&cx, query.name()).await?.load_and_evaluate(&cx).await?;
    Ok(respond(Json(available.view.clone()), &available.view))
}

/// Predicts rows with the available members.
pub(crate) async fn predict(
    cx: Context,
    query: TableQuery,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    query.deny_unknown(&["name", "dataset", "escape"])?;
    let name = query.get("name")?.unwrap_or(DEFAULT_NAME);
    if let Some(dataset) = query.get("dataset")? {
        let options = query.download_options()?;
        return ResolvedEnsemble::find(&cx, name).await?.predict_all(&cx, dataset, options, &headers).await;
    }
    let input_format = request_format(&headers)?;
    let output_format = negotiate_format(&headers, OutputFormat::Json)?;
    let resolved = ResolvedEnsemble::find(&cx, name).await?;
    let (members, mut errors) = resolved.load_members(&cx).await?;
    let models: Vec<_> = members.iter().map(|member| member.model.model()).collect();
    let feature_set = cx.worker.serving.feature_sets().of(&models).await?;
    let mut body = RowsBody::receive(input_format, &query, request).await?;
    let permit = body.permit.take();
    let score_all = move || -> Result<_, Problem> {
        let models: Vec<_> = members.iter().map(|member| member.model.model()).collect();
        let mut rows = body.read(&models, feature_set.as_deref(), JsonShapes::AlsoSingleRow)?;
        // The members were trained on the same table, so one of them speaks for all.
        if let Some(first) = members.first() {
            let mut categories = CategoryReport::default();
            first.model.check_categories(&rows.batch, &mut categories)?;
            rows.notes.extend(categories.notes());
        }
        let scored = members
            .into_iter()
            .map(|member| score_member(&member.model, &rows.batch).map(|result| (member, result)));
        Ok((scored.collect::<Result<Vec<_>, _>>()?, rows))
    };
    let (scored, rows) = run_blocking(score_all).await?;
    let mut members = Vec::new();
    let mut scores = Vec::new();
    for (member, result) in scored {
        match result {
            Ok(member_scores) => {
                members.push(member);
                scores.push(member_scores);
            }
            Err(why) => {
                tracing::warn!(
                    ensemble = resolved.name,
                    member = member.name,
                    why,
                    "ensemble member failed to predict"
                );
                errors.push(MemberError { member: Some(member.name), step: EnsembleStep::Predict, why });
            }
        }
    }
    resolved.require_min_members(members.len(), &errors)?;
    let AvailableMembers { view, members } = resolved.evaluate(&cx, members, errors).await;
    let write = move || {
        let _permit = permit;
        let weights: Vec<f64> = view.members.iter().map(|member| member.weight).collect();
        let all_scores: Vec<&Scores> = scores.iter().collect();
        let combined = combine(view.method, &weights, &all_scores);
        let (Some(combined), Some(first)) = (combined, members.first()) else {
            return Err(Problem::internal("the ensemble members have incompatible outputs"));
        };
        let table = first.model.model().output(&combined);
        let document = |predictions| EnsemblePredictions { predictions, ensemble: view.clone() };
        Ok(respond(rows.respond(&table, output_format, document)?, &view))
    };
    run_blocking(write).await
}

/// Combines all fitted members of a finished ensemble into one model file. Returns it with its metrics.
pub(crate) async fn freeze(
    cx: &Context,
    snapshot: Arc<TrainingSnapshot>,
    name: &str,
) -> Result<(Vec<u8>, Option<serde_json::Value>), Problem> {
    let resolved = ResolvedEnsemble::new(snapshot, name.into())?;
    let (members, errors) = resolved.load_members(cx).await?;
    let AvailableMembers { view, members } = resolved.evaluate_patiently(cx, members, errors).await;
    // The result is permanent, so it must not lack a member or its weights because of a passing failure.
    let needs_weights = view.method == Method::Stacking;
    let is_lacking = |error: &&MemberError| {
        error.step == EnsembleStep::Load || error.step == EnsembleStep::Evaluate && needs_weights
    };
    if let Some(error) = view.errors.iter().find(is_lacking) {
        return Err(Problem::unavailable(format!(
            "the ensemble '{name}' is not completely available: {}",
            error.why
        )));
    }
    let metrics = view.quality.as_ref().and_then(|quality| serde_json::to_value(quality).ok());
    let combine = move || {
        let weights = view.members.iter().map(|member| member.weight);
        let weighted: Vec<_> = members.iter().map(|member| member.model.model()).zip(weights).collect();
        let model = Model::ensemble(view.method, &weighted);
        Ok(model.map_err(|error| Problem::of(ErrorCode::BadModel, error.to_string()))?.to_bytes())
    };
    Ok((run_blocking(combine).await?, metrics))
}

/// Runs CPU-bound work on a blocking thread, so that it does not delay other requests.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let joined = tokio::task::spawn_blocking(propagate(work)).await;
    joined.unwrap_or_else(|error| Err(Problem::internal(error.to_string())))
}

/// Scores rows with one member. The outer error is invalid input, which fails the request. The inner error is
/// a failure of this member, which only excludes it.
fn score_member(member: &LoadedModel, batch: &RecordBatch) -> Result<Result<Scores, String>, Problem> {
    match member.scores(batch) {
        Ok(scores) => Ok(Ok(scores)),
        Err(PredictError::Model(error)) => Ok(Err(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Builds the response, adding [`DEGRADED_HEADER`] if members are missing.
fn respond(response: impl IntoResponse, view: &EnsembleView) -> HttpResponse {
    let mut response = response.into_response();
    if view.members_used < view.members_total {
        let ratio = format!("{}/{}", view.members_used, view.members_total);
        let ratio = HeaderValue::try_from(ratio).expect("digits and a slash are a valid header value");
        response.headers_mut().insert(DEGRADED_HEADER, ratio);
    }
    response
}

/// The ensemble that a request refers to.
struct ResolvedEnsemble {
    snapshot: Arc<TrainingSnapshot>,
    ensemble: EnsembleSpec,
    name: String,
}

/// The members that contribute to a response, and the view that describes them.
struct AvailableMembers {
    view: EnsembleView,
    members: Vec<LoadedMember>,
}

impl ResolvedEnsemble {
    /// Looks up the ensemble that was most recently fitted under `name`.
    async fn find(cx: &Context, name: &str) -> Result<Self, Problem> {
        let epoch = match cx.cache.training(name) {
            Ok(snapshot) => return Self::new(snapshot, name.into()),
            Err(epoch) => epoch,
        };
        let not_fitted = |why: &str| {
            let detail = format!("{why}: POST /v1/ml-distributed/fit first");
            Problem::of(ErrorCode::NotFitted, detail)
        };
        let id: Digest = match resolve_id(cx, RecordKind::Training, name).await {
            Ok(id) => id,
            Err(problem) if problem.status == 404 => {
                return Err(not_fitted(&format!(
                    "no ensemble '{name}' has been fitted{}",
                    unreachable_hint(cx)
                )));
            }
            Err(problem) => return Err(problem),
        };
        let (snapshot, is_final) = serving_training(cx, name, id).await?;
        let snapshot = Arc::new(snapshot);
        let resolved = Self::new(snapshot.clone(), name.into())?;
        if is_final {
            cx.cache.insert_training(name, &snapshot, epoch);
        } else if snapshot.fitted_count() < resolved.min_members() {
            return Err(not_fitted(&format!("the ensemble '{name}' is still being fitted")));
        }
        Ok(resolved)
    }

    fn new(snapshot: Arc<TrainingSnapshot>, name: String) -> Result<Self, Problem> {
        let Some(ensemble) = snapshot.training.spec.ensemble else {
            let detail = format!(
                "the training '{name}' is not an ensemble: predict with its individual models at \
                 /v1/models/{name}/predict"
            );
            return Err(Problem::of(ErrorCode::NotAnEnsemble, detail));
        };
        Ok(Self { snapshot, ensemble, name })
    }

    fn min_members(&self) -> usize {
        self.ensemble.min_members.max(1) as usize
    }

    /// Loads the available members. Fails if there are fewer than `min_members`.
    async fn load_members(&self, cx: &Context) -> Result<(Vec<LoadedMember>, Vec<MemberError>), Problem> {
        let (members, errors) = members::load_available(cx, &self.snapshot).await;
        self.require_min_members(members.len(), &errors)?;
        Ok((members, errors))
    }

    /// Fails if `members` is below `min_members`: with 409 if too few were fitted, or with 503 if a retry may
    /// help.
    fn require_min_members(&self, members: usize, errors: &[MemberError]) -> Result<(), Problem> {
        if members >= self.min_members() {
            return Ok(());
        }
        let describe = |error: &MemberError| {
            format!("{}: {}", error.member.as_deref().unwrap_or("the ensemble"), error.why)
        };
        let reasons: Vec<String> = errors.iter().map(describe).collect();
        let is_permanent =
            self.snapshot.state().is_final() && self.snapshot.fitted_count() < self.min_members();
        let (status, remedy) = match is_permanent {
            true => (StatusCode::CONFLICT, "the others failed to fit, so choose different models"),
            false => (StatusCode::SERVICE_UNAVAILABLE, "retry, or fit the ensemble again"),
        };
        let detail = format!(
            "{members} of {} members are available, but the ensemble '{}' requires {}: {remedy} ({})",
            self.snapshot.training.spec.models.len(),
            self.name,
            self.min_members(),
            reasons.join("; ")
        );
        tracing::error!(
            ensemble = self.name,
            members,
            least = self.min_members(),
            "too few ensemble members are available"
        );
        Err(Problem::of(ErrorCode::TooFewMembers, detail).with_status(status))
    }

    async fn load_and_evaluate(&self, cx: &Context) -> Result<AvailableMembers, Problem> {
        let (members, errors) = self.load_members(cx).await?;
        Ok(self.evaluate(cx, members, errors).await)
    }

    /// Like [`Self::evaluate`], but waits for stacking weights that are still being computed.
    async fn evaluate_patiently(
        &self,
        cx: &Context,
        members: Vec<LoadedMember>,
        errors: Vec<MemberError>,
    ) -> AvailableMembers {
        for _ in 0..MAX_WEIGHT_POLLS {
            let available = self.evaluate(cx, members.clone(), errors.clone()).await;
            if available.view.quality.is_some() || self.ensemble.method != Method::Stacking {
                return available;
            }
            tokio::time::sleep(WEIGHT_POLL_INTERVAL).await;
        }
        self.evaluate(cx, members, errors).await
    }

    /// Computes the weights and the combined quality of `members`. Falls back to uniform weights if the
    /// evaluation fails or is still running.
    async fn evaluate(
        &self,
        cx: &Context,
        members: Vec<LoadedMember>,
        mut errors: Vec<MemberError>,
    ) -> AvailableMembers {
        let spec = &self.snapshot.training.spec;
        let evaluator = cx.ensembles.evaluators.get_or_create(self.snapshot.id);
        let result = evaluator.evaluate(&cx.worker, spec, &members).await;
        let (weights, quality) = match result {
            Ok(evaluation) => (evaluation.weights.clone(), Some(evaluation.report.clone())),
            Err(mut why) => {
                if self.ensemble.method == Method::Stacking {
                    why.push_str("; members are weighted equally in the meantime");
                }
                errors.push(MemberError { member: None, step: EnsembleStep::Evaluate, why });
                (uniform_weights(members.len()), None)
            }
        };
        let member_views = members.iter().zip(weights).map(|(member, weight)| MemberView {
            name: member.name.clone(),
            model: member.id,
            weight,
        });
        let view = EnsembleView {
            training: self.snapshot.id,
            name: self.name.clone(),
            dataset: spec.problem.dataset,
            task: spec.problem.task,
            target: spec.problem.target.clone(),
            method: self.ensemble.method,
            members_used: members.len(),
            members_total: spec.models.len(),
            min_members: self.ensemble.min_members,
            members: member_views.collect(),
            errors,
            quality,
        };
        AvailableMembers { view, members }
    }
}
