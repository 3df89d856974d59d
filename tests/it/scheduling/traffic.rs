//! The requests and connections of a whole busy worker.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use axum::{
    extract::Request,
    http::StatusCode,
    middleware::{Next, from_fn},
    response::IntoResponse,
};
use dml::{
    Peer, Worker,
    net::{link::Link, worker::Options},
};
use tokio::time::{Instant, sleep};

use super::{Fixture, model, on_penguins, until};

const WINDOW: Duration = Duration::from_secs(5);

/// The time and the path of each request. The path is gone once the request has released its connection.
type RequestLog = Arc<Mutex<Vec<(Instant, Weak<str>)>>>;

/// Starts a worker whose db node lacks some routes, and occupies it. Returns its requests and its training.
async fn busy_worker(fixture: &Fixture, missing: &'static [&str]) -> (RequestLog, String) {
    let log = RequestLog::default();
    let requests = log.clone();
    let observe = move |request: Request, next: Next| {
        let path: Arc<str> = request.uri().path().into();
        requests.lock().unwrap().push((Instant::now(), Arc::downgrade(&path)));
        async move {
            if missing.contains(&&*path) {
                StatusCode::NOT_FOUND.into_response()
            } else {
                next.run(request).await
            }
        }
    };
    let link = Link::new([Peer::router(fixture.db.router().layer(from_fn(observe)))]);
    let worker = Worker::new(link, fixture.engine.clone(), Options { slots: 1, ..Options::default() });
    tokio::spawn(async move { worker.run().await });
    let id = fixture.start(&on_penguins([model("gated", &[("units", 9)])])).await;
    fixture.until_running(1).await;
    (log, id)
}

fn recent_requests(log: &RequestLog) -> usize {
    log.lock().unwrap().iter().filter(|(at, _)| at.elapsed() < WINDOW).count()
}

async fn shares_and_cancels(fixture: &Fixture, large: &str) {
    fixture.finish(&fixture.start(&on_penguins([model("ridge", &[])])).await).await;
    fixture.client.cancel(large).await.unwrap();
    fixture.until_running(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_worker_makes_few_requests_and_holds_two_connections() {
    let fixture = Fixture::new().await;
    let (log, large) = busy_worker(&fixture, &[]).await;
    let is_quiet = async || {
        let mut held: Vec<Arc<str>> =
            log.lock().unwrap().iter().filter_map(|(_, path)| path.upgrade()).collect();
        held.sort();
        held.join(" ") == "/v1/ledger/stage /v1/standby" && recent_requests(&log) <= 2
    };
    until(is_quiet).await;
    shares_and_cancels(&fixture, &large).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_polls_an_earlier_db_node_without_spinning() {
    let fixture = Fixture::new().await;
    let (log, large) = busy_worker(&fixture, &["/v1/standby", "/v1/ledger/stage"]).await;
    sleep(WINDOW).await;
    let requests = recent_requests(&log);
    assert!(requests <= 8 * WINDOW.as_secs() as usize, "{requests}");
    shares_and_cancels(&fixture, &large).await;
}
