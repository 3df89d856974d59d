//! What a db node answers on HTTP, to workers and to other db nodes.

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, Path, Query, Request as HttpRequest, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response as HttpResponse},
    routing::{get, post, put},
};
use dml_core::node::{Assignment, Envelope, Message, Outcome, Refusal, Request, Response};
use dml_store::StoreError;
use futures_util::future::join_all;
use serde::Deserialize;

use super::{
    Db, allgather, authorization, join,
    messaging::{DecodedMessage, MESSAGES_MEDIA_TYPE, MessageDecoder},
    metrics_endpoint,
    node_auth::require_node_certificate,
    nodes,
};
use crate::{
    protocol::{
        allgather::{MAX_BYTES as MAX_GATHER_BYTES, PATH as ALLGATHER},
        format::size,
        json::Json,
        problem::Problem,
        routes::{
            BATCH, BatchResponses, JOIN, MAX_BATCH, MAX_BLOB_BYTES, MESSAGES, METRICS, REVOKED, parse_digest,
        },
        view::DiskView,
    },
    telemetry::{
        metrics::instrument,
        trace::{Trace, propagate_async},
    },
    transport::{handshake::require_same_cluster, identity::Caller, rpc::VerifiedBlob, server::BodyBudget},
};

/// The largest request to join, in bytes.
const MAX_JOIN: usize = 16 << 10;

/// The largest request to the brain: the record of a dataset with very many chunks.
const MAX_ASK: usize = 64 << 20;

/// The largest requests that come together, in bytes: each is small.
const MAX_ASKS: usize = 4 << 20;

/// How much memory the bodies of requests may take together: two of the largest blobs.
const MAX_BODY_MEMORY: usize = 2 * MAX_BLOB_BYTES;

impl Db {
    /// What the node answers on HTTP: to be served, nested in a larger app, or asked in the same process.
    pub fn router(&self) -> Router {
        let router = base_router(self.clone());
        let router = match &self.state.membership {
            Some(membership) => {
                let same_cluster = middleware::from_fn_with_state(membership.cluster(), require_same_cluster);
                router.merge(membership.router()).layer(same_cluster)
            }
            None => router,
        };
        let router = match &self.state.identity {
            Some(own) => {
                router.layer(middleware::from_fn_with_state(own.revoked(), require_node_certificate))
            }
            None => router,
        };
        let bodies = BodyBudget::new(MAX_BODY_MEMORY);
        let count = move |request: HttpRequest, next: Next| {
            let bodies = bodies.clone();
            async move { bodies.answer(request, next).await }
        };
        instrument(router.layer(middleware::from_fn(count)), self.state.metrics.requests.clone())
    }
}

fn base_router(db: Db) -> Router {
    Router::new()
        .route("/v1/ask", post(ask).layer(DefaultBodyLimit::max(MAX_ASK)))
        .route(BATCH, post(asks).layer(DefaultBodyLimit::max(MAX_ASKS)))
        .route(MESSAGES, post(letters))
        .route("/v1/blobs/{digest}", put(put_blob).get(blob).layer(DefaultBodyLimit::max(MAX_BLOB_BYTES)))
        .route(
            &format!("{ALLGATHER}/{{job}}"),
            post(allgather::gather).layer(DefaultBodyLimit::max(MAX_GATHER_BYTES)),
        )
        .route("/v1/nodes", get(nodes::list))
        .route(REVOKED, get(revoked))
        .route(JOIN, post(join::join).layer(DefaultBodyLimit::max(MAX_JOIN)))
        .route(METRICS, get(metrics_endpoint::page))
        .route("/healthz", get(async || "alive\n"))
        .route("/readyz", get(ready))
        .with_state(db)
}

async fn ready(State(db): State<Db>) -> Result<&'static str, Problem> {
    if *db.state.leaving.borrow() {
        return Err(leaving());
    }
    let answer = db.state.inbox.inspect(|_| ()).await;
    answer.map(|()| "ready\n").ok_or_else(|| Problem::unavailable("this db node has stopped"))
}

async fn revoked(State(db): State<Db>) -> Json<Vec<String>> {
    Json(db.state.identity.as_ref().map(|own| own.revoked().names()).unwrap_or_default())
}

fn leaving() -> Problem {
    Problem::unavailable("this db node is about to end")
}

async fn ask(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    headers: HeaderMap,
    Json(request): Json<Request>,
) -> Result<Json<Response>, Problem> {
    authorization::authorize(&db, caller.map(|Extension(caller)| caller), &headers, &request).await?;
    dispatch(&db, request).await.map(Json)
}

