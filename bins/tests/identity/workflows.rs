//! Workflows and runs belong to an owner, for whom their steps act.

use super::{
    SecuredCluster,
    owners::{done, failed},
};

#[test]
fn a_client_sees_only_its_own_workflows_and_runs() {
    let cluster = SecuredCluster::start();
    let tokens = [("etl", "write", "sales"), ("app", "read", "sales"), ("notebook", "write", "risk")];
    let [sales, app, risk] =
        tokens.map(|(label, scope, owner)| cluster.token(&[label, "--scope", scope, "--owner", owner]));
    let dml = |token: &str, line: &str| cluster.with_token(token, &line.split(' ').collect::<Vec<_>>());
    let table = cluster.path("t.csv");
    std::fs::write(&table, "a\n1\n").unwrap();
    let path = cluster.path("w.toml");
    let source = "name = 'w'\nparams.file = { type = 'string', default = 't.csv' }\nsteps.a.import = { file = '${params.file}' }";
    std::fs::write(&path, source).unwrap();
    let path = path.display();
    done(dml(&sales, &format!("file put {} t.csv", table.display())));
    done(dml(&sales, &format!("workflow apply {path}")));
    let run: serde_json::Value = serde_json::from_str(&done(dml(&sales, "--json workflow run w"))).unwrap();
    let run = run["id"].as_str().unwrap();
    assert!(done(dml(&app, "run ls")).contains(&run[..8]));
    assert!(failed(dml(&app, "workflow run w"), 1).contains("requires write"));

    for line in ["run ls", "workflow ls"] {
        assert_eq!(done(dml(&risk, line)), "", "{line}");
    }
    let commands =
        ["run show", "run logs", "run cancel", "run retry"].map(|command| format!("{command} sales:{run}"));
    for line in commands
        .into_iter()
        .chain(["show", "run", "pause", "rm"].map(|verb| format!("workflow {verb} sales:w")))
    {
        failed(dml(&risk, &line), 3);
    }
    // A step cannot read another owner's file either.
    assert!(
        failed(dml(&risk, &format!("workflow run {path} --param file=sales:t.csv")), 1)
            .contains("there is no file")
    );
    assert!(done(cluster.admin(&["run", "show", &format!("sales:{run}")])).contains("succeeded"));
}
