//! The grouped help, the commands that have two spellings, and the verbs that resources share.

use std::{fs, path::Path};

use serde_json::json;

use super::{
    deployments::{assert_contains, run, trained},
    dml,
};

const WORKFLOW: &str = r#"name = "flow"
params.n = { type = "integer", default = 1 }
steps.copy.set = { value = "${params.n}" }
"#;

/// Stores the feature set `sizes`.
fn put_features(at: &Path) {
    let query = "select species, body_mass_g from input";
    dml(at, &["features", "put", "sizes", query, "--example", "penguins"]).done();
}

#[test]
fn the_help_groups_commands_and_sets_aliases_apart() {
    let directory = tempfile::tempdir().unwrap();
    let help = |line| run(directory.path(), line).done();
    assert_contains(
        &help("--help"),
        &["\n\nMain commands:\n  train  ", "\n\nData commands:\n  dataset  ", "--cluster"],
    );
    assert_contains(
        &help("model --help"),
        &["\nCommands:\n  ls  ", "`dml registry` commands:\n  register  "],
    );
    assert_contains(&help("cluster --help"), &["\nCommands:\n  remove  ", "`dml cert` commands:\n  init  "]);
}

#[test]
fn both_spellings_give_the_same_result() {
    let directory = trained();
    let at = directory.path();
    run(at, "registry register birds chosen").done();
    run(at, "registry alias chosen@champion 1").done();
    run(at, "predict birds new.csv --name p").done();
    for (one, other) in [
        ("--json registry ls", "--json model registry"),
        ("--json registry versions chosen", "--json model versions chosen"),
        ("model get birds --format json -o -", "model download birds --format json -o -"),
        ("prediction get p", "prediction results p"),
    ] {
        assert_eq!(run(at, one).done(), run(at, other).done(), "{one}");
    }
    run(at, "status birds").done();
    assert_eq!(run(at, "status nothing").failed(3), run(at, "explain nothing").failed(3));

    // A registration is stored even if the data directory does not exist yet.
    run(at, "model get birds -o birds.dml").done();
    run(at, "--data other registry register birds.dml copied").done();
    assert_contains(&run(at, "--data other registry ls").done(), &["copied"]);
}

#[test]
fn a_report_is_written_without_a_running_cluster() {
    let directory = trained();
    let at = directory.path();
    assert_contains(&run(at, "model report birds -o birds.html").done(), &["birds.html: "]);
    let report = fs::read_to_string(at.join("birds.html")).unwrap();
    assert_contains(&report, &["<!DOCTYPE html>", "<h1>birds/", "<h2>Method</h2>", "data:image/svg+xml,"]);
    assert_eq!(run(at, "model report birds -o -").done(), report);
    run(at, "model report nothing -o nothing.html").failed(3);
    assert!(!at.join("nothing.html").exists());
}

#[test]
fn certificates_are_issued_without_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    run(at, "cert init").done();
    run(at, "cert certify worker --out node.pem").done();
    let issued = fs::read(at.join("node.pem")).unwrap();
    run(at, "cert renew node.pem --name dml.example.com").done();
    assert_ne!(fs::read(at.join("node.pem")).unwrap(), issued);
    assert!(!at.join(".dml").exists());
}

#[test]
fn a_run_is_started_and_stored() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("flow.toml"), WORKFLOW).unwrap();
    let started = run(at, "--json run start flow.toml --param n=7").json();
    assert_eq!(started["steps"]["copy"]["outputs"]["value"], 7);
    assert_contains(&run(at, "run ls").done(), &["flow", "succeeded"]);
}

#[test]
fn a_prediction_is_watched_and_removed() {
    let directory = trained();
    let at = directory.path();
    run(at, "predict birds new.csv --name p").done();
    assert_contains(&run(at, "prediction watch p").done(), &["p: done"]);
    assert_eq!(run(at, "--json prediction rm p").json(), json!({"removed": "p"}));
    run(at, "prediction watch p").failed(3);
    run(at, "prediction rm p").failed(3);
}

