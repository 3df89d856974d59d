//! The requests and connections of a whole busy worker.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use axum::{
    extract::Request,
    middleware::{Next, from_fn},
};
use dml::{
    Peer, Worker,
    net::{link::Link, worker::Options},
};
use tokio::time::Instant;

use super::{Fixture, model, on_penguins, until};

const WINDOW: Duration = Duration::from_secs(5);

/// The time and the path of each request. The path is gone once the request has released its connection.
type RequestLog = Arc<Mutex<Vec<(Instant, Weak<str>)>>>;

/// Starts a worker, and occupies it. Returns its requests and its training.
async fn busy_worker(fixture: &Fixture) -> (RequestLog, String) {
    let log = RequestLog::default();
    let requests = log.clone();
    let observe = move |request: Request, next: Next| {
        let path: Arc<str> = request.uri().path().into();
        requests.lock().unwrap().push((Instant::now(), Arc::downgrade(&path)));
        async move {
            let response = next.run(request).await;
            drop(path);
            response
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

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_worker_makes_few_requests_and_holds_two_connections() {
    let fixture = Fixture::new().await;
    let (log, large) = busy_worker(&fixture).await;
    let is_quiet = async || {
        let mut held: Vec<Arc<str>> =
            log.lock().unwrap().iter().filter_map(|(_, path)| path.upgrade()).collect();
        held.sort();
        held.join(" ") == "/v1/ledger/stage /v1/standby" && recent_requests(&log) <= 2
    };
    until(is_quiet).await;
    fixture.finish(&fixture.start(&on_penguins([model("ridge", &[])])).await).await;
    fixture.client.cancel(&large).await.unwrap();
    fixture.until_running(0).await;
}
