//! `/v1/ml-distributed`: ensembles that are fitted by whichever workers there are, and answer with the members that can
//! be had. An answer says which these were, why the others were not, and how good exactly these are together.
//!
//! Nothing is kept here that another worker does not find out by itself: any of them answers the next request.

mod batch_predict;
mod evaluation;
pub(super) mod members;
mod request;

use std::sync::Arc;

use arrow_array::RecordBatch;
use axum::{
    extract::{Request as HttpRequest, State as Extract},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_compute::{
    Scores,
    ensemble::{alike, combine},
    model::PredictError,
    table,
};
use dml_core::{Digest, EnsembleSpec, Method, record::Kind};
use serde::Deserialize;

use self::evaluation::LoadedMember;
use super::{
    cache::LoadedModel,
    extract::{QueryParams, check_name},
    idempotency::IdempotencyKey,
    long_running::{LongRunning, WaitQuery, wait_for},
    lookup::{resolve_id, unreachable_hint},
    models::{RowsBody, rows_format},
    negotiation::negotiate,
    state::ApiState,
    table_body::{JSON, TableFormat},
    training_status::TrainingSnapshot,
    trainings,
};
use crate::{
    protocol::{
        json::Json,
        problem::Problem,
        view::{EnsemblePredictions, EnsembleStep, EnsembleView, MemberError, MemberView},
    },
    telemetry::trace::propagate,
};

/// Tells that not all members took part: how many did, of how many.
const DEGRADED: &str = "dml-degraded";

/// What an ensemble is called that nobody gave a name.
const NAME: &str = "ml-distributed";

/// How long fitting is waited for if nothing else is said.
const FIT: &str = "300s";

/// Which ensemble is meant.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EnsembleQuery {
    name: Option<String>,
}

impl EnsembleQuery {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(NAME)
    }
}

/// What is to be predicted, and by which ensemble.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PredictQuery {
    name: Option<String>,
    /// A dataset, all of it, and not the rows of the body.
    dataset: Option<String>,
}

/// Fits an ensemble and waits for it. The same request is the same training, so whoever lost the answer sends it again,
/// to any worker.
pub(super) async fn fit(
    Extract(api): Extract<ApiState>,
    QueryParams(wait): QueryParams<WaitQuery>,
    key: IdempotencyKey,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let until = WaitQuery { wait: wait.wait.or(Some(FIT.into())) }.until()?;
    let new = request::read(request).await?;
    let name = new.name.as_deref().map_or(Ok(NAME.into()), check_name)?;
    let wanted = request::training(&api, new, &name).await?;
    let (id, _) = trainings::start(&api, &key, &wanted).await?;
    let family: TrainingSnapshot = wait_for(&api, id, until).await?;
    if !family.is_over() && api.worker.is_stopping() {
        // The client, or the proxy before this worker, asks another.
        return Err(Problem::unavailable("this worker is about to end: ask another"));
    }
    let asked = ResolvedEnsemble::of(family.into(), name)?;
    let assembled = asked.assemble(&api).await?;
    for error in assembled.view.errors.iter().filter(|error| error.step == EnsembleStep::Fit) {
        let (ensemble, member, why) = (&asked.name, error.member.as_deref(), &error.why);
        tracing::warn!(ensemble, member, why, "a member of an ensemble was not fitted");
    }
    Ok(answer(Json(assembled.view.clone()), &assembled.view))
}

/// Measures the members that there are, together.
pub(super) async fn evaluate(
    Extract(api): Extract<ApiState>,
    QueryParams(which): QueryParams<EnsembleQuery>,
) -> Result<HttpResponse, Problem> {
    let assembled = ResolvedEnsemble::find(&api, which.name()).await?.assemble(&api).await?;
    Ok(answer(Json(assembled.view.clone()), &assembled.view))
}

