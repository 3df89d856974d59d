//! Deployments and tasks belong to an owner, whose tokens keep working while the db nodes are down.

use std::time::{Duration, Instant};

use super::{
    SecuredCluster,
    owners::{done, failed},
};
use crate::support::cluster::table;

#[test]
fn a_client_sees_only_its_own_deployments_and_tasks_and_is_served_during_an_outage() {
    let mut cluster = SecuredCluster::start();
    let tokens = [("etl", "write", "sales"), ("app", "read", "sales"), ("notebook", "write", "risk")];
    let [sales, app, risk] =
        tokens.map(|(label, scope, owner)| cluster.token(&[label, "--scope", scope, "--owner", owner]));
    let path = cluster.path("t.csv");
    std::fs::write(&path, table(1)).unwrap();
    let path = path.display();
    let dml = |cluster: &SecuredCluster, token: &str, line: &str| {
        cluster.with_token(token, &line.split(' ').collect::<Vec<_>>())
    };
    done(dml(&cluster, &sales, &format!("train {path} --target class -m logistic --name t")));
    done(dml(&cluster, &sales, "deploy t --name churn"));
    let task = done(dml(&cluster, &sales, &format!("task submit churn {path} --detach")));
    let task = task.trim();
    assert_eq!(done(dml(&cluster, &sales, &format!("task output {task}"))).lines().count(), 61);
    assert!(done(dml(&cluster, &app, "task ls")).contains(&task[..8]));
    assert!(failed(dml(&cluster, &app, "task submit churn --dataset t"), 1).contains("requires write"));

    for line in ["task ls", "deployment ls", "deployment ls --all-owners", "file ls"] {
        assert_eq!(done(dml(&cluster, &risk, line)), "", "{line}");
    }
    for line in [
        format!("task show {task}"),
        format!("task show sales:{task}"),
        format!("task cancel sales:{task}"),
        format!("file get sales:tasks/{task}.csv -o -"),
        "task submit sales:churn --dataset t".into(),
        "deployment show sales:churn".into(),
        "deployment rm sales:churn".into(),
        "deploy t --name sales:churn".into(),
    ] {
        failed(dml(&cluster, &risk, &line), 3);
    }
    assert!(done(cluster.admin(&["deployment", "ls", "--all-owners"])).contains("sales:churn"));

    let query = format!("deployment query churn {path}");
    let expected = done(dml(&cluster, &app, &query));
    for db in &mut cluster.processes[..2] {
        db.0.kill().unwrap();
    }
    let outage = Instant::now();
    // This outlasts the time for which a worker caches a token.
    while outage.elapsed() < Duration::from_secs(7) {
        assert_eq!(done(dml(&cluster, &app, &query)), expected);
    }
}
