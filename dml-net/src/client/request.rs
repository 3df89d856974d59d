//! How a client asks: the next worker where one does not answer or cannot, and again where events break off.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    time::Duration,
};

use axum::body::{Body, Bytes};
use dml_core::{record::Kind, training::State};
use http_body_util::BodyExt;
use hyper::{Method, Request, Response, StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};

use super::{Client, ClientError};
use crate::{
    protocol::{
        problem::Problem,
        routes::escape,
        view::{Page, Paging},
    },
    transport::peer::{Peer, PeerError},
};

impl Client {
    /// Something as it moves: calls `each` with every event of it, up to the one in which it is over.
    pub(super) async fn follow<V: DeserializeOwned>(
        &self,
        kind: Kind,
        id: &str,
        mut each: impl FnMut(&V),
        state: impl Fn(&V) -> State,
    ) -> Result<V, ClientError> {
        let path = format!("/v1/{}/{}/events", kind.plural(), escape(id));
        let (mut client, mut failures) = (self.clone(), 0);
        loop {
            let opened = match client.send(Method::GET, &path, Bytes::new(), None, "text/event-stream").await
            {
                Ok(response) => error_for_status(response).await,
                Err(error) => Err(error),
            };
            let mut body = match opened {
                Ok(response) => response.into_body(),
                Err(ClientError::Problem(problem)) if problem.status != 503 => return Err(problem.into()),
                Err(error) if failures >= MAX_FAILURES => return Err(error),
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            };
            let mut buffer = Vec::new();
            while let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENCE, body.frame()).await {
                let Ok(data) = frame.into_data() else { continue };
                buffer.extend_from_slice(&data);
                while let Some(end) = buffer.windows(2).position(|two| two == b"\n\n") {
                    let event: Vec<u8> = buffer.drain(..end + 2).collect();
                    let Some(view) = event_data(&event) else { continue };
                    failures = 0;
                    each(&view);
                    if state(&view).is_final() {
                        return Ok(view);
                    }
                }
            }
            // The node that served the events is gone, or its connection: the next one goes on.
            client.workers.rotate_left(1);
            failures += 1;
            if failures > MAX_FAILURES {
                let why = format!("the events of the {} break off again and again", kind.name());
                return Err(ClientError::Garbled(why));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        things: &str,
        part: &Paging,
    ) -> Result<Page<T>, ClientError> {
        self.get(&format!("/v1/{things}{part}")).await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let response = self.send(Method::GET, path, Bytes::new(), None, "application/json").await?;
        json(error_for_status(response).await?).await
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::Garbled(error.to_string()))?;
        let kind = Some("application/json");
        json(
            error_for_status(self.send(Method::POST, path, body.into(), kind, "application/json").await?)
                .await?,
        )
        .await
    }

    /// Whether any of the nodes is alive; it may be a db node, too.
    pub async fn alive(&self) -> Result<(), ClientError> {
        let (_, answer) = self.first("/healthz").await?;
        error_for_status(answer).await.map(drop)
    }

    /// The first node that says yes to a probe, with its answer; if there is none, the first that says anything.
    pub(super) async fn first(&self, probe: &str) -> Result<(&Peer, Response<Body>), ClientError> {
        let mut error = PeerError::Address(String::new());
        let mut unable = None;
        for node in &self.workers {
            let asked = node.call(Request::get(probe).body(Body::empty()).expect("a plain path"));
            match in_time(node, PROBE, asked).await {
                Ok(answer) if answer.status().is_success() => return Ok((node, answer)),
                Ok(answer) => unable = unable.or(Some((node, answer))),
                Err(silent) => error = silent,
            }
        }
        unable.ok_or(error.into())
    }

    /// Sends a request to the first worker that answers it. Each may be sent twice: doing a thing twice does it once, thanks
    /// to a key also where the answer has a secret. What one worker does not find, or cannot do now, another may: those on
    /// the other side of a split network.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        content_type: Option<&str>,
        accept: &str,
    ) -> Result<Response<Body>, ClientError> {
        let mut error = PeerError::Address(String::new());
        let (mut missing, mut unable) = (None, None);
        let patience = patience(&method, path);
        let key = (method == Method::POST).then(|| format!("{:016x}{:016x}", random(), random()));
        for worker in &self.workers {
            let mut request =
                Request::builder().method(method.clone()).uri(path).header(header::ACCEPT, accept);
            if let Some(kind) = content_type {
                request = request.header(header::CONTENT_TYPE, kind);
            }
            if let Some(key) = &key {
                request = request.header("idempotency-key", key);
            }
            let request = request.body(Body::from(body.clone()));
            let request = request.map_err(|error| ClientError::Garbled(error.to_string()))?;
            let patience = if missing.is_some() && patience < PATIENCE { PROBE } else { patience };
            match in_time(worker, patience, worker.call(request)).await {
                Ok(response) if response.status() == StatusCode::NOT_FOUND && method == Method::GET => {
                    missing = missing.or(Some(response));
                }
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    unable = unable.or(Some(response));
                }
                Ok(response) => return Ok(response),
                Err(silent) => error = silent,
            }
        }
        missing.or(unable).ok_or(error.into())
    }
}

/// How often the events of a training may break off before it is given up.
const MAX_FAILURES: u32 = 30;

/// How long a worker may take to say that it is alive.
const PROBE: Duration = Duration::from_secs(5);

/// How long the head of an answer may take: longer than the longest wait that the API allows.
const PATIENCE: Duration = Duration::from_secs(330);

/// The same where a worker only has to look.
const LOOK: Duration = Duration::from_secs(20);

