//! Passes a request to the holder, and repeats it for the next one if that ends.

use std::sync::Arc;

use axum::{
    body::{Body, Bytes, HttpBody},
    extract::Request,
    response::{IntoResponse, Response},
};
use dml_core::{ErrorCode, id::Digester};
use dml_net::{Problem, protocol::random::random};
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::{
    Method,
    header::{self, HeaderValue},
    http::request::Parts,
};

use super::{
    Attachment,
    attachment::{Local, Route},
    endpoint::{UNREPEATABLE, only_waits},
    remote::{Liveness, Remote},
};
use crate::cli::error::CliError;

/// The size up to which a body is kept in memory, so that a request can be repeated.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

const IDEMPOTENCY_KEY: &str = "idempotency-key";

pub(super) async fn forward(attachment: Arc<Attachment>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    if !only_waits(&head) {
        return respond(attachment, head, body).await.into_response();
    }
    // Waiting must not delay the shutdown of `dml up`.
    let mut stopping = attachment.stopping.subscribe();
    let mut stopped = Box::pin(async move { drop(stopping.wait_for(|is_stopping| *is_stopping).await) });
    let response = tokio::select! {
        response = respond(attachment, head, body) => response.into_response(),
        () = &mut stopped => return Problem::unavailable("the server is stopping").into_response(),
    };
    end_events(response, stopped)
}

async fn respond(attachment: Arc<Attachment>, mut head: Parts, body: Body) -> Result<Response, Problem> {
    if !only_waits(&head)
        && let Route::Local(local) = attachment.route().await.map_err(refusal)?
    {
        return call_local(local, Request::from_parts(head, body)).await;
    }
    let body = Buffered::read(body).await.map_err(|error| {
        Problem::of(ErrorCode::UploadTruncated, format!("the upload ended prematurely: {error}"))
    })?;
    if [Method::POST, Method::PUT].contains(&head.method) && head.uri.path().starts_with("/v1/") {
        // The holder may end after it has made a change, but before it has responded.
        let key =
            HeaderValue::try_from(format!("{:016x}{:016x}", random(), random())).expect("hexadecimal digits");
        head.headers.entry(IDEMPOTENCY_KEY).or_insert(key);
    }
    if body.rest.is_some() {
        head.headers.insert(UNREPEATABLE, HeaderValue::from_static("1"));
    }
    let mut call = Call { attachment, head, body };
    let (response, source) = call.send().await?;
    if source.is_none()
        || is_event_stream(&response)
        || response.body().size_hint().exact() == Some(0)
        || is_json(&response)
    {
        return Ok(response);
    }
    let (parts, body) = response.into_parts();
    let download = Download {
        call,
        source,
        body,
        position: 0,
        skipped: Digester::default(),
        delivered_bytes: 0,
        delivered: Digester::default(),
    };
    Ok(Response::from_parts(parts, Body::from_stream(stream::try_unfold(download, Download::next))))
}

async fn call_local(local: Local, request: Request) -> Result<Response, Problem> {
    let response = local.worker.call(request).await.map_err(|error| Problem::internal(error.to_string()))?;
    let keep_permit = move |error| {
        let _ = &local;
        error
    };
    Ok(response.map(|body| Body::new(body.map_err(keep_permit))))
}

/// A request that can be sent to one holder after another.
struct Call {
    attachment: Arc<Attachment>,
    head: Parts,
    body: Buffered,
}

impl Call {
    /// Returns the response, with the process that it comes from unless that is this one.
    async fn send(&mut self) -> Result<(Response, Option<Arc<Remote>>), Problem> {
        loop {
            let remote = match self.attachment.route().await.map_err(refusal)? {
                Route::Remote(remote) => remote,
                Route::Local(local) if only_waits(&self.head) => {
                    match wait_locally(local, self.request()).await {
                        Some(response) => return Ok((response, None)),
                        None => continue,
                    }
                }
                Route::Local(local) => return Ok((call_local(local, self.request()).await?, None)),
            };
            let Ok(connection) = remote.connect().await else {
                self.attachment.detach(&remote).await;
                continue;
            };
            let received = match connection.send(self.request()).await {
                // A document may differ the second time, so it is repeated as a whole.
                Ok(response) if is_json(&response) => {
                    let (parts, body) = response.into_parts();
                    Buffered::read(body).await.map(|mut body| Response::from_parts(parts, body.body()))
                }
                received => received.map_err(axum::Error::new),
            };
            match received {
                Ok(response) => return Ok((response, Some(remote))),
                Err(error) => self.prepare_repetition(&remote, error).await?,
            }
        }
    }

    fn request(&mut self) -> Request {
        Request::from_parts(self.head.clone(), self.body.body())
    }