#[test]
fn a_model_outlives_its_removed_feature_set() {
    let directory = trained();
    let at = directory.path();
    put_features(at);
    run(at, "train penguins --target species -m gaussian_nb --feature-set sizes --name sized").done();
    run(at, "features rm sizes").done();
    run(at, "features show sizes").failed(3);
    run(at, "features rm nothing").failed(3);
    assert_eq!(run(at, "--json features ls").json()["items"], json!([]));
    assert_eq!(run(at, "predict sized new.csv").done().lines().count(), 3);
}

#[test]
fn every_type_of_resource_is_annotated() {
    let directory = trained();
    let at = directory.path();
    put_features(at);
    fs::write(at.join("flow.toml"), WORKFLOW).unwrap();
    for line in [
        "tune penguins --target species --model decision_tree --trials 2 --name tuned",
        "predict birds new.csv --name p",
        "file put new.csv raw/new.csv",
        "deploy birds --name served",
        "workflow apply flow.toml",
    ] {
        run(at, line).done();
    }
    let task = run(at, "--json task submit served new.csv").json();
    let prefix = &task["id"].as_str().unwrap()[..6];
    assert_eq!(run(at, &format!("task get {prefix}")).done().lines().count(), 3);

    let resources = [
        ("dataset", "penguins"),
        ("features", "sizes"),
        ("file", "raw/new.csv"),
        ("training", "birds"),
        ("study", "tuned"),
        ("model", "birds/logistic"),
        ("registry", "served"),
        ("registry", "served@1"),
        ("deployment", "served"),
        ("task", prefix),
        ("prediction", "p"),
        ("workflow", "flow"),
    ];
    // Each resource gets its own key, so a tag on the wrong one would show.
    for (index, (kind, name)) in resources.into_iter().enumerate() {
        let key = format!("key{index}");
        let line = format!("--json annotate {kind} {name} --description checked --tag {key}=a");
        assert_eq!(run(at, &line).json(), json!({"description": "checked", "tags": {key: "a"}}), "{line}");
    }
    assert_eq!(run(at, "annotate dataset penguins").done(), "checked\nkey0=a\n");
    assert_eq!(run(at, "annotate dataset penguins --untag key0").done(), "checked\n");
    run(at, "annotate dataset nothing --tag a=b").failed(3);
    run(at, "registry annotate served").failed(2);
}

#[test]
fn ls_lists_datasets_trainings_and_deployments() {
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(run(empty.path(), "ls").done(), "");
    assert!(!empty.path().join(".dml").exists());

    let directory = trained();
    let at = directory.path();
    run(at, "deploy birds --name live").done();
    let listed = run(at, "ls").done();
    let rows =
        Vec::from_iter(listed.lines().skip(2).map(|line| Vec::from_iter(line.split_whitespace().take(2))));
    assert_eq!(rows, [["dataset", "penguins"], ["training", "birds"], ["deployment", "live"]], "{listed}");
    assert_contains(&listed, &["344 rows, 8 columns", "serves "]);
    let document = run(at, "--json list").json();
    assert_eq!(document["datasets"], run(at, "--json dataset ls").json());
    assert_eq!(document["trainings"]["items"][0]["name"], "birds");
    assert_eq!(document["deployments"]["items"][0]["name"], "live");
}

#[test]
fn predict_recognizes_swapped_arguments() {
    let directory = trained();
    let at = directory.path();
    run(at, "model get birds -o birds.dml").done();
    for (table, model) in [("new.csv", "birds"), ("penguins", "birds"), ("new.csv", "birds.dml")] {
        let error = run(at, &format!("predict {table} {model}")).failed(3);
        assert_contains(&error, &["the arguments are swapped", &format!(" predict {model} {table}`")]);
        assert!(!error.contains("MLflow"), "{error}");
    }
    fs::write(at.join("new.json"), r#"[{"island": "Dream"}]"#).unwrap();
    assert_contains(&run(at, "predict new.json birds").failed(4), &["swapped: give birds new.json"]);
    for line in ["predict nothing birds", "predict new.csv penguins.csv", "predict new.csv nothing"] {
        assert!(!run(at, line).failed(3).contains("swapped"), "{line}");
    }
}