/// How long events may be silent: workers send something every 15 s at least.
const SILENCE: Duration = Duration::from_secs(45);

/// How long a worker may take before the next one is asked.
fn patience(method: &Method, path: &str) -> Duration {
    // A model is fetched whole, whatever is asked of it.
    let long = ["?wait=", "/content", "/results", "/v1/models/"];
    let takes_time = long.iter().any(|part| path.contains(part));
    if method == Method::GET && !takes_time { LOOK } else { PATIENCE }
}

/// Another number each time.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

type Answer = Result<Response<Body>, PeerError>;

async fn in_time(worker: &Peer, patience: Duration, call: impl Future<Output = Answer>) -> Answer {
    tokio::time::timeout(patience, call).await.unwrap_or_else(|_| {
        let address = worker.address().unwrap_or("the worker").into();
        Err(PeerError::Silent { address, why: format!("no answer within {} s", patience.as_secs()) })
    })
}

/// An answer that is no error.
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
            let words = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into_owned();
            Err(Problem::new(status, "no-words", words).into())
        }
    }
}

pub(super) async fn read_body(response: Response<Body>) -> Result<Bytes, ClientError> {
    let body = response.into_body().collect().await;
    Ok(body.map_err(|error| ClientError::Garbled(error.to_string()))?.to_bytes())
}

pub(super) async fn json<T: DeserializeOwned>(response: Response<Body>) -> Result<T, ClientError> {
    serde_json::from_slice(&read_body(response).await?)
        .map_err(|error| ClientError::Garbled(error.to_string()))
}

/// The training in a server-sent event; none if it is a comment.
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

    use super::*;
    use crate::protocol::view::{DatasetView, RowsView};

    #[test]
    fn hostile_names_stay_one_segment() {
        assert_eq!(escape("a/b ?#%é"), "a%2Fb%20%3F%23%25%C3%A9");
        assert_eq!(escape("penguins-1_2.csv~"), "penguins-1_2.csv~");
    }

    #[tokio::test]
    async fn what_one_side_of_a_split_does_not_know_the_other_may() {
        let row = |total: u64| {
            let page = RowsView { rows: Vec::new(), offset: 0, total };
            Router::new().route("/v1/datasets/{id}/rows", get(move || async move { axum::Json(page) }))
        };
        let workers = [Router::new(), row(1), row(2)].map(Peer::router);
        let rows = |workers: &[Peer]| Client::new(workers.to_vec());
        assert_eq!(rows(&workers).rows("a", 0, 1).await.unwrap().total, 1);
        let nowhere = [Router::new(), Router::new()].map(Peer::router);
        let Err(ClientError::Problem(problem)) = rows(&nowhere).rows("a", 0, 1).await else { panic!() };
        assert_eq!(problem.status, 404);
        // Who does not answer says nothing of what there is.
        let silent = [Peer::router(Router::new()), Peer::http("http://127.0.0.1:1").unwrap()];
        let Err(ClientError::Problem(problem)) = rows(&silent).rows("a", 0, 1).await else { panic!() };
        assert_eq!(problem.status, 404);
    }

    #[tokio::test]
    async fn what_one_worker_cannot_do_now_the_next_does() {
        let word = |word: &'static str| async move || axum::Json(word);
        let unable = Router::new()
            .route("/healthz", get("alive"))
            .fallback(async || Problem::unavailable("no db node answers"));
        // The events of the first that has some break off.
        let broken = unable.clone().route("/v1/trainings/{id}/events", get("data: \"running\"\n\n"));
        let table = DatasetView {
            id: dml_core::Digest::of(b""),
            name: None,
            rows: 1,
            bytes: 1,
            columns: Vec::new(),
            created_ms: 0,
            replicas: None,
        };
        let able = Router::new()
            .route("/readyz", get("ready"))
            .route("/word", get(word("got")).post(word("posted")))
            .route("/v1/datasets", post(async move || axum::Json(table)))
            .route("/v1/trainings/{id}/events", get("data: \"succeeded\"\n\n"));
        let client = Client::new([broken, able].map(Peer::router));
        assert_eq!(client.get::<String>("/word").await.unwrap(), "got");
        assert_eq!(client.post::<String>("/word", &()).await.unwrap(), "posted");
        let rows = futures_util::stream::iter([Ok("a\n1\n".into())]);
        assert_eq!(client.upload("t", "text/csv", rows).await.unwrap().rows, 1);
        let mut seen = Vec::new();
        let last =
            client.follow(Kind::Training, "t", |state: &State| seen.push(*state), |state| *state).await;
        assert_eq!((last.unwrap(), seen), (State::Succeeded, vec![State::Running, State::Succeeded]));

        let nobody = Client::new([unable.clone(), unable].map(Peer::router));
        let Err(ClientError::Problem(problem)) = nobody.get::<String>("/word").await else { panic!() };
        assert_eq!(problem.detail, "no db node answers");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_worker_is_left_after_a_while() {
        let silent = Router::new().fallback(std::future::pending::<()>);
        let word = async || axum::Json("here");
        let able = Router::new().route("/word", get(word).post(word));
        let client = Client::new([silent, able].map(Peer::router));
        let begun = tokio::time::Instant::now();
        assert_eq!(client.get::<String>("/word").await.unwrap(), "here");
        assert_eq!(begun.elapsed().as_secs(), LOOK.as_secs(), "it only had to look");
        assert_eq!(client.post::<String>("/word", &()).await.unwrap(), "here");
        assert_eq!(begun.elapsed().as_secs(), (LOOK + PATIENCE).as_secs(), "it may have been at work");
    }
}