/// Several requests, each answered as if it had come by itself.
async fn asks(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    headers: HeaderMap,
    Json(requests): Json<Vec<Request>>,
) -> Result<Json<BatchResponses>, Problem> {
    if requests.len() > MAX_BATCH {
        let detail = format!("at most {MAX_BATCH} requests go together, not {}", requests.len());
        return Err(Problem::unprocessable("too-many-requests", detail));
    }
    let caller = caller.map(|Extension(caller)| caller);
    let answer = async |request| {
        authorization::authorize(&db, caller, &headers, &request).await?;
        dispatch(&db, request).await
    };
    let answers = requests.into_iter().map(async |request| Unsent(&db, Some(answer(request).await)));
    Ok(Json(join_all(answers).await.into_iter().filter_map(Unsent::send).collect()))
}

/// An answer that waits for others. If whoever asked goes meanwhile, the work that is granted in it is free again.
struct Unsent<'a>(&'a Db, Option<Result<Response, Problem>>);

impl Unsent<'_> {
    fn send(mut self) -> Option<Result<Response, Problem>> {
        self.1.take()
    }
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        let Some(Ok(Response::Work(work))) = self.1.take() else { return };
        for Assignment { lease, .. } in work {
            let (db, outcome) = (self.0.clone(), Outcome::Released { pause_ms: 0 });
            tokio::spawn(async move { db.ask(Request::Report { lease, outcome }).await });
        }
    }
}

pub(super) async fn dispatch(db: &Db, request: Request) -> Result<Response, Problem> {
    let blobs = db.state.blobs.ensure(request.blobs(), 0, None).await.map_err(stored)?;
    if let Some(blob) = blobs {
        let detail = format!("blob {blob} is not here: send it first, then what names it");
        return Err(Problem::conflict("blob-missing", detail));
    }
    let mut left = db.state.leaving.subscribe();
    // Nobody counts the copies of a node that has left. To do a thing twice does it once, but for a token.
    let is_copied =
        matches!(request, Request::Create { .. } | Request::Cancel { .. } | Request::Delete { .. });
    let waits = is_copied || request.wait_ms() > 0;
    let response = tokio::select! {
        response = db.ask(request) => response.map_err(|error| Problem::unavailable(error.to_string()))?,
        _ = left.wait_for(|left| *left), if waits => return Err(leaving()),
    };
    if let Response::Refused(
        refusal @ (Refusal::NoAnswer | Refusal::Unreachable { .. } | Refusal::TooFewCopies { .. }),
    ) = response
    {
        // Another node may know better, or this one in a moment.
        return Err(Problem::unavailable(refusal.to_string()));
    }
    Ok(response)
}

