//! `dml usage` and `dml quota`.

use std::fs;

use serde_json::json;

use super::deployments::{assert_contains, run};

#[test]
fn a_quota_is_set_shown_enforced_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("notes.txt"), [b'x'; 600]).unwrap();
    run(at, "quota set default --storage 1kB").done();
    let space = run(at, "--json quota set default --ledger 1MB").json();
    assert_eq!(space["owners"]["default"]["quota"], json!({"storage": 1000, "ledger": 1_000_000}));
    run(at, "file put notes.txt notes").done();
    assert_contains(&run(at, "usage").done(), &["storage quota", "600 bytes", "notes"]);
    assert_contains(
        &run(at, "file put notes.txt notes").failed(1),
        &["'default' uses 600 bytes", "dml usage"],
    );
    assert_contains(&run(at, "quota set defualt --storage 1kB").err, &["'defualt' stores nothing"]);
    assert!(!run(at, "quota set default --storage 1kB").err.contains("stores nothing"));
    run(at, "quota rm default").done();
    run(at, "file put notes.txt notes").done();
}
