//! The operations that trainings, studies and predictions share: create, list, show, wait, cancel and watch.

use std::{collections::BTreeMap, time::Duration};

use dml_core::{
    Body, Digest, Job, JobRequirements, Parent,
    node::{RecordEntry, Request, Response},
    record::{Names, RecordKind},
    retention::Marks,
    training::State,
};
use dml_net_protocol::{
    json::CachedJson,
    problem::Problem,
    view::{Annotated, Paging},
};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    Context, Listing,
    lookup::{FETCH_CONCURRENCY, db_request, mark_used, resolve_id, unexpected_response},
    pagination::fetch_page,
    quotas::admission::admit_record,
    record_annotations::PageAnnotations,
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
    pub(crate) fn new(version: u64, entries: Vec<RecordEntry>, own: &str) -> Option<Self> {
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
            name: root.record.names.latest_for(own),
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
            RecordSnapshot::new(version, entries, cx.own()).and_then(Self::of).ok_or_else(unexpected_response)
        }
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
pub(super) async fn create(
    cx: &Context,
    body: Body,
    name: String,
    requirements: &JobRequirements,
) -> Result<(Digest, u32), Problem> {
    admit_record(cx, &body).await?;
    let dataset = Parent::of(&body).map(Parent::dataset).or(body.as_job().map(|job| job.spec.work.dataset()));
    if let Some(dataset) = dataset {
        mark_used(cx, dataset).await?;
    }
    let marks = Marks::created_by(&cx.user.actor);
    let response = cx.worker.create(body, cx.new_owner().await?, marks, Some(name), requirements).await;
    // Invalidate even on failure, because the write may still have taken effect.
    cx.cache.invalidate();
    let response = response?;
    if let Response::Refused(refusal) = response {
        return Err(refusal.into());
    }
    let Response::Created { id, replicas, .. } = response else { return Err(unexpected_response()) };
    Ok((id, replicas))
}

pub(super) async fn list<W: LongRunning>(
    cx: &Context,
    paging: &Paging,
) -> Result<Listing<Annotated<W::View>>, Problem> {
    let (entries, end) = fetch_page(cx, W::KIND, paging).await?;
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
    Ok(end.listing(items))
}

pub(super) async fn show<W: LongRunning>(
    cx: &Context,
    text: &str,
    wait: Duration,
) -> Result<CachedJson, Problem> {
    let until = Instant::now() + wait;
    let cache_generation = match cx.cache.answer(W::KIND, text) {
        Ok(cached) => return Ok(cached),
        Err(cache_generation) => cache_generation,
    };
    let id = resolve_id(cx, W::KIND, text).await?;
    let resource: W = wait_for(cx, id, until).await?;
    let view = resource.view(cx).await?;
    Ok(cx.cache.insert_response(W::KIND, text, &view, resource.is_settled(&view), cache_generation))
}

pub(super) async fn cancel<W: LongRunning>(cx: &Context, id: &str) -> Result<W::View, Problem> {
    let id = resolve_id(cx, W::KIND, id).await?;
    db_request(cx, Request::Cancel { id }).await?;
    W::fetch(cx, id, 0, 0).await?.view(cx).await
}

/// The updates of a resource. They end after its final state or an error, or when the worker stops.
pub type Updates = BoxStream<'static, Update>;

/// An observation of a watched resource.
pub enum Update {
    /// A new state.
    Changed {
        /// Identifies the state on any worker.
        id: String,
        /// The resource's view.
        json: String,
    },
    /// The resource has not changed.
    Unchanged,
    /// The resource cannot be read.
    Failed(Problem),
}

/// Streams the resource whenever it changes. Returns `None` if the client already has its final state.
pub(super) async fn watch<W: LongRunning>(
    cx: Context,
    id: &str,
    last_event_id: Option<String>,
) -> Result<Option<Updates>, Problem> {
    let id = resolve_id(&cx, W::KIND, id).await?;
    if last_event_id.is_some() {
        let current = W::fetch(&cx, id, 0, 0).await?;
        if current.is_over() && last_event_id == Some(encode_view(&current.view(&cx).await?).0) {
            return Ok(None);
        }
    }
    let events = stream::unfold(Some(EventCursor { version: 0, last_event_id }), move |cursor| {
        let cx = cx.clone();
        async move { next_event::<W>(&cx, id, cursor?).await }
    });
    Ok(Some(events.boxed()))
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
) -> Option<(Update, Option<EventCursor>)> {
    if cursor.version > 0 {
        tokio::time::sleep(W::PAUSE).await;
    }
    let fetched = tokio::select! {
        fetched = W::fetch(cx, id, cursor.version, 15_000) => fetched,
        // The client will reconnect to another worker.
        () = cx.worker.stopping() => return None,
    };
    let keep_alive = |cursor| Some((Update::Unchanged, Some(cursor)));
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
            let event = Update::Changed { id: event_id.clone(), json: data };
            Some((event, (!is_over).then_some(EventCursor { version, last_event_id: Some(event_id) })))
        }
        Err(problem) => Some((Update::Failed(problem), None)),
    }
}
