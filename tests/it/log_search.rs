//! Log search among embedded nodes, and beside nodes that cannot be searched.

use std::{sync::Arc, time::Duration};

use axum::{Router, body::Body};
use dml::{
    compute::{Engine, Registry},
    net::{
        Client, ClientError, Db, Peer, Worker,
        link::Link,
        telemetry::{
            log_search::LogQuery,
            logs::{Level, LogBuffer},
        },
        worker,
    },
};

fn logs_with(message: &str) -> Arc<LogBuffer> {
    let logs = Arc::new(LogBuffer::default());
    logs.keep(Level::Warn, "test", message.into());
    logs
}

/// Returns a worker without an address, which has logged its name.
fn worker(name: &str, dbs: impl IntoIterator<Item = Router>) -> Worker {
    let options = worker::Options { name: name.into(), logs: Some(logs_with(name)), ..Default::default() };
    Worker::new(Link::new(dbs.into_iter().map(Peer::router)), Engine::new(Registry::default()), options)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_without_an_address_is_searched_only_if_it_receives_the_query() {
    let db = Db::builder(std::sync::Arc::new(dml::store::MemoryStore::default()))
        .logs(logs_with("db"))
        .start()
        .unwrap();
    let other = worker("other", [db.router()]);
    tokio::spawn(async move { other.run().await });
    let entry = worker("entry", [db.router()]);
    let client = Client::new([Peer::router(entry.router())]);
    let search = async {
        loop {
            let results = client.search_logs(&LogQuery::default()).await.unwrap();
            if results.nodes.len() == 3 {
                return results;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let results = tokio::time::timeout(Duration::from_secs(60), search).await.unwrap();
    let mut messages: Vec<&str> = results.items.iter().map(|line| line.message.as_str()).collect();
    messages.sort_unstable();
    assert_eq!(messages, ["db", "entry"]);
    let other = results.nodes.iter().find(|node| node.node == "other").unwrap();
    assert!(!other.responded && other.warning.as_ref().unwrap().contains("no address"), "{other:?}");

    let query = LogQuery { cursor: Some("nonsense".into()), ..Default::default() };
    let Err(ClientError::Problem(problem)) = client.search_logs(&query).await else { panic!() };
    assert_eq!(problem.code, "bad-cursor");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_db_node_the_console_shows_the_workers_own_lines() {
    let peer = Peer::router(worker("lonely", []).router());
    let searched = Client::new([peer.clone()]).search_logs(&LogQuery::default()).await;
    let Err(ClientError::Problem(problem)) = searched else { panic!() };
    assert!(problem.status == 503 && problem.detail.contains("no db node"), "{problem:?}");
    let response = peer.call(hyper::Request::get("/logs").body(Body::empty()).unwrap()).await.unwrap();
    let page = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let page = String::from_utf8_lossy(&page);
    assert!(page.contains("no db node") && page.contains("lonely"), "{page}");
}
