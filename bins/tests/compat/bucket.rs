//! A training that release 0.1.0 pushed to an object store can be pulled.

use std::{collections::BTreeMap, fs};

use super::fixtures::V0_1;
use crate::s3::{MockStore, dml};

#[test]
fn a_pushed_training_can_be_pulled() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = V0_1.unpack("bucket", directory.path());
    // The digest that the release stored in each object's metadata, by key.
    let digests = fs::read(bucket.join("objects.json")).unwrap();
    let digests: BTreeMap<String, String> = serde_json::from_slice(&digests).unwrap();
    let store = MockStore::start();
    for (key, digest) in digests {
        let bytes = fs::read(bucket.join(&key)).unwrap();
        store.insert(key, bytes, digest);
    }

    // Given only the training, `pull` has to read the index to find the best model.
    let pull = ["model", "pull", "s3://models/release/classes", "-o", "best.dml"];
    dml(directory.path(), &store, &pull).done();
    let pulled = fs::read(directory.path().join("best.dml")).unwrap();
    assert!(pulled == fs::read(V0_1.path("models/classes-gaussian_nb.dml")).unwrap());
}
