//! A conformance test suite for [`Store`] implementations.
//!
//! ```
//! use std::sync::Arc;
//! use dml_store::{MemoryStore, conformance::conformance};
//!
//! conformance(|| {
//!     let store = Arc::new(MemoryStore::new());
//!     Box::new(move || store.clone()) // an in-memory store is "reopened" by sharing it
//! });
//! ```
//!
//! The suite panics at the first failure. It does not cover power loss, corruption or full disks, which cannot be
//! triggered through the trait.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use dml_core::Digest;

use crate::{Store, StoreError};

/// A function that opens the same storage location on every call. The suite drops each store before it reopens it.
pub type Opener = Box<dyn Fn() -> Arc<dyn Store>>;

/// Runs the whole suite. Each call to `fresh` must return an opener for a new, empty location.
pub fn conformance(fresh: impl Fn() -> Opener) {
    starts_empty(&fresh());
    records_persist_in_key_order(&fresh());
    scans_visit_each_record_once(&fresh());
    batches_are_atomic(&fresh());
    blobs_persist(&fresh());
    wrong_digests_are_rejected(&fresh());
    blob_removal_respects_age(&fresh());
    settings_persist(&fresh());
    concurrent_writes_all_persist(&fresh());
}

fn expect_ok<T>(outcome: Result<T, StoreError>) -> T {
    outcome.unwrap_or_else(|error| panic!("the store failed: {error}"))
}

fn key(n: u64) -> Digest {
    Digest::of(&n.to_le_bytes())
}

fn starts_empty(open: &Opener) {
    let store = open();
    assert_eq!(expect_ok(store.records()), []);
    assert_eq!(expect_ok(store.blobs()), []);
    assert_eq!(expect_ok(store.blob(key(0))), None);
    assert!(!expect_ok(store.touch_blob(key(0))));
    assert_eq!(expect_ok(store.setting("id")), None);
    expect_ok(store.commit(&[]));
    expect_ok(store.commit(&[(key(0), None)]));
    assert_eq!(expect_ok(store.records()), [], "deleting a missing record must be a no-op");
}

fn records_persist_in_key_order(open: &Opener) {
    let mut expected: Vec<(Digest, Vec<u8>)> =
        (0..50).map(|n| (key(n), vec![n as u8; n as usize * 7])).collect();
    {
        let store = open();
        for (key, value) in &expected {
            expect_ok(store.commit(&[(*key, Some(vec![0xff; 3]))]));
            expect_ok(store.commit(&[(*key, Some(value.clone()))]));
        }
        expect_ok(store.commit(&[(key(50), Some(vec![1])), (key(51), Some(vec![]))]));
        expect_ok(store.commit(&[(key(50), None)]));
    }
    expected.push((key(51), vec![]));
    expected.sort();
    assert_eq!(expect_ok(open().records()), expected);
}

fn scans_visit_each_record_once(open: &Opener) {
    let batch: Vec<_> = (0..600).map(|n| (key(n), Some(vec![1]))).collect();
    expect_ok(open().commit(&batch));
    let store = open();
    expect_ok(store.commit(&[(key(0), None), (key(1), Some(vec![2]))]));
    let mut visited = Vec::new();
    expect_ok(store.scan_records(&mut |key, value| visited.push((key, value.to_vec()))));
    visited.sort();
    let mut expected: Vec<_> = (1..600).map(|n| (key(n), vec![1 + u8::from(n == 1)])).collect();
    expected.sort();
    assert_eq!(visited, expected);
}

fn batches_are_atomic(open: &Opener) {
    let store = open();
    let batch = |generation: u8| (0..5).map(|n| (key(n), Some(vec![generation; 2000]))).collect::<Vec<_>>();
    expect_ok(store.commit(&batch(0)));
    thread::scope(|scope| {
        let writer =
            scope.spawn(|| (1..30).for_each(|generation| expect_ok(store.commit(&batch(generation)))));
        while !writer.is_finished() {
            let seen = expect_ok(store.records());
            assert_eq!(seen.len(), 5);
            assert!(seen.iter().all(|(_, value)| *value == seen[0].1), "a reader saw a partly applied batch");
        }
    });
    expect_ok(store.commit(&[
        (key(9), Some(vec![1])),
        (key(9), None),
        (key(0), None),
        (key(0), Some(vec![2])),
    ]));
    let after = expect_ok(store.records());
    assert!(after.iter().all(|(found, _)| *found != key(9)), "the last change to a key must win");
    assert!(after.contains(&(key(0), vec![2])), "the last change to a key must win");
}

fn blobs_persist(open: &Opener) {
    let large: Vec<u8> = (0..5u32 << 20).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let contents = [vec![], vec![0], large];
    {
        let store = open();
        for bytes in &contents {
            expect_ok(store.put_blob(Digest::of(bytes), bytes));
            expect_ok(store.put_blob(Digest::of(bytes), bytes));
        }
    }
    let store = open();
    for bytes in &contents {
        assert!(expect_ok(store.touch_blob(Digest::of(bytes))));
        assert!(
            expect_ok(store.blob(Digest::of(bytes))).as_ref() == Some(bytes),
            "a blob of {} bytes did not round-trip",
            bytes.len()
        );
    }
    let mut expected: Vec<(Digest, u64)> = contents.iter().map(|b| (Digest::of(b), b.len() as u64)).collect();
    expected.sort();
    let listed: Vec<(Digest, u64)> =
        expect_ok(store.blobs()).iter().map(|info| (info.digest, info.bytes)).collect();
    assert_eq!(listed, expected);
}

