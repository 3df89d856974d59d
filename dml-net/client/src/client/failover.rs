//! The choice of the worker that gets a request.
//!
//! A stopped process accepts connections and never responds, and a slow request looks the same. The client therefore
//! sends hedged health probes (Dean and Barroso 2013, "The Tail at Scale"), and sends the request itself only to the
//! worker that responds first.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::body::Body;
use dml_net_transport::peer::{Peer, PeerError};
use futures_util::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, Limited};
use hyper::{Request, Response};
use tokio::time::{Instant, sleep};

/// Time without a response to a probe after which the next worker is probed as well.
const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// Time after a worker's latest response during which it gets requests without a probe.
const RESPONSIVE_TTL: Duration = Duration::from_secs(1);

/// Time after a failed probe during which a worker is not asked to confirm a 404.
const SILENT_TTL: Duration = Duration::from_secs(10);

/// Maximum size of the response to a probe, in bytes.
const MAX_PROBE_BYTES: usize = 64 << 10;

pub(super) type CallResult = Result<Response<Body>, PeerError>;

/// The latest evidence about a worker.
#[derive(Clone, Copy)]
enum LastContact {
    None,
    Responded(Instant),
    /// The worker timed out, or another one responded to a later probe first.
    Silent(Instant),
}

/// A worker's address and responsiveness, which the clones of a client share.
#[derive(Clone)]
pub(super) struct WorkerEndpoint {
    pub(super) peer: Peer,
    last_contact: Arc<Mutex<LastContact>>,
}

impl WorkerEndpoint {
    pub(super) fn new(peer: Peer) -> Self {
        Self { peer, last_contact: Arc::new(Mutex::new(LastContact::None)) }
    }

    /// Sends a request, and records whether the response headers arrive within `timeout`.
    pub(super) async fn call(&self, request: Request<Body>, timeout: Duration) -> CallResult {
        self.observe(timeout, self.peer.call(request)).await
    }

    /// Sends a health probe. The body is read too, so that the request that follows can reuse the connection.
    async fn probe(&self, path: &str, timeout: Duration) -> CallResult {
        let probe = async {
            let request = Request::get(path).body(Body::empty()).expect("the probe path is a valid URI");
            let (parts, body) = self.peer.call(request).await?.into_parts();
            let body = Limited::new(body, MAX_PROBE_BYTES).collect().await;
            Ok(Response::from_parts(parts, body.map(|body| body.to_bytes()).unwrap_or_default().into()))
        };
        self.observe(timeout, probe).await
    }

    async fn observe(&self, timeout: Duration, call: impl Future<Output = CallResult>) -> CallResult {
        let result = tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| {
            let address = self.peer.address().unwrap_or("the worker").into();
            Err(PeerError::Silent { address, why: format!("no response within {} s", timeout.as_secs()) })
        });
        self.record(match &result {
            Ok(_) => LastContact::Responded(Instant::now()),
            // A refusal costs no time, so the worker keeps its place in the order.
            Err(error) if error.is_refused() => LastContact::None,
            Err(_) => LastContact::Silent(Instant::now()),
        });
        result
    }

    fn record(&self, contact: LastContact) {
        *self.last_contact.lock().expect("lock poisoned") = contact;
    }

    fn last_contact(&self) -> LastContact {
        *self.last_contact.lock().expect("lock poisoned")
    }

    fn has_just_responded(&self) -> bool {
        matches!(self.last_contact(), LastContact::Responded(at) if at.elapsed() < RESPONSIVE_TTL)
    }
}

/// The workers that one request has not tried yet, in order of preference.
pub(super) struct Candidates<'a> {
    workers: Vec<&'a WorkerEndpoint>,
    /// The latest failure of a worker.
    pub(super) error: PeerError,
}

