//! One request and its answer. What is limited is the silence, not the time: a large blob may take as long as it goes
//! on moving.

use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use axum::body::{Body, Bytes, HttpBody};
use dml_core::Digest;
use http_body_util::BodyExt;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, SizeHint},
    header::{self, HeaderValue},
};
use tokio::time::Instant;

use super::peer::{Peer, PeerError};
use crate::telemetry::trace::{self, Trace};

/// What is asked of a db node.
pub(crate) struct RpcRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// In which format the body is.
    pub(crate) format: &'static str,
    /// In pieces, so that large ones need not be copied together.
    pub(crate) body: Vec<Bytes>,
    /// What the user shows for whom it is asked, if the db node is to see that.
    pub(crate) credential: Option<HeaderValue>,
    /// How long the answer may be kept back on purpose.
    pub(crate) wait: Duration,
    /// Which blob the answer is to be, if it is to be one.
    pub(crate) blob: Option<Digest>,
}

impl RpcRequest {
    /// What is there?
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, ..Self::post(path.into(), OCTET_STREAM, Bytes::new()) }
    }

    /// Who has this blob? No other bytes are taken for it.
    pub(crate) fn blob(digest: Digest) -> Self {
        Self { blob: Some(digest), ..Self::get(format!("/v1/blobs/{digest}")) }
    }

    /// To be answered at once.
    pub(crate) fn post(path: impl Into<String>, format: &'static str, body: Bytes) -> Self {
        Self {
            method: Method::POST,
            path: path.into(),
            format,
            body: vec![body],
            credential: None,
            wait: Duration::ZERO,
            blob: None,
        }
    }
}

/// A question that people can read.
pub(crate) const JSON: &str = "application/json";
/// Bytes without a form.
pub(crate) const OCTET_STREAM: &str = "application/octet-stream";

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RpcError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("it took more than {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("the answer broke off: {0}")]
    BodyFailed(axum::Error),
    #[error("it gave other bytes than it was asked for")]
    Other,
    #[error("it is held for dead")]
    Abandoned,
}

/// Says of an answer that its bytes are known to be this blob. It goes no further than this process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct VerifiedBlob(pub(crate) Digest);

/// A body is sent over the network in parts of so many bytes.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// Room is made for so many bytes of an answer on the word of its head alone.
const BELIEVED: usize = 32 << 20;

/// A db node makes at least so many bytes of a body durable in a second.
const BYTES_PER_SECOND: usize = 16 << 20;

/// Asks, and gives up after `quiet` without a sign of life.
pub(crate) async fn call(
    peer: &Peer,
    question: &RpcRequest,
    quiet: Duration,
) -> Result<(StatusCode, Bytes), RpcError> {
    let rest: VecDeque<Bytes> = question.body.iter().filter(|piece| !piece.is_empty()).cloned().collect();
    let length: usize = rest.iter().map(Bytes::len).sum();
    let digest = Duration::from_secs((length / BYTES_PER_SECOND) as u64);
    let patience = IdleDeadline::new(quiet);
    let body = if rest.is_empty() {
        patience.extend(quiet + question.wait);
        Body::empty()
    } else {
        // A node of this process takes it whole, as it is.
        let part = peer.address().map_or(length, |_| CHUNK_BYTES);
        let last = quiet + question.wait + digest;
        Body::new(Parts { rest, part, patience: patience.clone(), quiet, last })
    };
    let request = Request::builder().method(&question.method).uri(&question.path);
    let request = request.header(header::CONTENT_TYPE, question.format).body(body);
    let mut request = request.expect("our paths and headers are plain");
    request
        .headers_mut()
        .extend(question.credential.clone().map(|credential| (header::AUTHORIZATION, credential)));
    let answer = call_streaming(peer, request, &patience, quiet).await?;
    if let Some(digest) = question.blob.filter(|_| answer.status().is_success()) {
        let is_checked = answer.extensions().get() == Some(&VerifiedBlob(digest));
        if !is_checked && Digest::of(answer.body()) != digest {
            return Err(RpcError::Other);
        }
    }
    Ok((answer.status(), answer.into_body()))
}

/// The same for any request whose body extends the patience as it moves.
pub(crate) async fn call_streaming(
    peer: &Peer,
    mut request: Request<Body>,
    patience: &IdleDeadline,
    quiet: Duration,
) -> Result<Response<Bytes>, RpcError> {
    if let Some(trace) = Trace::outgoing_header() {
        request.headers_mut().insert(trace::HEADER, trace);
    }
    let asked = async {
        let (head, mut body) = peer.call(request).await?.into_parts();
        let length = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let mut whole = Vec::new();
        patience.extend(quiet);
        while let Some(frame) = body.frame().await {
            patience.extend(quiet);
            let part = frame.map_err(RpcError::BodyFailed)?.into_data().unwrap_or_default();
            if whole.is_empty() {
                // What a node of this process says in one part need not be copied.
                if peer.address().is_none() && body.is_end_stream() {
                    return Ok(Response::from_parts(head, part));
                }
                whole.reserve_exact(length.min(BELIEVED));
            }
            // At once, so that the connection reads on into the same memory.
            whole.extend_from_slice(&part);
        }
        whole.shrink_to_fit();
        Ok(Response::from_parts(head, whole.into()))
    };
    let mut asked = pin!(asked);
    loop {
        tokio::select! {
            answer = &mut asked => return answer,
            () = tokio::time::sleep_until(patience.end()) => {
                if patience.end() <= Instant::now() {
                    return Err(RpcError::TimedOut(quiet));
                }
            }
        }
    }
}

/// When to give up, as known to all who see signs of life.
#[derive(Clone)]
pub(crate) struct IdleDeadline(Arc<Mutex<Instant>>);

impl IdleDeadline {
    pub(crate) fn new(quiet: Duration) -> Self {
        Self(Arc::new(Mutex::new(Instant::now() + quiet)))
    }

    pub(crate) fn extend(&self, quiet: Duration) {
        *self.0.lock().expect("nobody panics while holding it") = Instant::now() + quiet;
    }

    fn end(&self) -> Instant {
        *self.0.lock().expect("nobody panics while holding it")
    }
}

/// A body that is taken in parts, each of which is a sign of life.
struct Parts {
    rest: VecDeque<Bytes>,
    /// How many bytes each of them has at most.
    part: usize,
    patience: IdleDeadline,
    quiet: Duration,
    /// How long the silence after the last part may be.
    last: Duration,
}

impl HttpBody for Parts {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(mut part) = self.rest.pop_front() else { return Poll::Ready(None) };
        if part.len() > self.part {
            let later = part.split_off(self.part);
            self.rest.push_front(later);
        }
        self.patience.extend(if self.rest.is_empty() { self.last } else { self.quiet });
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.iter().map(|piece| piece.len() as u64).sum())
    }
}
