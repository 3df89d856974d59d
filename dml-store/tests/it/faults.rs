//! Tests of corruption, full and read-only disks, and failed syncs. Each has its own error with a path and a remedy.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, SystemTime},
};

use dml_core::{Digest, rng};
use dml_store::{DiskSpace, DiskStore, Store, StoreError, sim::SimDisk};
use proptest::prelude::*;

fn key(n: u64) -> Digest {
    Digest::of(&n.to_le_bytes())
}

fn blob_path(digest: Digest) -> String {
    let name = digest.to_string();
    format!("blobs/{}/{name}", &name[..2])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn a_flipped_bit_in_a_blob_is_detected_and_repaired(bytes in prop::collection::vec(any::<u8>(), 1..3000), bit: u64) {
        let disk = SimDisk::new(1);
        let store = DiskStore::open_on(disk.clone()).unwrap();
        let digest = Digest::of(&bytes);
        store.put_blob(digest, &bytes).unwrap();
        prop_assert!(disk.flip_bit(&blob_path(digest), bit));
        let error = store.blob(digest).unwrap_err();
        prop_assert!(matches!(error, StoreError::Corrupt { .. }), "{}", error);
        prop_assert!(error.to_string().contains("restored from another replica"), "{}", error);
        prop_assert_eq!(store.blob(digest).unwrap(), None);
        store.put_blob(digest, &bytes).unwrap();
        prop_assert_eq!(store.blob(digest).unwrap(), Some(bytes.clone()));
        // A put also repairs corruption that no read has detected yet.
        disk.flip_bit(&blob_path(digest), bit);
        store.put_blob(digest, &bytes).unwrap();
        prop_assert_eq!(store.blob(digest).unwrap(), Some(bytes));
    }
}

#[test]
fn a_concurrent_reader_does_not_quarantine_a_repaired_blob() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    let bytes = vec![7; 100_000];
    let digest = Digest::of(&bytes);
    store.put_blob(digest, &bytes).unwrap();
    for round in 0..200 {
        assert!(disk.flip_bit(&blob_path(digest), round));
        thread::scope(|scope| {
            let readers = [(); 4].map(|()| scope.spawn(|| drop(store.blob(digest))));
            store.put_blob(digest, &bytes).unwrap();
            readers.into_iter().for_each(|reader| reader.join().unwrap());
        });
        assert_eq!(store.blob(digest).unwrap().as_ref(), Some(&bytes), "round {round}");
    }
}

#[test]
fn a_corrupt_blob_is_quarantined_for_30_days() {
    let dir = tempfile::tempdir().unwrap();
    let store = DiskStore::open(dir.path()).unwrap();
    let digest = Digest::of(b"blob");
    store.put_blob(digest, b"blob").unwrap();
    fs::write(dir.path().join(blob_path(digest)), b"bl").unwrap();
    let error = store.blob(digest).unwrap_err().to_string();
    let quarantined = dir.path().join("quarantine").join(digest.to_string());
    assert!(error.contains(quarantined.to_str().unwrap()), "{error}");
    assert_eq!(fs::read(&quarantined).unwrap(), b"bl");
    assert!(!store.touch_blob(digest).unwrap());
    drop(store);
    drop(DiskStore::open(dir.path()).unwrap());
    let long_ago = SystemTime::now() - Duration::from_secs(31 * 24 * 3600);
    fs::File::options().write(true).open(&quarantined).unwrap().set_modified(long_ago).unwrap();
    drop(DiskStore::open(dir.path()).unwrap());
    assert!(!quarantined.exists(), "a quarantined blob is removed after 30 days");
}

fn populate(path: &Path) -> Vec<(Digest, Vec<u8>)> {
    let store = DiskStore::open(path).expect("the directory is empty");
    let batch: Vec<_> = (0..200).map(|n| (key(n), Some(vec![n as u8; 300]))).collect();
    store.commit(&batch).expect("the disk is healthy");
    drop(store);
    // Reopening replays the log into the table.
    DiskStore::open(path).and_then(|store| store.records()).expect("the disk is healthy")
}

#[test]
fn a_truncated_record_table_is_reported_as_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    populate(dir.path());
    let file = dir.path().join("records.redb");
    let intact = fs::read(&file).unwrap();
    for length in [0, 1, 100, 4096, intact.len() / 2, intact.len() - 1] {
        fs::write(&file, &intact[..length]).unwrap();
        let error = DiskStore::open(dir.path()).and_then(|store| store.records()).unwrap_err();
        assert!(matches!(error, StoreError::Corrupt { .. }), "{length} bytes: {error}");
        let text = error.to_string();
        assert!(text.contains("records.redb") && text.contains("move the data directory away"), "{text}");
    }
}