    /// Succeeds if `error` is due to the end of the holder, and the request can safely be sent again.
    async fn prepare_repetition(&mut self, holder: &Arc<Remote>, error: axum::Error) -> Result<(), Problem> {
        let pid = holder.profile.pid;
        if holder.liveness().await != Liveness::Gone {
            return Err(Problem::internal(format!("the request to process {pid} was interrupted: {error}")));
        }
        self.attachment.detach(holder).await;
        let is_idempotent = self.head.method.is_safe() || self.head.headers.contains_key(IDEMPOTENCY_KEY);
        if is_idempotent && !self.head.headers.contains_key(UNREPEATABLE) {
            return Ok(());
        }
        let ended = format!("process {pid}, which had the data directory open, ended during the request");
        Err(match self.head.uri.path() {
            // Datasets are content-addressed. With this code, a client that can read its input again does so.
            "/v1/datasets" => {
                Problem::of(ErrorCode::UploadGaveWay, format!("{ended}: upload the table again"))
            }
            _ => Problem::unavailable(format!("{ended}: repeat it unless it has taken effect")),
        })
    }
}

/// Sends a request that only waits, without delaying a handover. Returns `None` if the cluster stops first.
async fn wait_locally(local: Local, request: Request) -> Option<Response> {
    let Local { worker, permit, mut running } = local;
    drop(permit);
    let mut stopped = Box::pin(async move { drop(running.changed().await) });
    let response = tokio::select! {
        biased;
        () = &mut stopped => return None,
        response = worker.call(request) => response.ok()?,
    };
    Some(end_events(response, stopped))
}

/// Ends an event stream when `end` completes. Its client then reconnects.
fn end_events(response: Response, end: impl Future<Output = ()> + Send + 'static) -> Response {
    if !is_event_stream(&response) {
        return response;
    }
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(end)))
}

fn is_event_stream(response: &Response) -> bool {
    media_type(response).starts_with("text/event-stream")
}

fn is_json(response: &Response) -> bool {
    ["application/json", "application/problem+json"].iter().any(|json| media_type(response).starts_with(json))
}

fn media_type(response: &Response) -> &str {
    response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Reports that this process can neither attach nor open the directory. Unlike a 503, clients do not retry it.
fn refusal(error: CliError) -> Problem {
    Problem::internal(error.message())
}

/// A body whose start is in memory.
struct Buffered {
    start: Bytes,
    /// The remainder of a body that is too large, until it is taken.
    rest: Option<Body>,
}

impl Buffered {
    async fn read(mut body: Body) -> Result<Self, axum::Error> {
        let mut start = Vec::new();
        while let Some(frame) = body.frame().await {
            start.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if start.len() > MAX_BUFFERED_BYTES {
                return Ok(Self { start: start.into(), rest: Some(body) });
            }
        }
        Ok(Self { start: start.into(), rest: None })
    }

    /// Returns the body. One that is too large is complete only the first time.
    fn body(&mut self) -> Body {
        let Some(rest) = self.rest.take() else { return self.start.clone().into() };
        Body::from_stream(stream::iter([Ok(std::mem::take(&mut self.start))]).chain(rest.into_data_stream()))
    }
}

/// A response body that continues from the next holder, provided that its response starts with the same bytes.
struct Download {
    call: Call,
    source: Option<Arc<Remote>>,
    body: Body,
    /// The number of bytes read from `body`.
    position: usize,
    /// The digest of the bytes that have been skipped in `body`.
    skipped: Digester,
    /// The number of bytes that have been passed on.
    delivered_bytes: usize,
    delivered: Digester,
}

impl Download {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Problem> {
        let changed = || Problem::unavailable("the content has changed during the download: repeat it");
        loop {
            let mut chunk = match self.body.frame().await {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(error)) => {
                    self.restart(error).await?;
                    continue;
                }
                None if self.position < self.delivered_bytes => return Err(changed()),
                None => return Ok(None),
            };
            let repeated = chunk.split_to(chunk.len().min(self.delivered_bytes - self.position));
            self.skipped.update(&repeated);
            self.position += repeated.len();
            let has_caught_up = !repeated.is_empty() && self.position == self.delivered_bytes;
            if has_caught_up && self.skipped.finish() != self.delivered.finish() {
                return Err(changed());
            }
            if !chunk.is_empty() {
                self.position += chunk.len();
                self.delivered_bytes = self.position;
                self.delivered.update(&chunk);
                return Ok(Some((chunk, self)));
            }
        }
    }

    async fn restart(&mut self, error: axum::Error) -> Result<(), Problem> {
        let Some(source) = self.source.take() else { return Err(Problem::internal(error.to_string())) };
        self.call.prepare_repetition(&source, error).await?;
        let (response, source) = self.call.send().await?;
        if !response.status().is_success() {
            return Err(Problem::unavailable(format!("the download cannot continue: {}", response.status())));
        }
        self.source = source;
        self.body = response.into_body();
        self.position = 0;
        self.skipped = Digester::default();
        Ok(())
    }
}
