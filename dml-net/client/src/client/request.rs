//! Request handling for [`Client`]: failover between workers, timeouts and event stream reconnection.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    time::Duration,
};

use axum::body::{Body, Bytes};
use dml_core::{Note, RecordKind, training::State};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    routes::{NOTES_HEADER, escape},
    view::{Page, Paging},
};
use dml_net_transport::{external::retry_after, peer::Peer};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::{Method, Request, Response, StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};

use super::{busy::BusyRetries, failover::Candidates};
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Follows a resource's event stream until its state is final, calling `on_update` for each event.
    pub(super) async fn follow_events<V: DeserializeOwned>(
        &self,
        kind: RecordKind,
        id: &str,
        mut on_update: impl FnMut(&V),
        state: impl Fn(&V) -> State,
    ) -> Result<V, ClientError> {
        let path = format!("/v1/{}/{}/events", kind.plural(), escape(id));
        let mut client = self.clone();
        let mut failures = 0;
        loop {
            let opened = match client.send(Method::GET, &path, Bytes::new(), None, "text/event-stream").await
            {
                Ok(response) => error_for_status(response).await,
                Err(error) => Err(error),
            };
            let mut body = match opened {
                Ok(response) => response.into_body(),
                Err(ClientError::Problem(problem)) if problem.status != 503 => return Err(problem.into()),
                Err(error) if failures >= MAX_STREAM_FAILURES => return Err(error),
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            };
            let mut buffer = Vec::new();
            while let Ok(Some(Ok(frame))) = tokio::time::timeout(EVENT_IDLE_TIMEOUT, body.frame()).await {
                let Ok(data) = frame.into_data() else { continue };
                buffer.extend_from_slice(&data);
                while let Some(end) = buffer.windows(2).position(|pair| pair == b"\n\n") {
                    let event: Vec<u8> = buffer.drain(..end + 2).collect();
                    let Some(view) = event_data(&event) else { continue };
                    failures = 0;
                    on_update(&view);
                    if state(&view).is_final() {
                        return Ok(view);
                    }
                }
            }
            // The stream ended early because the worker or the connection failed. Reconnect to the next worker.
            client.workers.rotate_left(1);
            failures += 1;
            if failures > MAX_STREAM_FAILURES {
                let why = format!("the event stream of the {} was interrupted repeatedly", kind.name());
                return Err(ClientError::Garbled(why));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        collection: &str,
        paging: &Paging,
    ) -> Result<Page<T>, ClientError> {
        self.get(&format!("/v1/{collection}{paging}")).await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let response = self.send_empty(Method::GET, path).await?;
        let notes = header_notes(&response);
        match &self.on_notes {
            Some(handler) if !notes.is_empty() => handler(&notes),
            _ => notes.iter().for_each(|note| tracing::warn!("{note}")),
        }
        json(response).await
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        json(self.send_json(Method::POST, path, body).await?).await
    }

    /// Sends a JSON body, and returns the response if it is successful.
    pub(super) async fn send_json(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Response<Body>, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::Garbled(error.to_string()))?;
        error_for_status(
            self.send(method, path, body.into(), Some("application/json"), "application/json").await?,
        )
        .await
    }

    /// Sends a request without a body, and returns the response if it is successful.
    pub(super) async fn send_empty(&self, method: Method, path: &str) -> Result<Response<Body>, ClientError> {
        error_for_status(self.send(method, path, Bytes::new(), None, "application/json").await?).await
    }

    /// Sends a body that cannot be replayed to a worker that can reach a db node, and decodes the response.
    pub(super) async fn send_stream<T: DeserializeOwned>(
        &self,
        method: Method,
        uri: &str,
        content_type: &str,
        body: Body,
    ) -> Result<T, ClientError> {
        let response = self.stream_to_ready_worker(method, uri, content_type, body).await;
        if let Some(outages) =
            self.outages.as_ref().filter(|_| response.as_ref().is_err_and(ClientError::is_outage))
        {
            outages.interrupt(super::outage::Interruption::Outage);
        }
        json(response?).await
    }

    async fn stream_to_ready_worker(
        &self,
        method: Method,
        uri: &str,
        content_type: &str,
        body: Body,
    ) -> Result<Response<Body>, ClientError> {
        let (worker, _) = self.first_healthy("/readyz").await?;
        let request =
            Request::builder().method(method).uri(uri).header(header::CONTENT_TYPE, content_type).body(body);
        let request = request.map_err(|error| ClientError::Garbled(error.to_string()))?;
        error_for_status(worker.call(request).await?).await
    }

    /// Checks that at least one node is alive. This also works for db nodes.
    pub async fn alive(&self) -> Result<(), ClientError> {
        let (_, response) = self.first_healthy("/healthz").await?;
        error_for_status(response).await.map(drop)
    }

    /// Returns the first node whose `probe` succeeds, with its response. If none succeeds, returns the first node
    /// that responded.
    pub(super) async fn first_healthy(&self, probe: &str) -> Result<(&Peer, Response<Body>), ClientError> {
        let mut candidates = Candidates::new(&self.workers);
        let mut unavailable = None;
        while let Some((node, response)) = candidates.take_probed(probe, PROBE_TIMEOUT).await {
            if response.status().is_success() {
                return Ok((&node.peer, response));
            }
            unavailable = unavailable.or(Some((&node.peer, response)));
        }
        unavailable.ok_or(candidates.error.into())
    }

    /// Sends a request to each responsive worker in turn until one handles it.
    ///
    /// Retrying is safe because every request is idempotent; an idempotency key covers changes to the ledger and the
    /// responses that contain a secret. A 503, or a 404 for a GET, also moves on to the next worker, which may be on the other side of a
    /// network partition.
    pub(super) fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
        content_type: Option<&'a str>,
        accept: &'a str,
    ) -> BoxFuture<'a, Result<Response<Body>, ClientError>> {
        // Unboxed, this future would be part of every caller's, and be compiled again in each crate.
        Box::pin(async move {
            let random_key = || format!("{:016x}{:016x}", random(), random());
            let key = (!method.is_safe()).then(|| self.idempotency_key.clone().unwrap_or_else(random_key));
            let send = || {
                self.try_each_worker(method.clone(), path, body.clone(), content_type, accept, key.as_deref())
            };
            if let Some(outages) = self.outages.clone() {
                return outages.outlast(timeout_for(&method, path) == LOOKUP_TIMEOUT, send).await;
            }
            let mut retries = BusyRetries::default();
            loop {
                let response = send().await?;
                let delay = retry_after(response.headers());
                let is_busy = response.status() == StatusCode::SERVICE_UNAVAILABLE && !delay.is_zero();
                if !retries.wait(is_busy.then_some(delay)).await {
                    return Ok(response);
                }
            }
        })
    }

    async fn try_each_worker(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        content_type: Option<&str>,
        accept: &str,
        key: Option<&str>,
    ) -> Result<Response<Body>, ClientError> {
        let mut candidates = Candidates::new(&self.workers);
        let mut not_found = None;
        let mut unavailable = None;
        let timeout = timeout_for(&method, path);
        loop {
            let worker = if not_found.is_some() {
                // The lookup will probably fail on the other workers too, so it does not wait long for them.
                candidates.skip_silent();
                candidates.take_responsive(NOT_FOUND_PROBE_TIMEOUT).await
            } else if unavailable.is_some() {
                candidates.take_responsive(PROBE_TIMEOUT).await
            } else if let Some(only) = candidates.take_only() {
                Some(only)
            } else {
                candidates.take_responsive(LOOKUP_TIMEOUT).await
            };
            let Some(worker) = worker else { break };
            let mut request =
                Request::builder().method(method.clone()).uri(path).header(header::ACCEPT, accept);
            if let Some(content_type) = content_type {
                request = request.header(header::CONTENT_TYPE, content_type);
            }
            if let Some(key) = key {
                request = request.header("idempotency-key", key);
            }
            let request = request.body(Body::from(body.clone()));
            let request = request.map_err(|error| ClientError::Garbled(error.to_string()))?;
            // After a 404, limit how long an unresponsive worker can delay a lookup that will probably fail.
            let timeout =
                if not_found.is_some() && timeout < RESPONSE_TIMEOUT { PROBE_TIMEOUT } else { timeout };
            match worker.call(request, timeout).await {
                Ok(response) if response.status() == StatusCode::NOT_FOUND && method == Method::GET => {
                    not_found = not_found.or(Some(response));
                }
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    unavailable = unavailable.or(Some(response));
                }
                Ok(response) => return Ok(response),
                Err(failure) => candidates.error = failure,
            }
        }
        not_found.or(unavailable).ok_or(candidates.error.into())
    }
}

