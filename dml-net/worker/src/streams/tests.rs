//! Streams on a real db node.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use arrow_array::{ArrayRef, Float64Array, Int64Array, StringArray, cast::AsArray, types::Int64Type};
use axum::{
    Json,
    extract::Request,
    middleware::{Next, from_fn},
    response::IntoResponse,
};
use dml_compute::table::to_json_rows;
use dml_core::{ColumnType, RecordKind, node};
use dml_net_db::Db;
use dml_net_protocol::{
    clock::{CLOCKS, ClockReport},
    routes::ASK,
};
use dml_net_transport::peer::Peer;
use serde_json::json;

use super::{segments::Segments, *};

const DAY_MS: i64 = 24 * 3_600_000;

fn log(owner: &str) -> Stream {
    Stream::new(Some(owner), "log", Duration::from_millis(16 * DAY_MS as u64))
}

fn connect(db: &Db) -> Streams {
    Streams::new(Link::new([Peer::router(db.router())]))
}

/// Connects to a db node that performs every request, but whose response `fault` may replace by the request's path.
fn connect_with_fault(
    db: &Db,
    fault: impl Fn(&str) -> Option<Problem> + Clone + Send + Sync + 'static,
) -> Streams {
    let layer = from_fn(move |request: Request, next: Next| {
        let problem = fault(request.uri().path());
        async move {
            let response = next.run(request).await;
            problem.map_or(response, IntoResponse::into_response)
        }
    });
    Streams::new(Link::new([Peer::router(db.router().layer(layer))]))
}

fn numbers(values: impl IntoIterator<Item = i64>) -> RecordBatch {
    RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from_iter_values(values)) as ArrayRef)]).unwrap()
}

async fn column(mut reader: StreamReader, name: &str) -> Vec<i64> {
    let mut values = Vec::new();
    while let Some(rows) = reader.next_batch().await.unwrap() {
        values.extend_from_slice(rows[name].as_primitive::<Int64Type>().values());
    }
    values
}

async fn open(streams: &Streams) -> StreamReader {
    streams.read(&log("hr"), Selection::default()).await.unwrap()
}

async fn stored(streams: &Streams) -> Segments {
    segments::list(&streams.link, None).await.unwrap()
}

#[tokio::test]
async fn overlapping_and_interrupted_compactions_neither_lose_nor_repeat_a_row() {
    let db = Db::in_memory().unwrap();
    let [a, b] = [connect(&db), connect(&db)];
    let start = now_ms() / DAY_MS * DAY_MS - DAY_MS;
    for round in 0..6 {
        let writer = if round % 2 == 0 { &a } else { &b };
        // The segments interleave, and the clock runs backward.
        for n in (0..100).rev().map(|n| n * 6 + round) {
            writer.append(&log("hr"), start + n, numbers([n]));
        }
        assert!(writer.flush(None).await);
    }
    let all = stored(&a).await;
    for skipped in [0, 2] {
        a.compactor.merge(&all.clone().into_iter().skip(skipped).take(4).collect(), None).await.unwrap();
    }
    assert_eq!(stored(&a).await.len(), 8);
    assert_eq!(column(open(&b).await, "n").await, Vec::from_iter(0..600));
    tokio::join!(a.compactor.run(None, now_ms()), b.compactor.run(None, now_ms()));
    a.compactor.run(None, now_ms()).await;
    assert_eq!(Vec::from_iter(stored(&a).await.values().map(|segment| segment.chunks[0].rows)), [600]);
    assert_eq!(column(open(&b).await, "n").await, Vec::from_iter(0..600));

    let range =
        Selection { since_ms: Some(start + 7), until_ms: Some(start + 9), after: None, newest_first: true };
    assert_eq!(column(a.read(&log("hr"), range).await.unwrap(), "n").await, [9, 8, 7]);
    assert!(column(a.read(&log("sales"), range).await.unwrap(), "n").await.is_empty());
    let datasets = node::Request::List { kind: RecordKind::Dataset, after: None, limit: 9, search: None };
    assert_eq!(
        a.link.ask(&datasets).await.unwrap(),
        node::Response::Page { entries: Vec::new(), next: None, is_incomplete: false }
    );
}