fn wrong_digests_are_rejected(open: &Opener) {
    let store = open();
    let digest = Digest::of(b"expected content");
    match store.put_blob(digest, b"other content") {
        Err(StoreError::Mismatch { expected, found }) => {
            assert_eq!((expected, found), (digest, Digest::of(b"other content")));
        }
        other => panic!("expected a digest mismatch: {other:?}"),
    }
    assert_eq!(expect_ok(store.blobs()), []);
    expect_ok(store.put_blob(digest, b"expected content"));
    assert!(store.put_blob(digest, b"other content").is_err());
    assert_eq!(expect_ok(store.blob(digest)).as_deref(), Some(&b"expected content"[..]));
}

fn blob_removal_respects_age(open: &Opener) {
    let digest = Digest::of(b"blob");
    {
        let store = open();
        expect_ok(store.put_blob(digest, b"blob"));
        assert!(
            !expect_ok(store.remove_blob(digest, Duration::from_secs(3600))),
            "a recent blob must not be removed"
        );
        thread::sleep(Duration::from_millis(60));
        let age = expect_ok(store.blobs())[0].age;
        assert!(age >= Duration::from_millis(40), "a blob's age must increase: {age:?}");
        // Compare with the time since the call started, so that a slow disk passes. The margin allows for coarse file
        // timestamps.
        let was_touched_since =
            |since: Instant| expect_ok(store.blobs())[0].age <= since.elapsed() + Duration::from_millis(20);
        let start = Instant::now();
        assert!(!was_touched_since(start), "the blob must have aged before it is stored again");
        expect_ok(store.put_blob(digest, b"blob"));
        assert!(was_touched_since(start), "put_blob must reset the age");
        thread::sleep(Duration::from_millis(60));
        let start = Instant::now();
        assert!(expect_ok(store.touch_blob(digest)), "the blob must exist");
        assert!(was_touched_since(start), "touch_blob must reset the age");
        assert!(expect_ok(store.remove_blob(digest, Duration::ZERO)));
        assert_eq!(expect_ok(store.blob(digest)), None);
        assert!(expect_ok(store.remove_blob(digest, Duration::ZERO)), "removing a missing blob must succeed");
    }
    assert!(!expect_ok(open().touch_blob(digest)));
}

fn settings_persist(open: &Opener) {
    {
        let store = open();
        expect_ok(store.set_setting("id", b"one"));
        expect_ok(store.set_setting("id", b"two"));
        expect_ok(store.set_setting("", b""));
    }
    let store = open();
    assert_eq!(expect_ok(store.setting("id")).as_deref(), Some(&b"two"[..]));
    assert_eq!(expect_ok(store.setting("")).as_deref(), Some(&b""[..]));
    assert_eq!(expect_ok(store.setting("i")), None);
    assert_eq!(expect_ok(store.records()), [], "settings must not be listed as records");
}

fn concurrent_writes_all_persist(open: &Opener) {
    const WRITERS: u64 = 8;
    const WRITES_PER_WRITER: u64 = 20;
    {
        let store = open();
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                let store = &store;
                scope.spawn(move || {
                    for n in 0..WRITES_PER_WRITER {
                        let id = writer * WRITES_PER_WRITER + n;
                        // All writers store the same blob for even `n`, and distinct blobs for odd `n`.
                        let bytes = (if n % 2 == 0 { n } else { id }).to_be_bytes();
                        expect_ok(store.put_blob(Digest::of(&bytes), &bytes));
                        expect_ok(store.commit(&[(key(id), Some(id.to_le_bytes().to_vec()))]));
                        expect_ok(store.set_setting(&format!("writer {writer}"), &n.to_le_bytes()));
                    }
                });
            }
        });
    }
    let store = open();
    let mut expected: Vec<(Digest, Vec<u8>)> =
        (0..WRITERS * WRITES_PER_WRITER).map(|id| (key(id), id.to_le_bytes().to_vec())).collect();
    expected.sort();
    assert_eq!(expect_ok(store.records()), expected);
    let blobs = expect_ok(store.blobs());
    assert_eq!(
        blobs.len() as u64,
        WRITES_PER_WRITER / 2 + WRITERS * WRITES_PER_WRITER / 2,
        "each shared blob and each writer's own blobs must be stored once"
    );
    for info in blobs {
        assert!(expect_ok(store.blob(info.digest)).is_some());
    }
    for writer in 0..WRITERS {
        let last = (WRITES_PER_WRITER - 1).to_le_bytes();
        assert_eq!(expect_ok(store.setting(&format!("writer {writer}"))).as_deref(), Some(&last[..]));
    }
}