impl<'a> Candidates<'a> {
    /// Keeps the given order, except that silent workers come last.
    pub(super) fn new(workers: &'a [WorkerEndpoint]) -> Self {
        let mut workers: Vec<_> = workers.iter().collect();
        workers.sort_by_cached_key(|worker| matches!(worker.last_contact(), LastContact::Silent(_)));
        Self { workers, error: PeerError::Address(String::new()) }
    }

    /// Removes the workers that have recently been silent.
    pub(super) fn skip_silent(&mut self) {
        self.workers.retain(
            |worker| !matches!(worker.last_contact(), LastContact::Silent(at) if at.elapsed() < SILENT_TTL),
        );
    }

    /// Removes and returns the only worker, if there is no other to choose from.
    pub(super) fn take_only(&mut self) -> Option<&'a WorkerEndpoint> {
        if self.workers.len() == 1 { self.workers.pop() } else { None }
    }

    /// Removes and returns a worker that has just responded, or responds to a probe within `timeout`.
    pub(super) async fn take_responsive(&mut self, timeout: Duration) -> Option<&'a WorkerEndpoint> {
        let probe = |worker: &'a WorkerEndpoint| async move {
            if worker.has_just_responded() {
                return Ok(());
            }
            worker.probe("/healthz", timeout).await.map(drop)
        };
        self.take_first(probe).await.map(|(worker, ())| worker)
    }

    /// Removes and returns the first worker that responds to `GET path` within `timeout`, with its response.
    pub(super) async fn take_probed(
        &mut self,
        path: &str,
        timeout: Duration,
    ) -> Option<(&'a WorkerEndpoint, Response<Body>)> {
        self.take_first(|worker| worker.probe(path, timeout)).await
    }

    /// Starts `probe` on one worker after another, whenever a probe fails or [`HEDGE_DELAY`] passes. Removes the workers
    /// that fail, and removes and returns the first that succeeds.
    async fn take_first<T, F: Future<Output = Result<T, PeerError>>>(
        &mut self,
        probe: impl Fn(&'a WorkerEndpoint) -> F,
    ) -> Option<(&'a WorkerEndpoint, T)> {
        let mut unprobed = self.workers.clone().into_iter();
        let mut in_flight = FuturesUnordered::new();
        while !self.workers.is_empty() {
            if let Some(worker) = unprobed.next() {
                let outcome = probe(worker);
                in_flight.push(async move { (worker, outcome.await) });
            }
            let (worker, outcome) = tokio::select! {
                biased;
                finished = in_flight.next() => finished?,
                () = sleep(HEDGE_DELAY), if unprobed.len() > 0 => continue,
            };
            let position = self.workers.iter().position(|other| std::ptr::eq(*other, worker))?;
            self.workers.remove(position);
            match outcome {
                Ok(response) => {
                    // The workers before this one were probed earlier and still have not responded.
                    for overtaken in &self.workers[..position] {
                        overtaken.record(LastContact::Silent(Instant::now()));
                    }
                    self.workers.rotate_left(position);
                    return Some((worker, response));
                }
                Err(error) => self.error = error,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use axum::{
        Router,
        extract::Request,
        http::{Method, StatusCode},
        response::IntoResponse,
    };

    use super::*;
    use crate::{Client, ClientError};

    /// A stub worker that logs its requests.
    #[derive(Clone, Default)]
    struct Stub {
        /// The delay of each response.
        delay: Arc<Mutex<Duration>>,
        requests: Arc<Mutex<Vec<String>>>,
    }

    const NEVER: Duration = Duration::from_secs(1_000_000);

    impl Stub {
        fn new(delay: Duration) -> Self {
            Self { delay: Arc::new(Mutex::new(delay)), ..Self::default() }
        }

        fn peer(&self) -> Peer {
            let stub = self.clone();
            Peer::router(Router::new().fallback(async move |request: Request| {
                let path = request.uri().path();
                stub.requests.lock().unwrap().push(format!("{} {path}", request.method()));
                let delay = *stub.delay.lock().unwrap();
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                if path == "/absent" { StatusCode::NOT_FOUND.into_response() } else { "7".into_response() }
            }))
        }

        fn take_requests(&self) -> Vec<String> {
            std::mem::take(&mut self.requests.lock().unwrap())
        }
    }

    fn client_of<const N: usize>(delays: [Duration; N]) -> (Client, [Stub; N]) {
        let stubs = delays.map(Stub::new);
        (Client::new(stubs.iter().map(Stub::peer)), stubs)
    }

    async fn timed<T>(call: impl Future<Output = T>) -> (T, Duration) {
        let start = Instant::now();
        (call.await, start.elapsed())
    }

    async fn time_of_post(client: &Client) -> Duration {
        let (response, elapsed) = timed(client.post::<u8>("/work", &())).await;
        assert_eq!(response.unwrap(), 7);
        elapsed
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_workers_cost_one_hedge_delay_each_and_get_no_request() {
        let (client, [first, second, healthy]) = client_of([NEVER, NEVER, Duration::ZERO]);
        assert_eq!(time_of_post(&client).await, 2 * HEDGE_DELAY);
        assert_eq!(time_of_post(&client.clone()).await, Duration::ZERO, "clones share the choice");
        assert_eq!(healthy.take_requests(), ["GET /healthz", "POST /work", "POST /work"]);
        sleep(Duration::from_secs(3600)).await;
        assert_eq!(time_of_post(&client).await, Duration::ZERO);
        assert_eq!([first.take_requests(), second.take_requests()], [["GET /healthz"]; 2]);

        // The chosen worker stops in turn, and the first one has resumed.
        sleep(RESPONSIVE_TTL).await;
        *healthy.delay.lock().unwrap() = NEVER;
        *first.delay.lock().unwrap() = Duration::ZERO;
        assert_eq!(time_of_post(&client).await, HEDGE_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_goes_to_one_worker() {
        let (client, [stopped, healthy]) = client_of([NEVER, Duration::ZERO]);
        let (response, elapsed) =
            timed(client.send_stream::<u8>(hyper::Method::POST, "/table", "text/csv", "a\n1\n".into())).await;
        assert_eq!((response.unwrap(), elapsed), (7, HEDGE_DELAY));
        assert_eq!(stopped.take_requests(), ["GET /readyz"]);
        assert_eq!(healthy.take_requests(), ["GET /readyz", "POST /table"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_worker_is_used_if_no_other_responds() {
        let slow = Duration::from_secs(8);
        let (client, [_, stopped]) = client_of([slow, NEVER]);
        assert_eq!(time_of_post(&client).await, 2 * slow);
        assert_eq!(stopped.take_requests(), ["GET /healthz"]);

        let (client, _) = client_of([NEVER, NEVER]);
        let error = client.get::<u8>("/work").await.unwrap_err();
        assert!(matches!(error, ClientError::NoAnswer(PeerError::Silent { .. })), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_worker_delays_only_the_first_not_found() {
        for delays in [[NEVER, Duration::ZERO], [Duration::ZERO, NEVER]] {
            let (client, _) = client_of(delays);
            for limit in [Duration::from_secs(1), Duration::ZERO] {
                let lookup = client.send(Method::GET, "/absent", Default::default(), None, "*/*");
                let (response, elapsed) = timed(lookup).await;
                assert_eq!(response.unwrap().status(), StatusCode::NOT_FOUND);
                assert!(elapsed <= limit, "{elapsed:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_worker_is_not_probed() {
        let (client, [only]) = client_of([Duration::ZERO]);
        time_of_post(&client).await;
        assert_eq!(only.take_requests(), ["POST /work"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_socket_that_never_responds_is_passed_over() {
        // The kernel completes the connection, as it does for a stopped process.
        let stopped = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stopped_peer = Peer::http(&stopped.local_addr().unwrap().to_string()).unwrap();
        let client = Client::new([stopped_peer, Stub::default().peer()]);
        assert!(time_of_post(&client).await <= HEDGE_DELAY);
    }
}