#[tokio::test]
async fn a_write_succeeds_if_its_segment_is_merged_before_it_is_acknowledged() {
    let db = Db::in_memory().unwrap();
    let has_refused = Arc::new(AtomicBool::new(false));
    let flag = has_refused.clone();
    let layer = from_fn(move |request: Request, next: Next| {
        let flag = flag.clone();
        async move {
            let (head, body) = next.run(request).await.into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let response = serde_json::from_slice::<node::Response>(&body);
            if !response.is_ok_and(|response| matches!(response, node::Response::Created { .. })) {
                return (head, body).into_response();
            }
            flag.store(true, SeqCst);
            let refusal = node::Refusal::NotFound { what: "record".into(), text: String::new() };
            Json(node::Response::Refused(refusal)).into_response()
        }
    });
    let streams = Streams::new(Link::new([Peer::router(db.router().layer(layer))]));
    streams.write(&log("hr"), now_ms(), numbers([7])).await.unwrap();
    assert!(has_refused.load(SeqCst));
    assert_eq!(column(open(&streams).await, "n").await, [7]);
}

#[tokio::test]
async fn a_read_takes_one_chunk_at_a_time_and_survives_a_compaction() {
    let db = Db::in_memory().unwrap();
    let collected = Arc::new(Mutex::new(Vec::<String>::new()));
    let paths = collected.clone();
    let streams = connect_with_fault(&db, move |path| {
        paths
            .lock()
            .unwrap()
            .iter()
            .any(|blob| path.ends_with(blob.as_str()))
            .then(|| Problem::not_found("collected"))
    });
    let yesterday = now_ms() - DAY_MS;
    for rows in [0..60_000, 60_000..60_001, 60_001..60_002] {
        streams.write(&log("hr"), yesterday, numbers(rows)).await.unwrap();
    }
    let mut reader = open(&streams).await;
    let first = reader.next_batch().await.unwrap().unwrap().num_rows() as i64;
    assert!(first <= 30_000, "{first}");
    let chunks = stored(&streams).await.into_values().flat_map(|segment| segment.chunks);
    streams.compactor.run(None, now_ms()).await;
    collected
        .lock()
        .unwrap()
        .extend(chunks.filter(|chunk| chunk.rows == 1).map(|chunk| chunk.digest.to_string()));
    assert!(column(reader, "n").await.into_iter().eq(first..60_002));
}

#[tokio::test]
async fn columns_may_change_and_rows_expire_only_by_two_clocks() {
    let db = Db::in_memory().unwrap();
    let streams = connect(&db);
    let now = now_ms();
    let changed = RecordBatch::try_from_iter([
        ("shop", Arc::new(StringArray::from(vec!["007"])) as ArrayRef),
        ("n", Arc::new(Float64Array::from(vec![2.5])) as ArrayRef),
    ]);
    streams.write(&log("hr"), now - 17 * DAY_MS, numbers([0])).await.unwrap();
    streams.append(&log("hr"), now, numbers([1]));
    streams.append(&log("hr"), now, changed.unwrap());
    let mut reader = open(&streams).await;
    assert_eq!(
        reader.columns()[4..],
        [("n".to_string(), ColumnType::Float), ("shop".to_string(), ColumnType::Text)]
    );
    for expected in [json!([{ "n": 1.0, "shop": null }]), json!([{ "n": 2.5, "shop": "007" }])] {
        let rows = reader.next_batch().await.unwrap().unwrap();
        assert_eq!(json!(to_json_rows(&rows.project(&[4, 5]).unwrap())), expected);
    }
    assert_eq!(stored(&streams).await.len(), 3);
    streams.compactor.run(None, now + 1000 * DAY_MS).await;
    assert_eq!(stored(&streams).await.len(), 2);
}

