//! Pages that move: whoever watches one, as the script does, gets it again each time that it has changed.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    http::{Method, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::stream;

use crate::worker::WorkerState;

/// The least time between two looks at a page.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest page that is sent again.
const MAX_PAGE: usize = 16 << 20;

/// Answers who wants events instead of a page with server-sent ones (WHATWG HTML, section 9.2): the whole page whenever it
/// is another than before. One that cannot be had for the moment is left as it is.
pub(super) async fn follow(State(worker): State<Arc<WorkerState>>, request: Request, next: Next) -> Response {
    let wanted = request.headers().get(header::ACCEPT);
    if request.method() != Method::GET || wanted.is_none_or(|wanted| wanted != "text/event-stream") {
        return next.run(request).await;
    }
    let (parts, _) = request.into_parts();
    let events = stream::unfold(Bytes::new(), move |before| {
        let (worker, next) = (worker.clone(), next.clone());
        let request = Request::from_parts(parts.clone(), Body::empty());
        async move {
            tokio::select! {
                () = tokio::time::sleep(PAUSE) => {}
                // The browser asks again, whoever is there by then.
                () = worker.stopping() => return None,
            }
            let answer = next.run(request).await;
            let page = match answer.status().is_success() {
                true => to_bytes(answer.into_body(), MAX_PAGE).await.ok(),
                false => None,
            };
            Some(match page.filter(|page| *page != before) {
                Some(page) => (Ok::<_, Infallible>(event(&page)), page),
                // A comment keeps the connection.
                None => (Ok(Bytes::from_static(b": \n\n")), before),
            })
        }
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    (kind, Body::from_stream(events)).into_response()
}

/// A page as the data of an event, which are told line by line; and how soon to come back, in milliseconds.
fn event(page: &[u8]) -> Bytes {
    let page = String::from_utf8_lossy(page);
    let lines = page.split(['\n', '\r']).map(|line| format!("data: {line}\n"));
    format!("retry: 1000\n{}\n", lines.collect::<String>()).into()
}
