//! `dml lineage`.

use std::fs;

use super::{HOUSES, deployments::run};

const WORKFLOW: &str = r#"
name = "weekly"
params.min_lot = { type = "integer", default = 2000 }
[steps.sales]
sql = { query = "select * from houses\nwhere lotsize >= :min_lot", tables = { houses = "houses" } }
[steps.fit]
train = { dataset = "${sales.dataset}", target = "price", models = [{ kind = "ridge" }] }
[steps.keep]
register = { name = "price", model = "${fit.model}" }
[steps.serve]
deploy = { name = "web", model = "${keep.model}" }
"#;

#[test]
fn lineage_shows_the_query_behind_a_deployment() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::copy(HOUSES, at.join("houses.csv")).unwrap();
    fs::write(at.join("weekly.toml"), WORKFLOW).unwrap();
    run(at, "dataset add houses.csv").done();
    let id = run(at, "--json workflow run weekly.toml --param min_lot=3000").json()["id"].take();
    let text = run(at, "lineage web").done();
    let query = "  | select * from houses\n  | where lotsize >= :min_lot\n";
    for expected in ["price@1 (ridge)", "step keep of weekly@1", "min_lot = 3000", query, "fit (train)"] {
        assert!(text.contains(expected), "{text}");
    }
    for name in ["web", "price", "price@1"] {
        assert_eq!(run(at, &format!("--json lineage {name}")).json()["runs"][0]["run"], id);
    }
    run(at, "model register weekly.fit manual").done();
    assert!(run(at, "lineage manual").done().contains("No workflow registered this version."));
    assert!(run(at, "lineage nothing").failed(3).contains("no deployment or registered model 'nothing'"));
}