/// Letters of another db node, each heard as soon as it is here. Those that name blobs wait for them on their own.
async fn letters(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    if headers.get(header::CONTENT_TYPE).is_none_or(|format| format != MESSAGES_MEDIA_TYPE) {
        let detail = format!("letters come as {MESSAGES_MEDIA_TYPE}: send them with that content-type");
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unknown-format", detail));
    }
    let mut body = MessageDecoder::new(body);
    while let Some(received) = body.next().await? {
        let from = match &received {
            DecodedMessage::Letter(letter) => letter.from,
            DecodedMessage::Unknown(from) => *from,
        };
        if let Some(Extension(caller)) = &caller {
            caller.require_db_node(from)?;
        }
        match received {
            DecodedMessage::Letter(letter) => hear(&db, letter).await,
            DecodedMessage::Unknown(from) => {
                let unknown = &db.state.metrics.messages_unknown;
                if unknown.get() == 0 {
                    tracing::warn!(%from, "a letter says what this program does not know: the other one is newer");
                }
                unknown.add(1);
            }
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Takes a letter in, under the trace of the request that it hands on.
async fn hear(db: &Db, letter: Envelope) {
    let Some(trace) = letter.trace.as_deref().and_then(Trace::parse) else {
        return take_in(db, letter).await;
    };
    let from = letter.from;
    let taking = async {
        tracing::debug!("a request was handed on");
        take_in(db, letter).await;
    };
    trace.scope(|| tracing::info_span!(parent: None, "letter", %trace, %from), taking).await;
}

async fn take_in(db: &Db, letter: Envelope) {
    let blobs = letter.blobs();
    if blobs.is_empty() {
        return db.state.inbox.deliver(letter).await;
    }
    let Some(turn) = db.state.blobs.try_wait_permit(&letter) else {
        tracing::debug!(from = %letter.from, "this letter waits for its blobs already, or too many do: it will come again");
        return;
    };
    let db = db.clone();
    tokio::spawn(propagate_async(async move {
        let _turn = turn;
        match db.state.blobs.ensure(blobs, bytes(&letter), Some(letter.from)).await {
            Ok(None) => db.state.inbox.deliver(letter).await,
            Ok(Some(blob)) => tracing::debug!(%blob, from = %letter.from, "a letter without its blob"),
            Err(error) => {
                tracing::warn!(%error, from = %letter.from, "a letter's blobs cannot be kept")
            }
        }
    }));
}

/// How many bytes the blobs of a letter have, as far as it tells: those of tables.
fn bytes(letter: &Envelope) -> u64 {
    let Message::Copy { families, .. } = &letter.message else { return 0 };
    let bodies =
        families.iter().flat_map(|family| &family.records).filter_map(|(_, record)| record.body.as_ref());
    bodies.fold(0, |sum, body| sum.saturating_add(body.bytes()))
}

async fn put_blob(
    State(db): State<Db>,
    Path(digest): Path<String>,
    body: Bytes,
) -> Result<StatusCode, Problem> {
    let digest = parse_digest(&digest)?;
    if let Some(disk) = nodes::disk(&db).await.filter(|disk| disk.full) {
        return Err(full(&db, disk));
    }
    db.state.blobs.put(digest, body).await.map_err(stored)?;
    Ok(StatusCode::NO_CONTENT)
}

fn full(db: &Db, disk: DiskView) -> Problem {
    let detail = format!(
        "the disk of {} has {} left, and {} of it are kept free: delete what is not needed, enlarge it, or add a db node",
        db.id(),
        size(disk.free),
        size(db.state.keep_free)
    );
    Problem::new(StatusCode::INSUFFICIENT_STORAGE, "disk-full", detail)
}

/// Where a blob is looked for.
#[derive(Deserialize)]
struct Where {
    /// At this node alone.
    #[serde(default)]
    here: bool,
}

/// A blob of this node, or of one that has it. One that has rotted here is mended on the way.
async fn blob(
    State(db): State<Db>,
    Path(digest): Path<String>,
    Query(place): Query<Where>,
) -> Result<HttpResponse, Problem> {
    let digest = parse_digest(&digest)?;
    let found = match db.state.blobs.get(digest).await {
        Err(error @ (StoreError::Corrupt { .. } | StoreError::Io { .. })) => {
            tracing::warn!(%error, "a damaged blob");
            if place.here {
                // Whoever asks has others to ask; this node needs its copy all the same.
                tokio::spawn(async move { db.state.repair(digest).await });
                return Err(Problem::not_found(format!("blob {digest} was damaged here")));
            }
            None
        }
        found => found.map_err(stored)?,
    };
    let bytes = match found {
        None if !place.here => db.state.repair(digest).await,
        found => found.map(Bytes::from),
    };
    bytes
        .map(|bytes| (Extension(VerifiedBlob(digest)), bytes).into_response())
        .ok_or_else(|| Problem::not_found(format!("blob {digest} is not here")))
}

fn stored(error: StoreError) -> Problem {
    let detail = error.to_string();
    if let StoreError::Full { .. } = error {
        Problem::new(StatusCode::INSUFFICIENT_STORAGE, "disk-full", detail)
    } else if let StoreError::Mismatch { .. } = error {
        Problem::bad_request("digest-mismatch", detail)
    } else {
        Problem::internal(detail)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dml_core::{
        Body, Dataset, Params, Plan, Task, Training, job,
        node::Claim,
        training::{ModelSpec, TrainingSpec, Validation},
    };

    use super::*;

    #[tokio::test]
    async fn work_is_free_again_whose_worker_goes_before_it_is_told() {
        let db = Db::in_memory().unwrap();
        let table = Dataset { rows: 9, columns: Vec::new(), chunks: Vec::new() };
        let (task, dataset, features) = (Task::Regression, table.id(), vec!["x".into()]);
        let problem = job::LearningProblem { task, dataset, target: "y".into(), features, group: None };
        let once = Plan { rounds: 1, units: 1, fold: true };
        let models = vec![ModelSpec { kind: "tree".into(), params: Params::default(), plan: once }];
        let (validation, prepare, evaluate) = (Validation::Holdout(0.2), once, once);
        let spec = TrainingSpec {
            problem,
            models,
            validation,
            seed: 0,
            prepare,
            evaluate,
            ensemble: None,
            metric: None,
        };
        let training = Training { spec, priority: 0, stops: 0 };
        for body in [Body::Dataset(table), Body::Training(training)] {
            db.ask(Request::Create { body, name: None }).await.unwrap();
        }
        let claim = |worker: &str, wait_ms| {
            let (worker, have) = (worker.into(), Vec::new());
            Request::Claim(Claim { worker, slots: 1, capacity: 1, have, wait_ms, address: None })
        };
        // The first gets it at once, and is told when the second has an answer, too.
        let requests = Json(vec![claim("a", 0), claim("b", 30_000)]);
        let both = asks(State(db.clone()), None, HeaderMap::new(), requests);
        assert!(tokio::time::timeout(Duration::from_millis(200), both).await.is_err());
        let Response::Work(work) = db.ask(claim("c", 5_000)).await.unwrap() else { panic!() };
        assert_eq!(work.len(), 1);
    }
}
