//! `dml prune`.

use super::{HOUSES, deployments::run};

#[test]
fn prune_needs_an_age_and_a_dry_run_removes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    std::fs::copy(HOUSES, at.join("houses.csv")).unwrap();
    run(at, "dataset add houses.csv").done();
    assert!(run(at, "prune").failed(2).contains("--older-than"));
    assert!(run(at, "prune --older-than 90").failed(2).contains("such as 90d"));
    assert!(run(at, "prune --older-than 0s --dry-run").done().contains("would remove 1 item"));
    assert_eq!(run(at, "--json prune --older-than 0s").json()["items"][0]["name"], "houses");
    run(at, "dataset show houses").failed(3);
}
