//! `dml deployment retrain`, and the alerts and reports on the command line. Each command starts the cluster anew.

use std::{fs, ops::Range, path::Path};

use dml_core::rng;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::deployments::{assert_contains, run};

/// Writes rows with `x` between `low` and `low + 1`. The target is `yes` in the upper half, with some noise.
fn write_rows(path: &Path, rows: Range<u64>, low: f64) {
    let lines = rows.map(|row| {
        let [x, noise] = [1, 2].map(|seed| rng::uniform(seed, row));
        format!("r{row},{:.4},{}\n", low + x, if x + 0.2 * noise > 0.6 { "yes" } else { "no" })
    });
    fs::write(path, format!("id,x,y\n{}", String::from_iter(lines))).unwrap();
}

/// Returns a directory in which `m` serves a classifier, with a log.
fn deployed() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    write_rows(&at.join("train.csv"), 0..400, 0.0);
    run(at, "train train.csv --target y --features x -m logistic --name t").done();
    run(at, "deploy t --name m --log-predictions --id-column id").done();
    directory
}

/// Returns the name, the version and the paused state of each workflow.
fn workflows(at: &Path) -> Value {
    let page = run(at, "--json workflow ls").json();
    let items = page["items"].as_array().unwrap().iter();
    items.map(|workflow| json!([workflow["name"], workflow["version"], workflow["paused"]])).collect()
}

#[test]
fn retraining_is_printed_applied_and_paused() {
    let directory = deployed();
    let at = directory.path();
    let printed = run(at, "deployment retrain m --every 7d --print").done();
    assert_eq!(workflows(at), json!([]));

    // An error in the second definition has its line in the file, and keeps the first from being applied.
    fs::write(at.join("loop.toml"), format!("{printed}= 1\n")).unwrap();
    let line = printed.lines().count() + 1;
    assert_contains(&run(at, "workflow apply loop.toml").failed(4), &[&format!("loop.toml:{line}:")]);
    assert_eq!(workflows(at), json!([]));
    fs::write(at.join("loop.toml"), printed).unwrap();
    assert_contains(
        &run(at, "workflow check loop.toml").done(),
        &["m-retrain is valid", "m-review is valid"],
    );
    assert_contains(
        &run(at, "workflow apply loop.toml").done(),
        &["applied m-retrain@1", "applied m-review@1"],
    );

    assert_contains(&run(at, "deployment retrain m --off").done(), &["paused m-retrain and m-review"]);
    assert_eq!(workflows(at), json!([["m-retrain", 1, true], ["m-review", 1, true]]));
    let applied = run(at, "deployment retrain m --every 7d");
    assert_contains(&applied.err, &["need a running cluster"]);
    assert_contains(&applied.done(), &["applied m-retrain and m-review", "workflow show m-retrain"]);
    assert_eq!(workflows(at), json!([["m-retrain", 1, false], ["m-review", 1, false]]));
    assert_contains(&run(at, "workflow show m-retrain").done(), &["phase", "\n decay ", "\n drift "]);

    assert_eq!(run(at, "--json deployment retrain m --print").json()["workflows"][1]["name"], "m-review");
    run(at, "deployment retrain m --off --print").failed(2);
    run(at, "deployment retrain nothing").failed(3);
}

#[test]
fn a_lone_command_shows_drift_decay_and_the_trial() {
    let directory = deployed();
    let at = directory.path();
    assert!(!run(at, "deployment ls").done().contains("alerts"));
    // Every prediction is now yes, but only half of the outcomes are.
    write_rows(&at.join("new.csv"), 1000..1400, 5.0);
    run(at, "deployment query m new.csv").done();
    run(at, "deployment outcomes m new.csv").done();
    assert_contains(&run(at, "deployment outcomes m new.csv --time absent").failed(4), &["absent"]);

    let status = run(at, "--json status").json()["alerts"].to_string();
    assert_contains(&status, &["DmlDeploymentDrifted", "DmlQualityFalling"]);
    assert_contains(&run(at, "deployment ls").done(), &["alerts", "drift", "falling quality"]);
    let quality = run(at, "deployment quality m").done();
    assert_contains(
        &quality,
        &["the positive class is '", "decay: log_loss is ", "9 in 10 outcomes arrive within"],
    );

    run(at, "train new.csv --target y --features x -m logistic --name u").done();
    run(at, "deploy u --name m --shadow").done();
    assert_contains(
        &run(at, "deployment show m").done(),
        &["\nwarning: ", "\n  trial  ", "0 with an outcome"],
    );
    assert_eq!(run(at, "--json deployment show m").json()["health"]["trial"]["challenger"], "m@2");
}
