//! Sharing a model does not reveal the queries behind it.

use super::{
    SecuredCluster,
    owners::{done, failed},
};
use crate::support::cluster::table;

const WORKFLOW: &str = r#"
name = "weekly"
steps.rows.sql = { query = "select * from t /* confidential */", tables = { t = "t" } }
steps.fit.train = { dataset = "${rows.dataset}", target = "class", models = [{ kind = "logistic" }] }
steps.serve.deploy = { name = "churn", model = "${fit.model}" }
"#;

#[test]
fn only_the_owner_sees_the_queries_in_a_lineage() {
    let cluster = SecuredCluster::start();
    let [sales, risk] =
        ["sales", "risk"].map(|owner| cluster.token(&[owner, "--scope", "write", "--owner", owner]));
    let dml = |token: &str, line: &str| cluster.with_token(token, &line.split(' ').collect::<Vec<_>>());
    for (file, content, command) in
        [("t.csv", table(1), "dataset add"), ("w.toml", WORKFLOW.into(), "workflow run")]
    {
        std::fs::write(cluster.path(file), content).unwrap();
        done(dml(&sales, &format!("{command} {}", cluster.path(file).display())));
    }
    assert!(done(dml(&sales, "lineage churn")).contains("confidential"));
    assert!(done(cluster.admin(&["lineage", "sales:churn"])).contains("confidential"));
    failed(dml(&risk, "lineage sales:churn"), 3);

    done(dml(&sales, "model share churn risk"));
    let shared = done(dml(&risk, "lineage sales:churn"));
    assert!(shared.contains("has another owner") && !shared.contains("confidential"), "{shared}");
}
