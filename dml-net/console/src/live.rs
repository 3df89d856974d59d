//! Live updates: streams a console page to the browser's script whenever the page changes.

use std::{any::Any, convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::{FromRequestParts, Request, State},
    http::{Method, header, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response, Sse, sse::Event},
};
use futures_util::{StreamExt, future::BoxFuture, stream};
use tokio::{sync::Mutex, time::Instant};

/// Returns a future that completes when the worker stops.
pub(super) type Stopping = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// Minimum interval between two renderings of a page.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a browser reconnects if the stream ends.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Maximum size of a page that is sent as an update.
const MAX_PAGE_BYTES: usize = 16 << 20;

/// Minimum interval between two reads through a [`Throttle`].
const THROTTLED_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the result of a page's one expensive read between its live updates. A page that is loaded gets an empty one.
#[derive(Clone, Default)]
pub(super) struct Throttle(Arc<Mutex<Option<Reading>>>);

type Reading = (Instant, Box<dyn Any + Send>);

impl Throttle {
    pub(super) async fn read<T: Clone + Send + 'static>(&self, read: impl Future<Output = T>) -> T {
        let mut latest = self.0.lock().await;
        if let Some((time, value)) = &*latest
            && time.elapsed() < THROTTLED_INTERVAL
            && let Some(value) = value.downcast_ref::<T>()
        {
            return value.clone();
        }
        let value = read.await;
        *latest = Some((Instant::now(), Box::new(value.clone())));
        value
    }
}

impl<S: Sync> FromRequestParts<S> for Throttle {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

/// Responds to a request for `text/event-stream` with server-sent events (WHATWG HTML, section 9.2) that carry the whole
/// page whenever it changes. If the page fails to render, the browser keeps the previous version.
pub(super) async fn follow(State(stopping): State<Stopping>, request: Request, next: Next) -> Response {
    let accept = request.headers().get(header::ACCEPT);
    if request.method() != Method::GET || accept.is_none_or(|accept| accept != "text/event-stream") {
        return next.run(request).await;
    }
    let (mut parts, _) = request.into_parts();
    parts.extensions.insert(Throttle::default());
    let events = stream::unfold(Bytes::new(), move |previous| {
        let stopping = stopping.clone();
        let next = next.clone();
        let request = Request::from_parts(parts.clone(), Body::empty());
        async move {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                // The browser will reconnect to whichever worker then serves this address.
                () = stopping() => return None,
            }
            let response = next.run(request).await;
            let page = match response.status().is_success() {
                true => to_bytes(response.into_body(), MAX_PAGE_BYTES).await.ok(),
                false => None,
            };
            Some(match page.filter(|page| *page != previous) {
                Some(page) => (page_event(&page), page),
                // A comment keeps the connection alive.
                None => (Event::default().comment(""), previous),
            })
        }
    });
    let events = Sse::new(events.map(Ok::<_, Infallible>));
    ([(header::CACHE_CONTROL, "no-store")], events).into_response()
}

fn page_event(page: &[u8]) -> Event {
    // axum would keep a carriage return as the line ending, which clients that split on line feeds do not recognize.
    let page = String::from_utf8_lossy(page).replace('\r', "\n");
    Event::default().retry(RECONNECT_DELAY).data(page)
}