/// Predicts rows with the members that there are.
pub(super) async fn predict(
    Extract(api): Extract<ApiState>,
    QueryParams(PredictQuery { name, dataset }): QueryParams<PredictQuery>,
    headers: HeaderMap,
    request: HttpRequest,
) -> Result<HttpResponse, Problem> {
    let name = name.as_deref().unwrap_or(NAME);
    if let Some(dataset) = dataset {
        return ResolvedEnsemble::find(&api, name).await?.predict_all(&api, &dataset, &headers).await;
    }
    let kind = rows_format(&headers)?;
    let mut offers = TableFormat::OFFERS;
    offers.sort_by_key(|offer| *offer != JSON);
    let form = negotiate(&headers, &offers)?;
    let asked = ResolvedEnsemble::find(&api, name).await?;
    let (members, errors) = asked.members(&api).await?;
    let mut rows = RowsBody::receive(kind, request).await?;
    let turn = rows.turn.take();
    let scored = move || -> Result<_, Problem> {
        let inputs = members.first().map(|member| member.model.inputs()).unwrap_or_default();
        let batch = rows.read_lenient(inputs)?;
        members.into_iter().map(|member| scores(&member.model, &batch).map(|said| (member, said))).collect()
    };
    let scored: Vec<_> = on_a_thread(scored).await?;
    let (mut members, mut scores, mut errors) = (Vec::new(), Vec::new(), errors);
    for (member, said) in scored {
        match said {
            Ok(said) => {
                members.push(member);
                scores.push(said);
            }
            Err(why) => {
                tracing::warn!(ensemble = asked.name, member = member.name, why, "a member cannot predict");
                errors.push(MemberError { member: Some(member.name), step: EnsembleStep::Predict, why });
            }
        }
    }
    asked.enough(members.len(), &errors)?;
    let AvailableMembers { view, members } = asked.evaluate(&api, members, errors).await;
    let form = form.to_string();
    let write = move || {
        let _turn = turn;
        let weights: Vec<f64> = view.members.iter().map(|member| member.weight).collect();
        let each: Vec<&Scores> = scores.iter().collect();
        let together = combine(view.method, &weights, &each);
        let (Some(together), Some(first)) = (together, members.first()) else {
            return Err(Problem::internal("the members of the ensemble do not fit together"));
        };
        let table = first.model.model().output(&together);
        if form == JSON {
            let predictions = table::to_json_rows(&table);
            return Ok(answer(Json(EnsemblePredictions { predictions, ensemble: view.clone() }), &view));
        }
        let mut out = Vec::new();
        TableFormat::of(&form).write(&table, true, &mut out)?;
        Ok(answer(([(header::CONTENT_TYPE, form)], out), &view))
    };
    on_a_thread(write).await
}

/// What takes time does not keep other requests waiting.
async fn on_a_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::task::spawn_blocking(propagate(work)).await;
    done.unwrap_or_else(|error| Err(Problem::internal(error.to_string())))
}