#[tokio::test]
async fn rows_are_read_until_the_db_nodes_confirm_that_they_have_expired() {
    let db = Db::in_memory().unwrap();
    let behind = from_fn(|request: Request, next: Next| async move {
        if request.uri().path() != CLOCKS {
            return next.run(request).await;
        }
        let time = now_ms() - 2 * DAY_MS;
        Json(ClockReport { times_ms: vec![time], expiry_ms: time, prune_ms: time }).into_response()
    });
    let streams = Streams::new(Link::new([Peer::router(db.router().layer(behind))]));
    streams.write(&log("hr"), now_ms() - 17 * DAY_MS, numbers([7])).await.unwrap();
    assert_eq!(column(open(&streams).await, "n").await, [7]);
}

#[tokio::test]
async fn an_outage_drops_and_counts_only_what_does_not_fit_and_retries_add_nothing() {
    let db = Db::in_memory().unwrap();
    let is_down = Arc::new(AtomicBool::new(true));
    let flag = is_down.clone();
    let mut streams = connect_with_fault(&db, move |path| {
        (path == ASK && flag.load(SeqCst)).then(|| Problem::internal("the response was lost"))
    });
    streams.owner_memory = Arc::new(Semaphore::new(100_000));
    let now = now_ms();
    for n in 0..10 {
        streams.append(&log("hr"), now, numbers(n * 1000..(n + 1) * 1000));
    }
    for _ in 0..2 {
        assert!(!streams.flush(None).await);
    }
    is_down.store(false, SeqCst);
    streams.close(Duration::from_secs(60)).await;
    assert_eq!((streams.dropped_rows(), streams.owner_memory.available_permits()), (7000, 100_000));
    assert_eq!(column(open(&streams).await, "n").await, Vec::from_iter(0..3000));
    assert_eq!(column(open(&streams).await, DROPPED_COLUMN).await.iter().sum::<i64>(), 7000);
}

#[tokio::test]
async fn rows_that_cannot_be_stored_are_read_from_memory() {
    let db = Db::in_memory().unwrap();
    connect(&db).write(&log("hr"), now_ms() - 1, numbers([0])).await.unwrap();
    let streams =
        connect_with_fault(&db, |path| path.starts_with("/v1/blobs/").then(|| Problem::internal("full")));
    streams.append(&log("hr"), now_ms(), numbers([1]));
    let newest = Selection { newest_first: true, ..Selection::default() };
    let mut reader = streams.read(&log("hr"), newest).await.unwrap();
    assert_eq!(reader.max_rows(), 2);
    let rows = reader.next_batch().await.unwrap().unwrap();
    assert_eq!(rows["n"].as_primitive::<Int64Type>().values(), &[1]);
}

#[tokio::test]
async fn dropped_rows_stay_counted_without_a_later_row_until_the_stream_is_discarded() {
    let db = Db::in_memory().unwrap();
    let log = log("hr").within_quota();
    for count in [50, 7] {
        let streams = connect(&db);
        streams.count_dropped(&log, count);
        streams.close(Duration::from_secs(60)).await;
    }
    let streams = connect(&db);
    assert_eq!(streams.dropped_without_rows(&log, Selection::default()).await.unwrap(), 57);
    streams.discard(&log).await.unwrap();
    assert!(stored(&streams).await.is_empty());
}

#[tokio::test]
async fn concurrent_writers_share_flushes_and_an_inserted_row_is_read_once() {
    let db = Db::in_memory().unwrap();
    let streams = &connect(&db);
    let now = now_ms();
    let clients = (0..16).map(|client| async move {
        for round in 0..2 {
            streams.append(&log("hr"), now + 2 * client + round, numbers([2 * client + round]));
            assert!(streams.flush(None).await);
        }
    });
    join_all(clients).await;
    assert!(stored(streams).await.values().all(|segment| segment.merged_from.is_none()));
    for last in [32, 33] {
        let rows = (32..=last).map(|n| ([now + n, 7, 0], numbers([n]))).collect();
        connect(&db).insert(&log("hr"), rows).await.unwrap();
    }
    assert_eq!(column(open(&connect(&db)).await, "n").await, Vec::from_iter(0..34));
}

