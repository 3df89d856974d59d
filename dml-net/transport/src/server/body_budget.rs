//! Charges requests to the memory budget, from the arrival of the body until the response is sent.
//!
//! Small bodies are always admitted, so a node that is busy with large ones can still be inspected and
//! stopped. When memory is short, large bodies that arrive slowly are evicted, so a client that trickles
//! bytes cannot block others for long.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, Bytes, HttpBody, to_bytes},
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::{
    Method,
    body::{Frame, SizeHint},
    header,
};
use tokio::time::{Sleep, sleep};

use super::body_timeout::is_too_slow;
use crate::memory::{MemoryBudget, MemoryUse, Reservation, parsed_json_bytes};

/// Size up to which a body is always admitted, in bytes.
const ALWAYS_ADMITTED_BYTES: u64 = 64 << 10;

/// The most that is reserved on the strength of `Content-Length`, which may exceed the route's limit.
const MAX_ANNOUNCED_BYTES: u64 = 32 << 20;

/// Window over which a body's transfer rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(2);

/// The budget for the requests that are in progress.
#[derive(Clone)]
#[doc(hidden)]
pub struct BodyBudget {
    memory: MemoryBudget,
    /// `true` if the budget also covers parsing and responses.
    is_shared: bool,
}

impl BodyBudget {
    /// Creates a budget of `max_bytes` for bodies alone.
    pub fn new(max_bytes: usize) -> Self {
        Self { memory: MemoryBudget::without_queue(max_bytes as u64), is_shared: false }
    }

    /// Charges bodies, and the parsing of JSON, to a worker's budget.
    pub fn within(memory: MemoryBudget) -> Self {
        Self { memory, is_shared: true }
    }

    /// Runs a request with a [reservation](Reservation::of_request) that covers its body. Uploads are streamed, and
    /// reserve their own memory.
    pub async fn answer(&self, mut request: Request, next: Next) -> Response {
        let memory = self.memory.reservation(MemoryUse::Request);
        let rejection = Arc::<OnceLock<Problem>>::default();
        if !is_upload(&request) && !request.body().is_end_stream() {
            let parsed_bytes = (self.is_shared && is_json(&request)).then_some(0);
            request = request.map(|body| {
                Body::new(BudgetedBody {
                    announced: body.size_hint().lower().min(MAX_ANNOUNCED_BYTES),
                    body,
                    received: 0,
                    parsed_bytes,
                    memory: memory.clone(),
                    growth: None,
                    rejection: rejection.clone(),
                    window: None,
                })
            });
        }
        let response = memory.clone().scope(next.run(request)).await;
        match rejection.get() {
            Some(problem) => problem.clone().into_response(),
            None if self.is_shared && memory.bytes() > 0 => hold_until_sent(response, memory).await,
            None => response,
        }
    }
}

/// Bytes that keep their memory reserved.
struct ReservedBytes {
    bytes: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Keeps the memory of a streamed response reserved until its end. A complete response keeps only its own size.
async fn hold_until_sent(response: Response, memory: Reservation) -> Response {
    let (head, body) = response.into_parts();
    let body = match body.size_hint().exact() {
        Some(..=ALWAYS_ADMITTED_BYTES) => body,
        // The server drops such a body as soon as it has queued the bytes.
        Some(length) => match to_bytes(body, usize::MAX).await {
            Ok(bytes) => {
                memory.set(length);
                Body::from(Bytes::from_owner(ReservedBytes { bytes, _memory: memory }))
            }
            Err(error) => return Problem::internal(error.to_string()).into_response(),
        },
        None => Body::new(body.map_err(move |error| {
            let _held = &memory;
            error
        })),
    };
    Response::from_parts(head, body)
}

fn is_json(request: &Request) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|value| value.split(';').next()).unwrap_or_default().trim();
    media_type.eq_ignore_ascii_case("application/json") || media_type.ends_with("+json")
}

/// Returns `true` if the API or the console streams this request's body.
fn is_upload(request: &Request) -> bool {
    let path = request.uri().path();
    let is_binary =
        request.headers().get(header::CONTENT_TYPE).is_some_and(|value| value == "application/octet-stream");
    let is_model_file = is_binary && path.starts_with("/v1/registry/") && path.ends_with("/versions");
    let is_model_input = path.trim_start_matches("/v1").starts_with("/models/") && path.ends_with("/inputs");
    let is_posted = ["/v1/datasets", "/datasets", "/files", "/v1/ledger/content", "/v1/backup/records"]
        .contains(&path)
        || is_model_file
        || is_model_input;
    request.method() == Method::POST && is_posted
        || request.method() == Method::PUT && path.starts_with("/v1/files/")
}

/// A frame or the end of a body, which is held back until its memory is reserved.
type Growth = BoxFuture<'static, Result<Option<Frame<Bytes>>, Problem>>;

