//! A memory budget for buffered request bodies, shared by all connections.
//!
//! Small bodies are always admitted, so a node that is busy with large ones can still be inspected and
//! stopped. When a body is rejected, large bodies that arrive slowly are evicted, so a client that trickles
//! bytes cannot block others for long.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, Bytes, HttpBody},
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use hyper::{
    Method,
    body::{Frame, SizeHint},
    header,
};
use tokio::time::{Sleep, sleep};

use super::body_timeout::is_too_slow;

/// Size up to which a body is always admitted, in bytes.
const ALWAYS_ADMITTED_BYTES: usize = 64 << 10;

/// Window over which a body's transfer rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(2);

/// The memory used by the bodies of requests that are in progress.
#[derive(Clone)]
#[doc(hidden)]
pub struct BodyBudget {
    bytes: Arc<AtomicUsize>,
    max_bytes: usize,
    /// Number of bodies rejected for exceeding the budget.
    rejections: Arc<AtomicUsize>,
}

/// One body's share of the budget, released on drop.
struct BudgetShare {
    budget: BodyBudget,
    bytes: AtomicUsize,
    is_rejected: AtomicBool,
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

impl BodyBudget {
    /// Creates a budget of `max_bytes`.
    pub fn new(max_bytes: usize) -> Self {
        Self { bytes: Arc::default(), max_bytes, rejections: Arc::default() }
    }

    /// Runs a request, and counts its body against the budget until the response is ready. Uploads are
    /// exempt because they are streamed.
    pub async fn answer(&self, request: Request, next: Next) -> Response {
        if is_upload(&request) || request.body().is_end_stream() {
            return next.run(request).await;
        }
        let bytes = AtomicUsize::new(0);
        let is_rejected = AtomicBool::new(false);
        let share = Arc::new(BudgetShare { budget: self.clone(), bytes, is_rejected });
        let counted =
            request.map(|body| Body::new(BudgetedBody { body, share: share.clone(), window: None }));
        let response = next.run(counted).await;
        if share.is_rejected.load(Ordering::Relaxed) {
            self.exhausted_problem().into_response()
        } else {
            response
        }
    }

    fn exhausted_problem(&self) -> Problem {
        let detail = format!(
            "requests in progress are using the entire {} MiB budget for request bodies: try again in a \
             moment, or use another node",
            self.max_bytes >> 20
        );
        Problem::of(ErrorCode::TooMuchAtOnce, detail)
    }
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

/// A body that charges the bytes it receives to the budget.
struct BudgetedBody {
    body: Body,
    share: Arc<BudgetShare>,
    window: Option<RateWindow>,
}

/// A body's size and the budget's rejection count at the start of a [`RATE_WINDOW`].
struct RateWindow {
    bytes: usize,
    rejections: usize,
    end: Pin<Box<Sleep>>,
}

impl BudgetedBody {
    /// Charges `more` bytes to the budget. Returns false if they do not fit.
    fn charge(&self, more: usize) -> bool {
        let budget = &self.share.budget;
        let body_bytes = self.share.bytes.fetch_add(more, Ordering::Relaxed) + more;
        let total_bytes = budget.bytes.fetch_add(more, Ordering::Relaxed) + more;
        let fits = body_bytes <= ALWAYS_ADMITTED_BYTES || total_bytes <= budget.max_bytes;
        budget.rejections.fetch_add(usize::from(!fits), Ordering::Relaxed);
        fits
    }

    /// Polls for eviction while the body waits for data. It is ready if the body was too slow during a window
    /// in which another body was rejected.
    fn poll_evicted(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let bytes = self.share.bytes.load(Ordering::Relaxed);
        let rejections = self.share.budget.rejections.load(Ordering::Relaxed);
        if bytes <= ALWAYS_ADMITTED_BYTES {
            return Poll::Pending;
        }
        loop {
            let window = self.window.get_or_insert_with(|| RateWindow {
                bytes,
                rejections,
                end: Box::pin(sleep(RATE_WINDOW)),
            });
            ready!(window.end.as_mut().poll(context));
            if rejections != window.rejections && is_too_slow((bytes - window.bytes) as u64, RATE_WINDOW) {
                return Poll::Ready(());
            }
            self.window = None;
        }
    }
}

impl HttpBody for BudgetedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            if self.charge(data.map_or(0, Bytes::len)) {
                return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
            }
        } else {
            ready!(self.poll_evicted(context));
        }
        self.share.is_rejected.store(true, Ordering::Relaxed);
        Poll::Ready(Some(Err(self.share.budget.exhausted_problem().into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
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
