//! What goes on by itself once it is there, a training, a study, a prediction: listed, shown, waited for, told event by
//! event, cancelled, deleted.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use axum::{
    body::{Body as HttpBody, Bytes},
    extract::{Path, State as Extract},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    Body, Digest, Job,
    node::{RecordEntry, Request, Response},
    record::Kind,
    training::State,
};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    cache::CachedJson,
    extract::{QueryParams, parse_wait},
    lookup::{FETCH_CONCURRENCY, db_request, resolve_id, unexpected_response},
    negotiation::negotiate,
    pagination::{PageResponse, fetch_page},
    state::ApiState,
};
use crate::protocol::{
    json::Json,
    problem::Problem,
    view::{Created, Paging},
};

/// Something with its jobs, as a db node told it.
pub(super) struct RecordSnapshot {
    pub(super) id: Digest,
    pub(super) version: u64,
    pub(super) name: Option<String>,
    pub(super) created_ms: u64,
    pub(super) body: Body,
    /// How many pieces of its own are leased, if it is a job.
    pub(super) leased: u32,
    /// Each with how many of its pieces are leased.
    pub(super) jobs: BTreeMap<Digest, (Job, u32)>,
}

impl RecordSnapshot {
    pub(super) fn new(version: u64, entries: Vec<RecordEntry>) -> Option<Self> {
        let mut entries = entries.into_iter();
        let root = entries.next()?;
        let jobs = entries.filter_map(|entry| match entry.record.body {
            Some(Body::Job(job)) => Some((entry.id, (job, entry.leased))),
            Some(
                Body::Dataset(_) | Body::Training(_) | Body::Study(_) | Body::Token(_) | Body::Revocation(_),
            )
            | None => None,
        });
        Some(Self {
            id: root.id,
            version,
            name: root.record.names.latest().map(Into::into),
            created_ms: root.record.names.created_ms(),
            body: root.record.body?,
            leased: root.leased,
            jobs: jobs.collect(),
        })
    }
}

/// Something that goes on by itself until it is over.
pub(super) trait LongRunning: Sized + Send + Sync + 'static {
    /// What it is.
    const KIND: Kind;

    /// The least time between two events, so that a crowd of small steps makes few.
    const PAUSE: Duration;

    /// How users see it.
    type View: Serialize + Send + Sync;

    /// Takes what a db node told, if that is such a thing.
    fn of(told: RecordSnapshot) -> Option<Self>;

    /// Which version of it this is; it grows with each change.
    fn version(&self) -> u64;

    /// How it stands.
    fn state(&self) -> State;

    /// Whether it has ended, well or not.
    fn is_over(&self) -> bool {
        self.state().is_final()
    }

    /// It, as users see it.
    fn view(&self, api: &ApiState) -> impl Future<Output = Result<Self::View, Problem>> + Send;

    /// Fetches it, as soon as it is newer than `seen`.
    fn fetch(
        api: &ApiState,
        id: Digest,
        seen: u64,
        wait_ms: u64,
    ) -> impl Future<Output = Result<Self, Problem>> + Send {
        async move {
            let watch = Request::Watch { id, seen, wait_ms };
            let Response::Family { version, entries } = db_request(api, watch).await? else {
                return Err(unexpected_response());
            };
            RecordSnapshot::new(version, entries).and_then(Self::of).ok_or_else(unexpected_response)
        }
    }
}

/// How long to wait for the end.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WaitQuery {
    pub(super) wait: Option<String>,
}

impl WaitQuery {
    /// When the wait is over.
    pub(super) fn until(&self) -> Result<Instant, Problem> {
        let wait = self.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default();
        Ok(Instant::now() + wait)
    }
}

/// It when it is over, or at that time, or when this worker is about to end.
pub(super) async fn wait_for<W: LongRunning>(
    api: &ApiState,
    id: Digest,
    until: Instant,
) -> Result<W, Problem> {
    let mut watched = W::fetch(api, id, 0, 0).await?;
    loop {
        // In steps that a db node allows.
        let left = until.saturating_duration_since(Instant::now()).min(Duration::from_secs(25));
        if watched.is_over() || left.as_millis() == 0 {
            return Ok(watched);
        }
        watched = tokio::select! {
            fetched = W::fetch(api, id, watched.version(), left.as_millis() as u64) => fetched?,
            () = api.worker.stopping() => return Ok(watched),
        };
    }
}

/// Creates it. Gives its id, and on how many nodes it is durable.
pub(super) async fn create(api: &ApiState, body: Body, name: String) -> Result<(Digest, u32), Problem> {
    let request = Request::Create { body, name: Some(name) };
    let Response::Created { id, replicas, .. } = db_request(api, request).await? else {
        return Err(unexpected_response());
    };
    Ok((id, replicas))
}