#[test]
fn a_corrupt_record_table_never_returns_wrong_records() {
    let dir = tempfile::tempdir().unwrap();
    let expected = populate(dir.path());
    let file = dir.path().join("records.redb");
    let intact = fs::read(&file).unwrap();
    let used = intact.iter().rposition(|byte| *byte != 0).unwrap() as u64;
    let mut detected = 0;
    for seed in 0..150 {
        let mut corrupted = intact.clone();
        corrupted[rng::below(seed, 0, used) as usize] ^= 1 << rng::below(seed, 1, 8);
        fs::write(&file, corrupted).unwrap();
        match DiskStore::open(dir.path()).and_then(|store| store.records()) {
            Ok(records) => assert!(records == expected, "seed {seed}"),
            Err(_) => detected += 1,
        }
    }
    assert!(detected > 10, "only {detected} of 150 flips were detected");
}

#[test]
fn log_corruption_is_reported_except_in_the_last_frame() {
    let dir = tempfile::tempdir().unwrap();
    let store = DiskStore::open(dir.path()).unwrap();
    for n in 0..50 {
        store.commit(&[(key(n), Some(vec![n as u8; 100]))]).unwrap();
    }
    drop(store);
    let file = dir.path().join("records.log");
    let table = fs::read(dir.path().join("records.redb")).unwrap();
    let intact = fs::read(&file).unwrap();
    let open = |log: &[u8]| {
        fs::write(dir.path().join("records.redb"), &table).unwrap();
        fs::write(&file, log).unwrap();
        DiskStore::open(dir.path()).and_then(|store| store.records())
    };
    assert_eq!(open(&intact).unwrap().len(), 50);
    let assert_corrupt = |log: &[u8]| {
        let error = open(log).unwrap_err();
        assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains("records.log") && text.contains("move the data directory away"), "{text}");
    };
    [0, 1, intact.len() / 2, intact.len() - 1]
        .into_iter()
        .for_each(|length| assert_corrupt(&intact[..length]));
    let used = intact.iter().rposition(|byte| *byte != 0).unwrap() as u64;
    let mut detected = 0;
    let mut in_last_frame = 0;
    for seed in 0..150 {
        let at = rng::below(seed, 0, used) as usize;
        let mut corrupted = intact.clone();
        corrupted[at] ^= 1 << rng::below(seed, 1, 8);
        match open(&corrupted).map(|records| records.len()) {
            Ok(50) => assert!(at % 64 >= 40 || intact[at] == 0, "byte {at}"),
            Ok(49) => in_last_frame += 1,
            Ok(other) => panic!("byte {at}: {other} records"),
            Err(_) => {
                assert_corrupt(&corrupted);
                detected += 1;
            }
        }
    }
    assert!(
        detected > 100 && in_last_frame < 20,
        "{detected} flips were detected, {in_last_frame} hit the last frame"
    );
    fs::remove_file(&file).unwrap();
    let error = DiskStore::open(dir.path()).map(drop).unwrap_err();
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
}

#[test]
fn a_full_disk_rejects_writes_and_recovers_without_a_restart() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    let blob = vec![7; 100_000];
    store.commit(&[(key(1), Some(b"before".to_vec()))]).unwrap();
    let used = disk.used_bytes();
    disk.set_capacity(Some(used + 50_000));
    assert_eq!(store.room().unwrap(), Some(DiskSpace { free: 50_000, total: used + 50_000 }));
    let error = store.put_blob(Digest::of(&blob), &blob).unwrap_err();
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    assert_eq!(disk.used_bytes(), used, "the partly written blob is removed");
    store.put_blob(Digest::of(&blob[..40_000]), &blob[..40_000]).unwrap();

    let mut written = 0;
    let error = loop {
        match store.commit(&[(key(100 + written), Some(vec![1; 60_000]))]) {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    assert!(error.to_string().contains("free some"), "{error}");
    let records = store.records().unwrap();
    // The failed commit may or may not have taken effect.
    assert!([1 + written, 2 + written].contains(&(records.len() as u64)), "{}", records.len());
    store.commit(&[(key(200), Some(vec![1; 9_000_000]))]).unwrap_err();

    disk.set_capacity(None);
    store.commit(&[(key(200), Some(b"after".to_vec()))]).unwrap();
    store.put_blob(Digest::of(&blob), &blob).unwrap();
    drop(store);
    disk.restart();
    let store = DiskStore::open_on(disk.clone()).unwrap();
    let records = store.records().unwrap();
    assert!(
        records.contains(&(key(1), b"before".to_vec())) && records.contains(&(key(200), b"after".to_vec()))
    );
    // A retried write must not be stored twice, so deleting it must leave nothing behind.
    let deletions: Vec<_> = (100..=100 + written).chain([200]).map(|n| (key(n), None)).collect();
    store.commit(&deletions).unwrap();
    drop(store);
    assert_eq!(DiskStore::open_on(disk).unwrap().records().unwrap(), [(key(1), b"before".to_vec())]);
}

#[test]
fn the_reserve_lets_a_store_open_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    (0..50).for_each(|n| store.commit(&[(key(n), Some(vec![1; 4000]))]).unwrap());
    disk.set_capacity(Some(disk.used_bytes()));
    drop(store);
    disk.kill();
    let store = DiskStore::open_on(disk.clone()).unwrap();
    assert_eq!(store.records().unwrap().len(), 50);
    // Once the store is open, data can be deleted.
    store.commit(&[(key(0), None)]).unwrap();
    disk.set_capacity(None);
    drop(store);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    assert_eq!(store.records().unwrap().len(), 49);
    assert!(disk.used_bytes() > 4 << 20, "the reserve file is recreated");
}

