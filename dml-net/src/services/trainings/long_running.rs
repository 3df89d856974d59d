//! Handlers shared by the long-running resources (trainings, studies and predictions): create, list, show, wait, cancel
//! and stream events.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use axum::{
    extract::{Path, State as Extract},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response as HttpResponse, Sse, sse::Event},
};
use dml_core::{
    Body, Digest, Job, JobRequirements,
    node::{RecordEntry, Request, Response},
    record::{Names, RecordKind},
    training::State,
};
use dml_net_protocol::{
    json::{CachedJson, Json},
    problem::Problem,
    view::{Annotated, Created, Note, Page, Paging, WithNotes},
};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    api::{
        extract::{QueryParams, parse_wait},
        negotiation::negotiate,
        responses::PageResponse,
    },
    services::{
        Context,
        lookup::{FETCH_CONCURRENCY, db_request, resolve_id, unexpected_response},
        pagination::fetch_page,
        record_annotations::PageAnnotations,
    },
};

/// A resource and its jobs, as reported by a db node.
pub(crate) struct RecordSnapshot {
    pub(crate) id: Digest,
    pub(crate) version: u64,
    pub(crate) name: Option<String>,
    /// All names, which include the annotations.
    pub(crate) names: Names,
    pub(crate) created_ms: u64,
    pub(crate) body: Body,
    /// Number of leased work units, if the resource is itself a job.
    pub(crate) leased: u32,
    /// Child jobs, each with its number of leased work units.
    pub(crate) jobs: BTreeMap<Digest, (Job, u32)>,
}

impl RecordSnapshot {
    pub(crate) fn new(version: u64, entries: Vec<RecordEntry>) -> Option<Self> {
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
            names: root.record.names,
            body: root.record.body?,
            leased: root.leased,
            jobs: jobs.collect(),
        })
    }
}

/// A resource that makes progress in the background until it reaches a final state.
pub(crate) trait LongRunning: Sized + Send + Sync + 'static {
    /// The record type.
    const KIND: RecordKind;

    /// Minimum interval between events, which coalesces bursts of small changes.
    const PAUSE: Duration;

    /// The representation in API responses.
    type View: Serialize + Send + Sync;

    /// Converts a snapshot, or returns `None` if it is of another record type.
    fn of(snapshot: RecordSnapshot) -> Option<Self>;

    /// Returns the version, which increases with every change.
    fn version(&self) -> u64;

    /// Returns the current state.
    fn state(&self) -> State;

    /// Returns true if the resource has finished, successfully or not.
    fn is_over(&self) -> bool {
        self.state().is_final()
    }

    /// Returns true if `view` no longer changes. Only success is permanent: a failed or canceled resource can be
    /// restarted through another worker.
    fn is_settled(&self, _view: &Self::View) -> bool {
        self.state() == State::Succeeded
    }

    /// Builds the representation for API responses.
    fn view(&self, cx: &Context) -> impl Future<Output = Result<Self::View, Problem>> + Send;

    /// Fetches the resource, waiting up to `wait_ms` for a version newer than `seen`.
    fn fetch(
        cx: &Context,
        id: Digest,
        seen: u64,
        wait_ms: u64,
    ) -> impl Future<Output = Result<Self, Problem>> + Send {
        async move {
            let watch = Request::Watch { id, seen, wait_ms };
            let Response::Family { version, entries } = db_request(cx, watch).await? else {
                return Err(unexpected_response());
            };
            RecordSnapshot::new(version, entries).and_then(Self::of).ok_or_else(unexpected_response)
        }
    }
}

/// The query parameter that sets how long to wait for a resource to finish.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitQuery {
    pub(crate) wait: Option<String>,
}

impl WaitQuery {
    /// Returns the deadline.
    pub(crate) fn until(&self) -> Result<Instant, Problem> {
        let wait = self.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default();
        Ok(Instant::now() + wait)
    }
}

/// Returns the resource once it has finished, `until` has passed or this worker is stopping.
pub(crate) async fn wait_for<W: LongRunning>(cx: &Context, id: Digest, until: Instant) -> Result<W, Problem> {
    let mut resource = W::fetch(cx, id, 0, 0).await?;
    loop {
        // A db node limits how long one request may wait.
        let remaining = until.saturating_duration_since(Instant::now()).min(Duration::from_secs(25));
        if resource.is_over() || remaining.as_millis() == 0 {
            return Ok(resource);
        }
        resource = tokio::select! {
            fetched = W::fetch(cx, id, resource.version(), remaining.as_millis() as u64) => fetched?,
            () = cx.worker.stopping() => return Ok(resource),
        };
    }
}

/// Creates a resource. Returns its ID and the number of durable replicas.
pub(crate) async fn create(
    cx: &Context,
    body: Body,
    name: String,
    requirements: &JobRequirements,
) -> Result<(Digest, u32), Problem> {
    let response = cx.worker.create(body, Some(name), requirements).await;
    // Invalidate even on failure, because the write may still have taken effect.
    cx.cache.invalidate();
    let response = response?;
    if let Response::Refused(refusal) = response {
        return Err(refusal.into());
    }
    let Response::Created { id, replicas, .. } = response else { return Err(unexpected_response()) };
    Ok((id, replicas))
}