/// The answer to who has just created it.
pub(super) async fn created<W: LongRunning>(
    api: &ApiState,
    (id, replicas): (Digest, u32),
) -> Result<HttpResponse, Problem> {
    let view = W::fetch(api, id, 0, 0).await?.view(api).await?;
    // Seen from this route, wherever the API is nested.
    let location = format!("{}/{id}", W::KIND.plural());
    let created = Json(Created { view, replicas });
    Ok((StatusCode::ACCEPTED, [(header::LOCATION, location)], created).into_response())
}

pub(super) async fn list<W: LongRunning>(
    Extract(api): Extract<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<W::View>, Problem> {
    let (entries, next) = fetch_page(&api, W::KIND, &paging).await?;
    let views = stream::iter(entries).map(|entry| {
        let api = api.clone();
        async move { W::fetch(&api, entry.id, 0, 0).await?.view(&api).await }
    });
    let mut views = views.buffered(FETCH_CONCURRENCY);
    let mut items = Vec::new();
    while let Some(view) = views.next().await {
        match view {
            Ok(view) => items.push(view),
            // Deleted since it was listed.
            Err(problem) if problem.status == 404 => {}
            Err(problem) => return Err(problem),
        }
    }
    Ok(PageResponse::new(items, next, paging))
}

pub(super) async fn show<W: LongRunning>(
    Extract(api): Extract<ApiState>,
    Path(text): Path<String>,
    QueryParams(wait): QueryParams<WaitQuery>,
) -> Result<CachedJson, Problem> {
    let until = wait.until()?;
    let turn = match api.cache.answer(W::KIND, &text) {
        Ok(answer) => return Ok(answer),
        Err(turn) => turn,
    };
    let id = resolve_id(&api, W::KIND, &text).await?;
    let watched: W = wait_for(&api, id, until).await?;
    let view = watched.view(&api).await?;
    // What ended otherwise can be taken up again, at another worker.
    let is_settled = watched.state() == State::Succeeded;
    Ok(api.cache.insert_response(W::KIND, &text, &view, is_settled, turn))
}

pub(super) async fn cancel<W: LongRunning>(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
) -> Result<Json<W::View>, Problem> {
    let id = resolve_id(&api, W::KIND, &id).await?;
    db_request(&api, Request::Cancel { id }).await?;
    Ok(Json(W::fetch(&api, id, 0, 0).await?.view(&api).await?))
}

/// Server-sent events (WHATWG HTML, section 9.2): the thing each time that it has moved, until it is over.
pub(super) async fn events<W: LongRunning>(
    Extract(api): Extract<ApiState>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    negotiate(&headers, &["text/event-stream"])?;
    let id = resolve_id(&api, W::KIND, &id).await?;
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(String::from);
    if last.is_some() {
        let now = W::fetch(&api, id, 0, 0).await?;
        if now.is_over() && last == Some(tell(&now.view(&api).await?).0) {
            // Nothing will follow: this tells a browser not to ask again.
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    }
    let events = stream::unfold(Some(Seen { version: 0, last }), move |seen| {
        let api = api.clone();
        async move { next_event::<W>(&api, id, seen?).await }
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    Ok((kind, HttpBody::from_stream(events)).into_response())
}

/// A view as the data of an event, and their digest as its id: so a client that comes back, to whichever worker, can say
/// what it saw last.
fn tell(view: &impl Serialize) -> (String, String) {
    let data = serde_json::to_string(view).expect("views have string keys");
    (Digest::of(data.as_bytes()).to_string(), data)
}

/// What a client has seen.
struct Seen {
    /// The version at the db node; 0 for none.
    version: u64,
    /// The id of the last event, of this connection or the one before.
    last: Option<String>,
}

type Event = (Result<Bytes, Infallible>, Option<Seen>);

/// The next event, and what was seen with it; none when it is the last.
async fn next_event<W: LongRunning>(api: &ApiState, id: Digest, seen: Seen) -> Option<Event> {
    if seen.version > 0 {
        tokio::time::sleep(W::PAUSE).await;
    }
    let fetched = tokio::select! {
        fetched = W::fetch(api, id, seen.version, 15_000) => fetched,
        // The client asks again, another worker.
        () = api.worker.stopping() => return None,
    };
    // A comment keeps the connection.
    let nothing_new = |seen| Some((Ok(Bytes::from_static(b": \n\n")), Some(seen)));
    let told = match fetched {
        Ok(watched) if watched.version() == seen.version => return nothing_new(seen),
        Ok(watched) => watched.view(api).await.map(|view| (watched, tell(&view))),
        Err(problem) => Err(problem),
    };
    let (event, next) = match told {
        Ok((watched, (digest, data))) => {
            let (version, is_over) = (watched.version(), watched.is_over());
            if !is_over && seen.last.as_ref() == Some(&digest) {
                return nothing_new(Seen { version, ..seen });
            }
            let event = format!("id: {digest}\nevent: {}\ndata: {data}\n\n", W::KIND.name());
            (event, (!is_over).then_some(Seen { version, last: Some(digest) }))
        }
        Err(problem) => {
            let data = serde_json::to_string(&problem).expect("problems have string keys");
            (format!("event: problem\ndata: {data}\n\n"), None)
        }
    };
    Some((Ok(event.into()), next))
}