#[test]
fn concurrent_readers_and_writers_survive_a_full_disk() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    store.commit(&[(key(0), Some(vec![0]))]).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    thread::scope(|scope| {
        for writer in 1..4 {
            let store = &store;
            scope.spawn(move || {
                for n in 0..10 {
                    match store.commit(&[(key(writer * 100 + n), Some(vec![1; 800_000]))]) {
                        Ok(()) | Err(StoreError::Full { .. }) => {}
                        Err(other) => panic!("{other}"),
                    }
                }
            });
        }
        for _ in 0..30 {
            match store.records() {
                Ok(records) => assert!(records.contains(&(key(0), vec![0]))),
                Err(StoreError::Full { .. }) => {}
                Err(other) => panic!("{other}"),
            }
        }
    });
    disk.set_capacity(None);
    store.commit(&[(key(1), Some(vec![1]))]).unwrap();
}

/// The table shrinks its file after a commit is durable, so a batch that bypasses the log can take effect and still fail.
#[test]
fn a_commit_after_a_failed_large_batch_survives_a_crash() {
    let mut acknowledged = 0;
    for mutation in 1.. {
        let disk = SimDisk::new(1);
        let store = DiskStore::open_on(disk.clone()).unwrap();
        store.commit(&[(key(1), Some(vec![0; 4 << 20]))]).unwrap();
        let failing = disk.mutation_count() + mutation;
        disk.fill_once_after(mutation);
        let large = (1..5).try_for_each(|byte| store.commit(&[(key(1), Some(vec![byte; 300 << 10]))]));
        if disk.mutation_count() < failing {
            break;
        }
        if large.is_err() && store.commit(&[(key(2), Some(vec![2]))]).is_ok() {
            acknowledged += 1;
            disk.restart();
            drop(store);
            let records = DiskStore::open_on(disk).unwrap().records().unwrap();
            assert!(records.contains(&(key(2), vec![2])), "mutation {mutation}");
        }
    }
    assert!(acknowledged > 0);
}

#[test]
fn after_a_failed_sync_nothing_is_acknowledged() {
    let blob = |store: &DiskStore| store.put_blob(Digest::of(b"x"), b"x");
    let commit = |store: &DiskStore| store.commit(&[(key(2), Some(b"after".to_vec()))]);
    for first in [blob, commit] as [fn(&DiskStore) -> Result<(), StoreError>; 2] {
        let disk = SimDisk::new(1);
        let store = DiskStore::open_on(disk.clone()).unwrap();
        store.commit(&[(key(1), Some(b"before".to_vec()))]).unwrap();
        store.put_blob(Digest::of(b"b"), b"b").unwrap();
        disk.fail_syncs(true);
        let error = first(&store).unwrap_err();
        assert!(matches!(error, StoreError::Fatal { .. }), "{error}");
        assert!(error.to_string().contains("restart this node"), "{error}");
        // Syncs succeed again, but the failed one may have dropped data.
        disk.fail_syncs(false);
        for outcome in [
            blob(&store),
            commit(&store),
            store.touch_blob(Digest::of(b"b")).map(drop),
            store.set_setting("a", b"b"),
            store.remove_blob(Digest::of(b"b"), Duration::ZERO).map(drop),
        ] {
            assert!(matches!(outcome, Err(StoreError::Fatal { .. })), "{outcome:?}");
        }
        assert_eq!(store.blob(Digest::of(b"b")).unwrap().as_deref(), Some(&b"b"[..]));
        drop(store);
        disk.restart();
        let records = DiskStore::open_on(disk).unwrap().records().unwrap();
        assert!(records.contains(&(key(1), b"before".to_vec())));
    }
}

#[test]
fn a_disk_that_becomes_read_only_is_reported() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(disk.clone()).unwrap();
    store.commit(&[(key(1), Some(b"before".to_vec()))]).unwrap();
    store.put_blob(Digest::of(b"b"), b"b").unwrap();
    disk.set_read_only(true);
    let error = store.put_blob(Digest::of(b"x"), b"x").unwrap_err();
    assert!(matches!(error, StoreError::ReadOnly { .. }), "{error}");
    assert!(error.to_string().contains("choose another directory with --data"), "{error}");
    let error = store.commit(&[(key(2), Some(vec![]))]).unwrap_err();
    assert!(matches!(error, StoreError::ReadOnly { .. }), "{error}");
    assert_eq!(store.blob(Digest::of(b"b")).unwrap().as_deref(), Some(&b"b"[..]));
    disk.set_read_only(false);
    store.commit(&[(key(2), Some(vec![]))]).unwrap();
    assert_eq!(store.records().unwrap().len(), 2);
}
