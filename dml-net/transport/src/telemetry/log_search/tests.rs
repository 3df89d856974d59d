//! Tests of log files and their search, without a network.

use std::{fs, path::Path, sync::Arc, time::Duration};

use dml_net_protocol::view::Role;

use super::{
    LogQuery, LogResults,
    local::search_within,
    merge::merge,
    wire::{NodeSearch, SearchTarget},
};
use crate::telemetry::{
    logs::{Level, LogBuffer, LogDirectory, MIN_LOG_BYTES},
    trace::Trace,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn open(directory: &Path, max_bytes: u64) -> Arc<LogBuffer> {
    // The writer of a dropped buffer releases the directory in the background.
    let deadline = std::time::Instant::now() + TIMEOUT;
    let directory = loop {
        match LogDirectory::open(directory) {
            Ok(directory) => break directory,
            Err(error) => assert!(std::time::Instant::now() < deadline, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    let logs = Arc::new(LogBuffer::default());
    logs.write_to(directory, max_bytes).unwrap();
    logs
}

fn log_numbers(logs: &LogBuffer, numbers: impl IntoIterator<Item = usize>) {
    numbers.into_iter().for_each(|number| logs.keep(Level::Info, "test", number.to_string()));
}

fn numbers(results: &LogResults) -> Vec<usize> {
    results.items.iter().map(|line| line.message.parse().unwrap()).collect()
}

async fn search_with(
    logs: &[&Arc<LogBuffer>],
    query: &LogQuery,
    max_bytes: usize,
    time: Duration,
) -> LogResults {
    let mut outcomes = Vec::new();
    for (index, logs) in logs.iter().enumerate() {
        let target = SearchTarget { name: format!("node-{index}"), role: Role::Db, address: None };
        let request = NodeSearch { query: query.clone(), max_bytes };
        let result = search_within(Some(logs), &target.name, request, time).await.unwrap();
        outcomes.push((target, Ok(result)));
    }
    merge(query, outcomes)
}

async fn search(logs: &Arc<LogBuffer>, query: &LogQuery) -> LogResults {
    search_with(&[logs], query, usize::MAX, TIMEOUT).await
}

fn after(cursor: &str) -> LogQuery {
    LogQuery { cursor: Some(cursor.into()), ..LogQuery::default() }
}

fn file_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let files =
        entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "ndjson"));
    files.map(|entry| entry.metadata().unwrap().len()).sum()
}

#[tokio::test]
async fn rotation_keeps_the_newest_lines_within_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes.txt"), "not a log").unwrap();
    let logs = open(directory.path(), MIN_LOG_BYTES);
    let start = search(&logs, &LogQuery::default()).await.cursor;
    log_numbers(&logs, 0..5000);
    logs.flush(TIMEOUT);
    assert!((MIN_LOG_BYTES * 7 / 8..=MIN_LOG_BYTES).contains(&file_bytes(directory.path())));
    assert!(directory.path().join("notes.txt").exists());
    let all = search(&logs, &LogQuery::default()).await;
    assert_eq!(numbers(&all), Vec::from_iter(5000 - all.matches as usize..5000));
    let newest = search(&logs, &LogQuery { limit: Some(100), ..LogQuery::default() }).await;
    assert_eq!((numbers(&newest), newest.matches), (Vec::from_iter(4900..5000), all.matches));
    let behind = search(&logs, &after(&start)).await;
    assert_eq!(numbers(&behind), numbers(&all));
    assert!(behind.nodes[0].warning.as_ref().unwrap().contains("deleted before they could be read"));
}

#[tokio::test]
async fn a_cursor_yields_each_line_once_across_rotation_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let mut cursor = String::new();
    let mut seen = Vec::new();
    for run in 0..3 {
        let logs = open(directory.path(), MIN_LOG_BYTES);
        for batch in run * 10..(run + 1) * 10 {
            // The searches race with the writer, and stay a little behind it.
            log_numbers(&logs, batch * 200..(batch + 1) * 200);
            while seen.len() < batch * 200 + 100 {
                let page = search(&logs, &LogQuery { limit: Some(37), ..after(&cursor) }).await;
                assert_eq!(page.nodes[0].warning, None);
                seen.extend(numbers(&page));
                cursor = page.cursor;
            }
        }
        logs.flush(TIMEOUT);
    }
    let rest = search(&open(directory.path(), MIN_LOG_BYTES), &after(&cursor)).await;
    seen.extend(numbers(&rest));
    assert_eq!(seen, Vec::from_iter(0..6000));
    assert!(!rest.more);
}