/// A body that charges the bytes it receives to the budget.
struct BudgetedBody {
    body: Body,
    announced: u64,
    received: u64,
    /// For JSON, the memory for parsing what has been received.
    parsed_bytes: Option<u64>,
    memory: Reservation,
    growth: Option<Growth>,
    rejection: Arc<OnceLock<Problem>>,
    window: Option<RateWindow>,
}

/// A body's size and the budget's count of refusals at the start of a [`RATE_WINDOW`].
struct RateWindow {
    bytes: u64,
    refusals: u64,
    end: Pin<Box<Sleep>>,
}

impl BudgetedBody {
    /// Counts a frame or the end of the body, and returns the memory that the request then needs.
    fn count(&mut self, frame: Option<&Frame<Bytes>>) -> u64 {
        let Some(data) = frame.and_then(Frame::data_ref) else { return self.parsed_bytes.unwrap_or(0) };
        self.received += data.len() as u64;
        self.parsed_bytes = self.parsed_bytes.map(|bytes| bytes + parsed_json_bytes(data));
        if self.received <= ALWAYS_ADMITTED_BYTES { 0 } else { self.received.max(self.announced) }
    }

    /// Polls for eviction while the body waits for data. It is ready if the body was too slow during a window
    /// in which memory was short.
    fn poll_evicted(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let bytes = self.received;
        let budget = self.memory.budget();
        let refusals = budget.refusals();
        if self.memory.bytes() == 0 {
            return Poll::Pending;
        }
        loop {
            let window = self.window.get_or_insert_with(|| RateWindow {
                bytes,
                refusals,
                end: Box::pin(sleep(RATE_WINDOW)),
            });
            ready!(window.end.as_mut().poll(context));
            let is_short = refusals != window.refusals || budget.waiting() > 0;
            if is_short && is_too_slow(bytes - window.bytes, RATE_WINDOW) {
                return Poll::Ready(());
            }
            self.window = None;
        }
    }

    fn reject(&self, problem: Problem) -> BoxError {
        self.rejection.get_or_init(|| problem).clone().into()
    }
}

impl HttpBody for BudgetedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        loop {
            if let Some(growth) = &mut this.growth {
                let Poll::Ready(grown) = growth.as_mut().poll(context) else {
                    // The wait for memory does not count against the client's rate.
                    this.window = None;
                    return Poll::Pending;
                };
                this.growth = None;
                return Poll::Ready(grown.map_err(|problem| this.reject(problem)).transpose());
            }
            let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
                ready!(this.poll_evicted(context));
                let detail = "the body arrived slowly while other requests needed its memory: send it again";
                return Poll::Ready(Some(Err(this.reject(Problem::of(ErrorCode::TooMuchAtOnce, detail)))));
            };
            let frame = frame.transpose()?;
            let needed = this.count(frame.as_ref());
            if this.memory.covers(needed) {
                return Poll::Ready(frame.map(Ok));
            }
            let memory = this.memory.clone();
            this.growth = Some(Box::pin(async move { memory.grow_to(needed).await.map(|()| frame) }));
        }
    }

    fn size_hint(&self) -> SizeHint {
        if self.growth.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::{Router, middleware, routing::post};
    use futures_util::{StreamExt, TryStreamExt, stream};
    use tokio::task::JoinHandle;
    use tower::ServiceExt;

    use super::*;

    /// Returns a router with a budget of 1.5 MB.
    fn router() -> Router {
        let budget = BodyBudget::new(1_500_000);
        let count = move |request, next| {
            let budget = budget.clone();
            async move { budget.answer(request, next).await }
        };
        Router::new().route("/", post(async |_: Bytes| ())).layer(middleware::from_fn(count))
    }

    /// Sends one chunk per second with the given sizes. A size of zero sends nothing.
    fn send(router: &Router, chunks: &[usize]) -> JoinHandle<u16> {
        let chunks = stream::iter(chunks.to_vec()).then(async |bytes| {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(vec![0; bytes])
        });
        let chunks = chunks.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
        let response = router.clone().oneshot(Request::post("/").body(Body::from_stream(chunks)).unwrap());
        tokio::spawn(async { response.await.unwrap().status().as_u16() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_is_evicted_when_another_is_rejected() {
        let router = router();
        let trickle = [vec![1_000_000], vec![1000; 100]].concat();
        assert_eq!(send(&router, &trickle).await.unwrap(), 200, "no other body needs the memory");

        for chunks in [trickle, [vec![1_000_000], vec![0; 100]].concat()] {
            let slow = send(&router, &chunks);
            sleep(Duration::from_millis(10_500)).await;
            assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 503);
            sleep(RATE_WINDOW).await;
            assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 200);
            assert_eq!(slow.await.unwrap(), 503);
        }

        let steady = send(&router, &[150_000; 9]);
        sleep(Duration::from_millis(3500)).await;
        assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 503);
        assert_eq!(steady.await.unwrap(), 200);
    }
}