/// Number of consecutive event stream failures after which the client gives up.
const MAX_STREAM_FAILURES: u32 = 30;

/// Timeout for a health probe.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a health probe after another worker has responded with 404.
const NOT_FOUND_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for response headers. It exceeds the longest wait that the API allows.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(330);

/// Timeout for the response headers of a simple lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Idle timeout for an event stream. Workers send data at least every 15 s.
const EVENT_IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// Returns the time to wait for a worker before trying the next one.
fn timeout_for(method: &Method, path: &str) -> Duration {
    // Any request for a model loads the entire model.
    let slow_paths = [
        "?wait=",
        "/content",
        "/results",
        "/explained",
        "/notes",
        "/v1/models/",
        "/v1/backup/",
        "/v1/space",
        "/log?",
        "/quality",
    ];
    let is_out_of_fold = path.starts_with("/v1/trainings/") && path.contains("/predictions");
    let is_slow = is_out_of_fold || slow_paths.iter().any(|pattern| path.contains(pattern));
    // The ledger remembers a limited number of outcomes, so a change to a name must be retried soon.
    let is_name_change =
        path.starts_with("/v1/file-") || path.starts_with("/v1/registry/") && !path.ends_with("/versions");
    if method == Method::GET && !is_slow || is_name_change { LOOKUP_TIMEOUT } else { RESPONSE_TIMEOUT }
}