#[tokio::test]
async fn short_lived_workers_lose_no_row_and_leave_few_segments() {
    let db = Db::in_memory().unwrap();
    let now = now_ms();
    for n in 0..20 {
        let streams = connect(&db);
        streams.append(&log("hr"), now + n, numbers([n]));
        streams.close(Duration::from_secs(60)).await;
    }
    assert_eq!(column(open(&connect(&db)).await, "n").await, Vec::from_iter(0..20));
    assert!(stored(&connect(&db)).await.len() < 20);
}

#[tokio::test]
async fn rows_that_two_workers_write_under_one_id_appear_once_and_can_be_replaced() {
    let db = Db::in_memory().unwrap();
    let [a, b] = [connect(&db), connect(&db)];
    let now = now_ms();
    a.write_as(&log("hr"), now, 7, numbers(0..2)).await;
    b.write_as(&log("hr"), now, 7, numbers(0..3)).await;
    assert_eq!(column(open(&a).await, "n").await, [0, 1, 2]);
    b.replace(&log("hr"), Some(numbers([9]))).await.unwrap();
    assert_eq!(column(open(&a).await, "n").await, [9]);
}

#[tokio::test]
async fn clearing_a_stream_keeps_the_rows_that_arrive_during_its_check() {
    let db = Db::in_memory().unwrap();
    let streams = connect(&db);
    streams.write(&log("hr"), now_ms(), numbers([1])).await.unwrap();
    streams.clear_if(&log("hr"), async { Ok(false) }).await.unwrap();
    assert_eq!(column(open(&streams).await, "n").await, [1]);
    let check = async { streams.write(&log("hr"), now_ms(), numbers([2])).await.map(|()| true) };
    streams.clear_if(&log("hr"), check).await.unwrap();
    assert_eq!(column(open(&streams).await, "n").await, [2]);
}

#[tokio::test]
async fn spooled_rows_reach_their_own_cluster_once() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("unstored");
    let dbs = |id: &str| std::collections::BTreeSet::from([id.to_owned()]);
    let files = || std::fs::read_dir(&directory).unwrap().count();

    // The network drops every packet, so the first flush is still waiting when the worker stops.
    let silent = axum::Router::new().fallback(std::future::pending::<()>);
    let offline = Streams::new(Link::new([Peer::router(silent)]));
    offline.append(&log("hr"), now_ms(), numbers(0..3));
    assert!(!offline.close(Duration::from_millis(10)).await);
    for n in 3..5 {
        offline.append(&log("hr"), now_ms(), numbers([n]));
        offline.spool(&directory, dbs("db-1")).await.unwrap();
    }
    assert_eq!(files(), 1);
    let file = std::fs::read_dir(&directory).unwrap().next().unwrap().unwrap().path();
    std::fs::copy(file, directory.join("copy.rows")).unwrap();

    let db = Db::in_memory().unwrap();
    let online = connect(&db);
    let has_checked = tokio::sync::Notify::new();
    let foreign = || {
        has_checked.notify_one();
        dbs("db-2")
    };
    tokio::select! {
        () = online.store_spooled(&directory, &foreign) => panic!("another cluster got the rows"),
        () = has_checked.notified() => assert_eq!(files(), 2),
    }
    online.store_spooled(&directory, &|| dbs("db-1")).await;
    assert_eq!(files(), 0);
    let mut values = column(open(&online).await, "n").await;
    values.sort_unstable();
    assert_eq!(values, [0, 1, 2, 3, 4]);
}