/// Builds the 202 response for a resource that was just created.
pub(crate) async fn created<W: LongRunning>(
    cx: &Context,
    (id, replicas): (Digest, u32),
    notes: Vec<Note>,
) -> Result<HttpResponse, Problem> {
    let view = W::fetch(cx, id, 0, 0).await?.view(cx).await?;
    Ok(accepted(W::KIND, id, WithNotes::new(Created { view, replicas }, notes)))
}

/// Builds a 202 response with the location of the resource.
pub(crate) fn accepted(kind: RecordKind, id: Digest, body: impl Serialize) -> HttpResponse {
    // A relative location stays correct when the API is nested under a prefix.
    let location = format!("{}/{id}", kind.plural());
    (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(body)).into_response()
}

pub(crate) async fn list<W: LongRunning>(
    Extract(cx): Extract<Context>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<Annotated<W::View>>, Problem> {
    let (entries, next) = fetch_page(&cx, W::KIND, &paging).await?;
    let annotations = &PageAnnotations::of(&entries);
    let views = stream::iter(entries).map(|entry| {
        let cx = cx.clone();
        async move {
            let view = W::fetch(&cx, entry.id, 0, 0).await?.view(&cx).await;
            view.map(|view| annotations.attach(entry.id, view))
        }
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
    Ok(PageResponse::new(Page { items, next_cursor: next }, paging))
}

pub(crate) async fn show<W: LongRunning>(
    Extract(cx): Extract<Context>,
    Path(text): Path<String>,
    QueryParams(wait): QueryParams<WaitQuery>,
) -> Result<CachedJson, Problem> {
    let until = wait.until()?;
    let cache_generation = match cx.cache.answer(W::KIND, &text) {
        Ok(cached) => return Ok(cached),
        Err(cache_generation) => cache_generation,
    };
    let id = resolve_id(&cx, W::KIND, &text).await?;
    let resource: W = wait_for(&cx, id, until).await?;
    let view = resource.view(&cx).await?;
    Ok(cx.cache.insert_response(W::KIND, &text, &view, resource.is_settled(&view), cache_generation))
}

pub(crate) async fn cancel<W: LongRunning>(
    Extract(cx): Extract<Context>,
    Path(id): Path<String>,
) -> Result<Json<W::View>, Problem> {
    let id = resolve_id(&cx, W::KIND, &id).await?;
    db_request(&cx, Request::Cancel { id }).await?;
    Ok(Json(W::fetch(&cx, id, 0, 0).await?.view(&cx).await?))
}

/// Streams the resource as server-sent events (WHATWG HTML, section 9.2) whenever it changes, until it has finished.
pub(crate) async fn events<W: LongRunning>(
    Extract(cx): Extract<Context>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<HttpResponse, Problem> {
    negotiate(&headers, &["text/event-stream"])?;
    let id = resolve_id(&cx, W::KIND, &id).await?;
    let last_event_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(String::from);
    if last_event_id.is_some() {
        let current = W::fetch(&cx, id, 0, 0).await?;
        if current.is_over() && last_event_id == Some(encode_view(&current.view(&cx).await?).0) {
            // The client has the final event. Status 204 stops a browser from reconnecting.
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    }
    let events = stream::unfold(Some(EventCursor { version: 0, last_event_id }), move |cursor| {
        let cx = cx.clone();
        async move { next_event::<W>(&cx, id, cursor?).await }
    });
    let events = Sse::new(events.map(Ok::<_, Infallible>));
    Ok(([(header::CACHE_CONTROL, "no-store")], events).into_response())
}

/// Returns the event ID and data for a view. The ID is the digest of the data, so a client can resume on any worker.
fn encode_view(view: &impl Serialize) -> (String, String) {
    let data = serde_json::to_string(view).expect("views have string keys");
    (Digest::of(data.as_bytes()).to_string(), data)
}

/// A client's position in an event stream.
struct EventCursor {
    /// Last version fetched from the db node, or 0 before the first fetch.
    version: u64,
    /// ID of the last event sent on this connection or the previous one.
    last_event_id: Option<String>,
}

/// Waits for the next event and returns it with the new cursor, which is `None` after the final event. Returns `None`
/// if the worker is stopping.
async fn next_event<W: LongRunning>(
    cx: &Context,
    id: Digest,
    cursor: EventCursor,
) -> Option<(Event, Option<EventCursor>)> {
    if cursor.version > 0 {
        tokio::time::sleep(W::PAUSE).await;
    }
    let fetched = tokio::select! {
        fetched = W::fetch(cx, id, cursor.version, 15_000) => fetched,
        // The client will reconnect to another worker.
        () = cx.worker.stopping() => return None,
    };
    let keep_alive = |cursor| Some((Event::default().comment(""), Some(cursor)));
    let update = match fetched {
        Ok(resource) if resource.version() == cursor.version => return keep_alive(cursor),
        Ok(resource) => resource.view(cx).await.map(|view| (resource, encode_view(&view))),
        Err(problem) => Err(problem),
    };
    match update {
        Ok((resource, (event_id, data))) => {
            let version = resource.version();
            let is_over = resource.is_over();
            if !is_over && cursor.last_event_id.as_ref() == Some(&event_id) {
                return keep_alive(EventCursor { version, ..cursor });
            }
            let event = Event::default().id(&event_id).event(W::KIND.name()).data(data);
            Some((event, (!is_over).then_some(EventCursor { version, last_event_id: Some(event_id) })))
        }
        Err(problem) => {
            let data = serde_json::to_string(&problem).expect("problems have string keys");
            Some((Event::default().event("problem").data(data), None))
        }
    }
}
