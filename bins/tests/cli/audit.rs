//! `dml audit`.

use std::fs;

use super::deployments::run;

#[test]
fn each_local_command_leaves_its_changes_in_the_trail() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("sales.csv"), "a,b\n1,2\n3,4\n").unwrap();
    run(at, "dataset add sales.csv").done();
    run(at, "dataset rm sales").done();
    let table = run(at, "audit --resource sales --action delete --since 1h --outcome succeeded").done();
    assert!(table.contains("DELETE") && !table.contains("POST"), "{table}");
    let page: serde_json::Value = serde_json::from_str(&run(at, "--json audit").done()).unwrap();
    assert_eq!(page["items"][1]["action"], "POST /v1/datasets");
    assert!(run(at, "audit --since soon").err.contains("an age such as 7d"));
}