/// Returns a non-cryptographic random number.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Returns the response if it is successful, and its problem details as an error otherwise.
pub(super) async fn error_for_status(response: Response<Body>) -> Result<Response<Body>, ClientError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let bytes = read_body(response).await?;
    match serde_json::from_slice::<Problem>(&bytes) {
        Ok(problem) => Err(problem.into()),
        Err(_) => {
            let status = StatusCode::from_u16(status.as_u16()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            let detail = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into_owned();
            Err(Problem::new(status, "no-words", detail).into())
        }
    }
}

pub(super) fn header_notes(response: &Response<Body>) -> Vec<Note> {
    let notes = response.headers().get(NOTES_HEADER);
    notes.and_then(|notes| serde_json::from_slice(notes.as_bytes()).ok()).unwrap_or_default()
}

pub(super) async fn read_body(response: Response<Body>) -> Result<Bytes, ClientError> {
    let body = response.into_body().collect().await;
    Ok(body.map_err(|error| ClientError::Garbled(error.to_string()))?.to_bytes())
}

pub(super) async fn json<T: DeserializeOwned>(response: Response<Body>) -> Result<T, ClientError> {
    serde_json::from_slice(&read_body(response).await?)
        .map_err(|error| ClientError::Garbled(error.to_string()))
}