#[tokio::test]
async fn merged_pages_are_in_order_and_have_no_holes_under_byte_limits() {
    let logs = [(); 2].map(|()| Arc::new(LogBuffer::default()));
    for number in 0..60 {
        log_numbers(&logs[usize::from(number % 6 == 0)], [number]);
        std::thread::sleep(Duration::from_millis(2));
    }
    let logs = [&logs[0], &logs[1]];
    let newest = search_with(&logs, &LogQuery::default(), 500, TIMEOUT).await;
    assert!((2..20).contains(&newest.items.len()) && newest.matches == 60, "{newest:?}");
    assert_eq!(numbers(&newest), Vec::from_iter(60 - newest.items.len()..60));
    let mut page = search_with(&logs, &after(""), 500, TIMEOUT).await;
    let mut seen = numbers(&page);
    while page.more {
        page = search_with(&logs, &after(&page.cursor), 500, TIMEOUT).await;
        assert_eq!(page.matches, page.items.len() as u64);
        seen.extend(numbers(&page));
    }
    assert_eq!(seen, Vec::from_iter(0..60));
}

#[tokio::test]
async fn stored_files_are_filtered_and_their_damage_is_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let stored = include_str!("../../../tests/fixtures/log-1.ndjson");
    let damaged = format!("{}\n{stored}{}", "\0".repeat(300_000), &stored[..70]);
    fs::write(directory.path().join("1767323045678-000000000000000.ndjson"), damaged).unwrap();
    let logs = open(directory.path(), 1 << 20);
    let trace = Trace::new();
    trace.scope(tracing::Span::none, async { logs.keep(Level::Warn, "test", "3".into()) }).await;
    let all = LogQuery::default;
    for (query, expected) in [
        (all(), vec![0, 1, 2, 3]),
        (LogQuery::new(r#""id":"db-\d+""#), vec![1]),
        (LogQuery { level: Some(Level::Warn), ..all() }, vec![2, 3]),
        (LogQuery { since: Some("2020-01-02T04:04:06+01:00".into()), ..all() }, vec![1, 2, 3]),
        (LogQuery { since: Some("1h".into()), ..all() }, vec![3]),
        (LogQuery { trace: Some("4BF92F35".into()), ..all() }, vec![1]),
        (LogQuery { trace: Some(trace.to_string()), ..all() }, vec![3]),
    ] {
        assert_eq!(numbers(&search(&logs, &query).await), expected, "{query:?}");
        let counted = search(&logs, &LogQuery { count: true, ..query }).await;
        assert_eq!((counted.matches, counted.items.len()), (expected.len() as u64, 0));
    }
}

#[tokio::test]
async fn lines_stay_searchable_while_the_files_cannot_be_written() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("logs");
    let logs = open(&directory, 1 << 20);
    fs::remove_dir_all(&directory).unwrap();
    fs::write(&directory, "in the way").unwrap();
    log_numbers(&logs, 0..10);
    logs.flush(TIMEOUT);
    let results = search(&logs, &LogQuery::default()).await;
    assert_eq!(numbers(&results), Vec::from_iter(0..10));
    assert!(results.nodes[0].warning.as_ref().unwrap().contains("cannot write"));

    fs::remove_file(&directory).unwrap();
    let deadline = std::time::Instant::now() + TIMEOUT;
    while search(&logs, &LogQuery::default()).await.nodes[0].warning.is_some() {
        assert!(std::time::Instant::now() < deadline, "the writer does not recover");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(file_bytes(&directory), results.nodes[0].searched_bytes);
}

#[tokio::test]
async fn memory_is_bounded_without_files() {
    let logs = Arc::new(LogBuffer::default());
    (0..2000).for_each(|_| logs.keep(Level::Info, "test", "é".repeat(100_000)));
    let results = search(&logs, &LogQuery { limit: Some(1), ..LogQuery::default() }).await;
    assert!((3 << 20..=4 << 20).contains(&results.nodes[0].searched_bytes), "{:?}", results.nodes);
    assert!(results.items[0].message.ends_with("é…"));
}

#[tokio::test]
async fn searches_are_limited_in_time_and_number() {
    let logs = Arc::new(LogBuffer::default());
    log_numbers(&logs, 0..10);
    let late = search_with(&[&logs], &LogQuery::default(), usize::MAX, Duration::ZERO).await;
    assert!(late.nodes[0].warning.as_ref().unwrap().contains("time limit"), "{late:?}");
    let late = search_with(&[&logs], &after(""), usize::MAX, Duration::ZERO).await;
    assert!(late.more && late.items.is_empty());
    assert_eq!(search(&logs, &after(&late.cursor)).await.matches, 10, "a follower resumes where it stopped");

    let _running = logs.search_permits.acquire_many(2).await.unwrap();
    let refused = search_with(&[&logs], &LogQuery::default(), usize::MAX, Duration::from_millis(10)).await;
    assert!(refused.nodes[0].warning.as_ref().unwrap().contains("busy"), "{refused:?}");
}
