//! A single request to a db node. The timeout applies to inactivity, not to the total time, so a large blob
//! can take as long as it keeps making progress.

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
use dml_net_protocol::mismatch::ProtocolMismatch;
use http_body_util::BodyExt;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, SizeHint},
    header::{self, HeaderValue},
};
use tokio::time::Instant;

use crate::{
    peer::{Peer, PeerError},
    telemetry::trace::{self, Trace},
};

/// A request to a db node.
pub struct RpcRequest {
    pub method: Method,
    pub path: String,
    /// Content type of the body.
    pub format: &'static str,
    /// The body as a list of chunks, so that large ones need not be concatenated.
    pub body: Vec<Bytes>,
    /// Credential of the user on whose behalf the request is sent, if the db node needs it.
    pub credential: Option<HeaderValue>,
    /// Long-poll duration: the time for which the node may deliberately delay its response.
    pub wait: Duration,
    /// Expected digest of the response body, if it is a blob.
    pub blob: Option<Digest>,
}

impl RpcRequest {
    /// Creates a GET request.
    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, ..Self::post(path.into(), OCTET_STREAM, Bytes::new()) }
    }

    /// Creates a request for a blob. A response with another digest is rejected.
    pub fn blob(digest: Digest) -> Self {
        Self { blob: Some(digest), ..Self::get(format!("/v1/blobs/{digest}")) }
    }

    /// Creates a POST request that is not a long poll.
    pub fn post(path: impl Into<String>, format: &'static str, body: Bytes) -> Self {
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

/// Content type of JSON bodies.
pub const JSON: &str = "application/json";
/// Content type of binary bodies.
pub const OCTET_STREAM: &str = "application/octet-stream";

/// The reason that a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("the response was interrupted: {0}")]
    BodyFailed(axum::Error),
    #[error("the blob in the response has the wrong digest")]
    DigestMismatch,
    #[error("the node is considered failed")]
    Abandoned,
    #[error("{0}")]
    OtherProtocol(ProtocolMismatch),
}

/// A response extension that marks the body as already verified against this digest. It never leaves the
/// process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct VerifiedBlob(pub Digest);

/// Size of the chunks in which a body is sent over the network.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Maximum number of bytes to preallocate based on a response's `Content-Length`.
const MAX_PREALLOCATION: usize = 32 << 20;

/// Minimum rate at which a db node is assumed to make a body durable.
const MIN_WRITE_RATE: usize = 16 << 20;

/// Sends a request and reads the whole response. Fails after `idle_timeout` without progress.
pub async fn call(
    peer: &Peer,
    rpc: &RpcRequest,
    idle_timeout: Duration,
) -> Result<(StatusCode, Bytes), RpcError> {
    let rest: VecDeque<Bytes> = rpc.body.iter().filter(|chunk| !chunk.is_empty()).cloned().collect();
    let length: usize = rest.iter().map(Bytes::len).sum();
    let persist_time = Duration::from_secs((length / MIN_WRITE_RATE) as u64);
    let deadline = IdleDeadline::new(idle_timeout);
    let body = if rest.is_empty() {
        deadline.extend(idle_timeout + rpc.wait);
        Body::empty()
    } else {
        // An in-process node receives the body without further chunking.
        let chunk_bytes = peer.address().map_or(length, |_| CHUNK_BYTES);
        let final_timeout = idle_timeout + rpc.wait + persist_time;
        Body::new(ChunkedBody { rest, chunk_bytes, deadline: deadline.clone(), idle_timeout, final_timeout })
    };
    let request = Request::builder().method(&rpc.method).uri(&rpc.path);
    let request = request.header(header::CONTENT_TYPE, rpc.format).body(body);
    let mut request = request.expect("paths and headers are valid");
    request
        .headers_mut()
        .extend(rpc.credential.clone().map(|credential| (header::AUTHORIZATION, credential)));
    let response = call_streaming(peer, request, &deadline, idle_timeout).await?;
    if let Some(digest) = rpc.blob.filter(|_| response.status().is_success()) {
        let is_verified = response.extensions().get() == Some(&VerifiedBlob(digest));
        if !is_verified && Digest::of(response.body()) != digest {
            return Err(RpcError::DigestMismatch);
        }
    }
    Ok((response.status(), response.into_body()))
}

/// Like [`call`], for any request whose body extends `deadline` as it is sent.
pub async fn call_streaming(
    peer: &Peer,
    mut request: Request<Body>,
    deadline: &IdleDeadline,
    idle_timeout: Duration,
) -> Result<Response<Bytes>, RpcError> {
    if let Some(trace) = Trace::outgoing_header() {
        request.headers_mut().insert(trace::HEADER, trace);
    }
    let exchange = async {
        let (head, mut body) = peer.call(request).await?.into_parts();
        let length = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let mut buffer = Vec::new();
        deadline.extend(idle_timeout);
        while let Some(frame) = body.frame().await {
            deadline.extend(idle_timeout);
            let chunk = frame.map_err(RpcError::BodyFailed)?.into_data().unwrap_or_default();
            if buffer.is_empty() {
                // A single-chunk response from an in-process node need not be copied.
                if peer.address().is_none() && body.is_end_stream() {
                    return Ok(Response::from_parts(head, chunk));
                }
                buffer.reserve_exact(length.min(MAX_PREALLOCATION));
            }
            // Copy each chunk immediately, so that the connection can reuse its read buffer.
            buffer.extend_from_slice(&chunk);
        }
        buffer.shrink_to_fit();
        Ok(Response::from_parts(head, buffer.into()))
    };
    let mut exchange = pin!(exchange);
    loop {
        tokio::select! {
            response = &mut exchange => return response,
            () = tokio::time::sleep_until(deadline.end()) => {
                // The deadline may have been extended during the sleep.
                if deadline.end() <= Instant::now() {
                    return Err(RpcError::TimedOut(idle_timeout));
                }
            }
        }
    }
}

/// An inactivity deadline, shared by everything that observes progress on a request.
#[derive(Clone)]
pub struct IdleDeadline(Arc<Mutex<Instant>>);

impl IdleDeadline {
    pub fn new(idle_timeout: Duration) -> Self {
        Self(Arc::new(Mutex::new(Instant::now() + idle_timeout)))
    }

    pub fn extend(&self, idle_timeout: Duration) {
        *self.0.lock().expect("lock poisoned") = Instant::now() + idle_timeout;
    }

    fn end(&self) -> Instant {
        *self.0.lock().expect("lock poisoned")
    }
}

/// A request body that extends the deadline each time a chunk is taken from it.
struct ChunkedBody {
    rest: VecDeque<Bytes>,
    /// Maximum chunk size, in bytes.
    chunk_bytes: usize,
    deadline: IdleDeadline,
    idle_timeout: Duration,
    /// Idle timeout after the last chunk.
    final_timeout: Duration,
}

impl HttpBody for ChunkedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(mut chunk) = self.rest.pop_front() else { return Poll::Ready(None) };
        if chunk.len() > self.chunk_bytes {
            let later = chunk.split_off(self.chunk_bytes);
            self.rest.push_front(later);
        }
        self.deadline.extend(if self.rest.is_empty() { self.final_timeout } else { self.idle_timeout });
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.iter().map(|chunk| chunk.len() as u64).sum())
    }
}