/// Parses the data of a server-sent event. Returns `None` for a comment or invalid data.
fn event_data<V: DeserializeOwned>(event: &[u8]) -> Option<V> {
    let text = std::str::from_utf8(event).ok()?;
    let data: String = text.lines().filter_map(|line| line.strip_prefix("data:")).collect();
    serde_json::from_slice(data.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use axum::{
        Router,
        routing::{get, post},
    };
    use dml_net_protocol::view::{DatasetView, RowsView};

    use super::*;

    #[test]
    fn escaped_names_stay_one_path_segment() {
        assert_eq!(escape("a/b ?#%é"), "a%2Fb%20%3F%23%25%C3%A9");
        assert_eq!(escape("penguins-1_2.csv~"), "penguins-1_2.csv~");
    }

    #[tokio::test]
    async fn not_found_fails_over_to_the_next_worker() {
        let router_with = |total: u64| {
            let page = RowsView { rows: Vec::new(), offset: 0, total };
            Router::new().route("/v1/datasets/{id}/rows", get(move || async move { axum::Json(page) }))
        };
        let workers = [Router::new(), router_with(1), router_with(2)].map(Peer::router);
        let client = |workers: &[Peer]| Client::new(workers.to_vec());
        assert_eq!(client(&workers).rows("a", 0, 1).await.unwrap().total, 1);
        let all_empty = [Router::new(), Router::new()].map(Peer::router);
        let Err(ClientError::Problem(problem)) = client(&all_empty).rows("a", 0, 1).await else { panic!() };
        assert_eq!(problem.status, 404);
        // An unreachable worker does not override another worker's 404.
        let silent = [Peer::router(Router::new()), Peer::http("http://127.0.0.1:1").unwrap()];
        let Err(ClientError::Problem(problem)) = client(&silent).rows("a", 0, 1).await else { panic!() };
        assert_eq!(problem.status, 404);
    }

    #[tokio::test]
    async fn unavailable_fails_over_to_the_next_worker() {
        let handler = |text: &'static str| async move || axum::Json(text);
        let unavailable = Router::new()
            .route("/healthz", get("alive"))
            .fallback(async || Problem::unavailable("no db node is reachable"));
        // This worker's event stream ends before the final state.
        let broken = unavailable.clone().route("/v1/trainings/{id}/events", get("data: \"running\"\n\n"));
        let table = DatasetView::new(
            dml_core::Digest::of(b""),
            dml_core::Dataset { rows: 1, columns: Vec::new(), chunks: Vec::new() },
        );
        let healthy = Router::new()
            .route("/readyz", get("ready"))
            .route("/word", get(handler("got")).post(handler("posted")))
            .route("/v1/datasets", post(async move || axum::Json(table)))
            .route("/v1/trainings/{id}/events", get("data: \"succeeded\"\n\n"));
        let client = Client::new([broken, healthy].map(Peer::router));
        assert_eq!(client.get::<String>("/word").await.unwrap(), "got");
        assert_eq!(client.post::<String>("/word", &()).await.unwrap(), "posted");
        let rows = futures_util::stream::iter([Ok("a\n1\n".into())]);
        assert_eq!(client.upload("t", "text/csv", rows).await.unwrap().rows, 1);
        let mut seen = Vec::new();
        let last = client
            .follow_events(RecordKind::Training, "t", |state: &State| seen.push(*state), |state| *state)
            .await;
        assert_eq!((last.unwrap(), seen), (State::Succeeded, vec![State::Running, State::Succeeded]));

        let all_unavailable = Client::new([unavailable.clone(), unavailable].map(Peer::router));
        let Err(ClientError::Problem(problem)) = all_unavailable.get::<String>("/word").await else {
            panic!()
        };
        assert_eq!(problem.detail, "no db node is reachable");
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_fails_over_to_the_next_worker() {
        // This worker passes the health probe, and then hangs.
        let silent = Router::new().route("/healthz", get("alive")).fallback(std::future::pending::<()>);
        let handler = async || axum::Json("here");
        let healthy = Router::new().route("/word", get(handler).post(handler));
        let workers = [silent, healthy].map(Peer::router);
        let client = || Client::new(workers.clone());
        let start = tokio::time::Instant::now();
        assert_eq!(client().get::<String>("/word").await.unwrap(), "here");
        assert_eq!(start.elapsed().as_secs(), LOOKUP_TIMEOUT.as_secs(), "a lookup uses the short timeout");
        assert_eq!(client().post::<String>("/word", &()).await.unwrap(), "here");
        assert_eq!(
            start.elapsed().as_secs(),
            (LOOKUP_TIMEOUT + RESPONSE_TIMEOUT).as_secs(),
            "a POST uses the long timeout"
        );
    }
}