/// What a member says of rows. Rows that do not fit are the user's fault; all else is the member's.
fn scores(member: &LoadedModel, batch: &RecordBatch) -> Result<Result<Scores, String>, Problem> {
    match member.scores(batch) {
        Ok(scores) => Ok(Ok(scores)),
        Err(PredictError::Model(error)) => Ok(Err(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn answer(response: impl IntoResponse, view: &EnsembleView) -> HttpResponse {
    let mut response = response.into_response();
    if view.members_used < view.members_total {
        let share = format!("{}/{}", view.members_used, view.members_total);
        let share = HeaderValue::try_from(share).expect("digits are plain");
        response.headers_mut().insert(DEGRADED, share);
    }
    response
}

/// An ensemble that was asked for.
struct ResolvedEnsemble {
    family: Arc<TrainingSnapshot>,
    ensemble: EnsembleSpec,
    name: String,
}

/// The members that an answer is from, and what is told of them.
struct AvailableMembers {
    view: EnsembleView,
    members: Vec<LoadedMember>,
}

impl ResolvedEnsemble {
    /// The ensemble that was fitted last under this name.
    async fn find(api: &ApiState, name: &str) -> Result<Self, Problem> {
        let turn = match api.cache.family(name) {
            Ok(family) => return Self::of(family, name.into()),
            Err(turn) => turn,
        };
        let not_fitted = |why: &str| {
            let detail = format!("{why}: POST /v1/ml-distributed/fit first");
            Problem::conflict("not-fitted", detail)
        };
        let id: Digest = match resolve_id(api, Kind::Training, name).await {
            Ok(id) => id,
            Err(problem) if problem.status == 404 => {
                return Err(not_fitted(&format!(
                    "no ensemble '{name}' was fitted yet{}",
                    unreachable_hint(api)
                )));
            }
            Err(problem) => return Err(problem),
        };
        let family = Arc::new(TrainingSnapshot::fetch(api, id, 0, 0).await?);
        let asked = Self::of(family.clone(), name.into())?;
        if family.state().is_final() {
            api.cache.insert_training(name, &family, turn);
        } else if family.finished() < asked.least() {
            return Err(not_fitted(&format!("the ensemble '{name}' is still being fitted")));
        }
        Ok(asked)
    }

    fn of(family: Arc<TrainingSnapshot>, name: String) -> Result<Self, Problem> {
        let Some(ensemble) = family.training.spec.ensemble else {
            let detail = format!(
                "the training '{name}' is no ensemble: its models predict each by itself, at /v1/models/{name}/predict"
            );
            return Err(Problem::conflict("not-an-ensemble", detail));
        };
        Ok(Self { family, ensemble, name })
    }

    fn least(&self) -> usize {
        self.ensemble.min_members.max(1) as usize
    }

    /// The members that are at hand, if they are enough.
    async fn members(&self, api: &ApiState) -> Result<(Vec<LoadedMember>, Vec<MemberError>), Problem> {
        let (members, errors) = members::load_available(api, &self.family).await;
        self.enough(members.len(), &errors)?;
        Ok((members, errors))
    }

    fn enough(&self, members: usize, errors: &[MemberError]) -> Result<(), Problem> {
        if members >= self.least() {
            return Ok(());
        }
        let why = |error: &MemberError| {
            format!("{}: {}", error.member.as_deref().unwrap_or("the ensemble"), error.why)
        };
        let why: Vec<String> = errors.iter().map(why).collect();
        let for_good = self.family.state().is_final() && self.family.finished() < self.least();
        let (status, mend) = match for_good {
            true => (StatusCode::CONFLICT, "the others could not be fitted, so fit other models"),
            false => (StatusCode::SERVICE_UNAVAILABLE, "try again, or fit it again"),
        };
        let detail = format!(
            "{members} of {} members can be had, and the ensemble '{}' takes {}: {mend} ({})",
            self.family.training.spec.models.len(),
            self.name,
            self.least(),
            why.join("; ")
        );
        tracing::error!(ensemble = self.name, members, least = self.least(), "an ensemble cannot answer");
        Err(Problem::new(status, "too-few-members", detail))
    }

    async fn assemble(&self, api: &ApiState) -> Result<AvailableMembers, Problem> {
        let (members, errors) = self.members(api).await?;
        Ok(self.evaluate(api, members, errors).await)
    }

    /// What is told of these members, and how much each counts.
    async fn evaluate(
        &self,
        api: &ApiState,
        members: Vec<LoadedMember>,
        mut errors: Vec<MemberError>,
    ) -> AvailableMembers {
        let spec = &self.family.training.spec;
        let bench = api.ensembles.evaluators.of(self.family.id);
        let judged = bench.evaluate(&api.worker, spec, &members).await;
        let (weights, quality) = match judged {
            Ok(judged) => (judged.weights.clone(), Some(judged.report.clone())),
            Err(mut why) => {
                if self.ensemble.method == Method::Stacking {
                    why.push_str("; until then members count alike");
                }
                errors.push(MemberError { member: None, step: EnsembleStep::Evaluate, why });
                (alike(members.len()), None)
            }
        };
        let told = members.iter().zip(weights);
        let told =
            told.map(|(member, weight)| MemberView { name: member.name.clone(), model: member.id, weight });
        let view = EnsembleView {
            training: self.family.id,
            name: self.name.clone(),
            dataset: spec.problem.dataset,
            task: spec.problem.task,
            target: spec.problem.target.clone(),
            method: self.ensemble.method,
            members_used: members.len(),
            members_total: spec.models.len(),
            min_members: self.ensemble.min_members,
            members: told.collect(),
            errors,
            quality,
        };
        AvailableMembers { view, members }
    }
}
