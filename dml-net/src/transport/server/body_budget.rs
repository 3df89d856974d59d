//! Bodies that are taken whole have so much memory together and no more, however many connections they come by. Small ones
//! always have room: a node that is busy with large ones can be looked at and told to stop. When one is refused, those
//! that take up room and come in slowly give way: whoever trickles bytes into large bodies keeps nobody out for long.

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
use hyper::{
    Method, StatusCode,
    body::{Frame, SizeHint},
};
use tokio::time::{Sleep, sleep};

use super::body_timeout::is_too_slow;
use crate::protocol::problem::Problem;

/// How many bytes each has in any case.
const SMALL: usize = 64 << 10;

/// Over how long a time it is judged how fast one comes in.
const STRETCH: Duration = Duration::from_secs(2);

/// What bodies take up until their requests are answered.
#[derive(Clone)]
pub(crate) struct BodyBudget {
    bytes: Arc<AtomicUsize>,
    most: usize,
    /// How many have found no room.
    refusals: Arc<AtomicUsize>,
}

/// What one of them takes up.
struct Share {
    all: BodyBudget,
    bytes: AtomicUsize,
    is_refused: AtomicBool,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.all.bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

impl BodyBudget {
    /// They have so many bytes together.
    pub(crate) fn new(most: usize) -> Self {
        Self { bytes: Arc::default(), most, refusals: Arc::default() }
    }

    /// Answers a request, and counts its body until then. Tables that are uploaded are not kept.
    pub(crate) async fn answer(&self, request: Request, next: Next) -> Response {
        let is_upload = request.method() == Method::POST && UPLOADS.contains(&request.uri().path());
        if is_upload || request.body().is_end_stream() {
            return next.run(request).await;
        }
        let (bytes, is_refused) = (AtomicUsize::new(0), AtomicBool::new(false));
        let share = Arc::new(Share { all: self.clone(), bytes, is_refused });
        let counted = request.map(|body| Body::new(Counted { body, share: share.clone(), stretch: None }));
        let answer = next.run(counted).await;
        if share.is_refused.load(Ordering::Relaxed) { self.full().into_response() } else { answer }
    }

    fn full(&self) -> Problem {
        let detail = format!(
            "requests that are not answered yet have {} MiB, which is all there is for them: try again in a moment, or ask \
             another node",
            self.most >> 20
        );
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "too-much-at-once", detail)
    }
}

/// Where tables come in: of the API, and of the console.
const UPLOADS: [&str; 2] = ["/v1/datasets", "/datasets"];

/// A body that counts what comes.
struct Counted {
    body: Body,
    share: Arc<Share>,
    stretch: Option<Stretch>,
}

/// How far a body had come at the beginning of a [`STRETCH`], and how many others had been refused by then.
struct Stretch {
    bytes: usize,
    refusals: usize,
    end: Pin<Box<Sleep>>,
}

impl Counted {
    /// More has come; false if there is no room for it.
    fn take(&self, more: usize) -> bool {
        let all = &self.share.all;
        let mine = self.share.bytes.fetch_add(more, Ordering::Relaxed) + more;
        let together = all.bytes.fetch_add(more, Ordering::Relaxed) + more;
        let has_room = mine <= SMALL || together <= all.most;
        all.refusals.fetch_add(usize::from(!has_room), Ordering::Relaxed);
        has_room
    }

    /// While more is waited for: ready when it is to give way.
    fn poll_gives_way(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let bytes = self.share.bytes.load(Ordering::Relaxed);
        let refusals = self.share.all.refusals.load(Ordering::Relaxed);
        if bytes <= SMALL {
            return Poll::Pending;
        }
        loop {
            let stretch = self.stretch.get_or_insert_with(|| Stretch {
                bytes,
                refusals,
                end: Box::pin(sleep(STRETCH)),
            });
            ready!(stretch.end.as_mut().poll(context));
            if refusals != stretch.refusals && is_too_slow((bytes - stretch.bytes) as u64, STRETCH) {
                return Poll::Ready(());
            }
            self.stretch = None;
        }
    }
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            if self.take(data.map_or(0, Bytes::len)) {
                return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
            }
        } else {
            ready!(self.poll_gives_way(context));
        }
        self.share.is_refused.store(true, Ordering::Relaxed);
        Poll::Ready(Some(Err(self.share.all.full().into())))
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

    /// Has room for one megabyte and a half.
    fn router() -> Router {
        let bodies = BodyBudget::new(1_500_000);
        let count = move |request, next| {
            let bodies = bodies.clone();
            async move { bodies.answer(request, next).await }
        };
        Router::new().route("/", post(async |_: Bytes| ())).layer(middleware::from_fn(count))
    }

    /// Sends pieces of so many bytes, one a second; none for a zero.
    fn send(router: &Router, pieces: &[usize]) -> JoinHandle<u16> {
        let pieces = stream::iter(pieces.to_vec()).then(async |bytes| {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(vec![0; bytes])
        });
        let pieces = pieces.try_filter(|piece| std::future::ready(!piece.is_empty()));
        let answer = router.clone().oneshot(Request::post("/").body(Body::from_stream(pieces)).unwrap());
        tokio::spawn(async { answer.await.unwrap().status().as_u16() })
    }

    #[tokio::test(start_paused = true)]
    async fn who_trickles_gives_way_when_another_finds_no_room() {
        let (router, trickle) = (router(), [vec![1_000_000], vec![1000; 100]].concat());
        assert_eq!(send(&router, &trickle).await.unwrap(), 200, "it is in nobody's way");

        for pieces in [trickle, [vec![1_000_000], vec![0; 100]].concat()] {
            let slow = send(&router, &pieces);
            sleep(Duration::from_millis(10_500)).await;
            assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 503);
            sleep(STRETCH).await;
            assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 200);
            assert_eq!(slow.await.unwrap(), 503);
        }

        let steady = send(&router, &[150_000; 9]);
        sleep(Duration::from_millis(3500)).await;
        assert_eq!(send(&router, &[1_000_000]).await.unwrap(), 503);
        assert_eq!(steady.await.unwrap(), 200);
    }
}
