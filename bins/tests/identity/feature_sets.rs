//! A feature set is private to its owner, but a shared model applies it for everyone.

use super::{
    SecuredCluster,
    owners::{done, failed},
};
use crate::support::cluster::table;

#[test]
fn a_shared_model_applies_a_private_feature_set() {
    let cluster = SecuredCluster::start();
    let [sales, risk] =
        ["sales", "risk"].map(|owner| cluster.token(&[owner, "--scope", "write", "--owner", owner]));
    let dml = |token: &str, line: &str| cluster.with_token(token, &line.split(' ').collect::<Vec<_>>());
    let path = cluster.path("t.csv");
    std::fs::write(&path, table(1)).unwrap();
    let path = path.display().to_string();
    let query = "select x / 2 as half, class from input";
    done(cluster.with_token(&sales, &["features", "put", "f", query, "--example", &path]));
    done(dml(&sales, &format!("train {path} --target class -m logistic --feature-set f --name t")));
    done(dml(&sales, "model register t churn"));
    done(dml(&sales, "model share churn risk"));

    let expected = done(dml(&sales, &format!("predict churn@1 {path}")));
    assert_eq!(done(dml(&risk, &format!("predict sales:churn@1 {path}"))), expected);
    let apply = format!("--json features apply sales:f {path}");
    failed(dml(&risk, "features show sales:f"), 3);
    failed(dml(&risk, &apply.replace("--json ", "")), 3);

    done(dml(&sales, "file share features/f risk"));
    assert!(done(dml(&risk, "features ls")).contains("sales:f"));
    assert!(done(dml(&risk, &apply)).contains("feature_set:sales:f@1#"));
}
