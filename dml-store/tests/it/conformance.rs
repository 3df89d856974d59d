//! Runs the conformance suite on every `Store` implementation.

use std::sync::Arc;

use dml_store::{DiskStore, MemoryStore, conformance::conformance, sim::SimDisk};

#[test]
fn memory_store_conforms() {
    conformance(|| {
        let store = Arc::new(MemoryStore::new());
        Box::new(move || store.clone())
    });
}

#[test]
fn disk_store_conforms() {
    conformance(|| {
        let dir = tempfile::tempdir().unwrap();
        Box::new(move || Arc::new(DiskStore::open(dir.path().join("data")).unwrap()))
    });
}

#[test]
fn arc_of_store_conforms() {
    conformance(|| {
        let store = Arc::new(Arc::new(MemoryStore::new()));
        Box::new(move || store.clone())
    });
}

/// The simulated clock only advances on request, so the suite's age checks cannot run on it. This test checks ages
/// directly, and `power_loss` covers the rest.
#[test]
fn blob_ages_follow_the_simulated_clock() {
    use dml_core::Digest;
    use dml_store::Store;
    use std::time::Duration;

    let disk = SimDisk::new(1);
    let digest = Digest::of(b"blob");
    let store = DiskStore::open_on(disk.clone()).unwrap();
    store.put_blob(digest, b"blob").unwrap();
    disk.advance_clock(Duration::from_secs(60));
    assert_eq!(store.blobs().unwrap()[0].age, Duration::from_secs(60));
    assert!(!store.remove_blob(digest, Duration::from_secs(61)).unwrap());
    store.put_blob(digest, b"blob").unwrap();
    assert_eq!(store.blobs().unwrap()[0].age, Duration::ZERO);
    disk.advance_clock(Duration::from_secs(61));
    assert!(store.remove_blob(digest, Duration::from_secs(61)).unwrap());
    assert_eq!(store.blobs().unwrap(), []);
}
