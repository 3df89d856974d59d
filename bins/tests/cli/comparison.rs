//! `dml model compare`, with model files and with models of a cluster.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{RunOutput, dml};

/// Returns a LightGBM classifier whose raw score is `score` above the threshold, and the opposite below.
fn stump(feature: &str, threshold: f64, score: i32) -> String {
    format!(
        "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nlabel_index=0\nmax_feature_idx=0\n\
         objective=binary sigmoid:1\nfeature_names={feature}\nfeature_infos=[0:39]\n\nTree=0\nnum_leaves=2\nnum_cat=0\n\
         split_feature=0\nsplit_gain=1\nthreshold={threshold}\ndecision_type=2\nleft_child=-1\nright_child=-2\n\
         leaf_value={} {score}\nleaf_count=20 20\ninternal_count=40\n\nend of trees\n",
        -score
    )
}

/// Writes 40 rows, of which `a.txt` gets 30 right, and `b.txt` 8 more. Their classes are in opposite orders.
fn prepare() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let rows = Vec::from_iter(
        (0..40).map(|x| format!("{x}.25,{x}.125,{}\n", if x < 20 { "stay" } else { "leave" })),
    );
    let table = format!("x,z,y\n{}", rows.concat());
    for (name, text) in [
        ("a.txt", stump("x", 29.5, 1)),
        ("b.txt", stump("z", 21.5, -1)),
        ("a.json", json!({"labels": ["stay", "leave"]}).to_string()),
        ("b.json", json!({"labels": ["leave", "stay"]}).to_string()),
        ("bad.csv", table.replace("x,z,y\n", "x,z,y\nlots,1,leave\n1,lots,leave\n1,1,\n")),
        ("reversed.csv", format!("x,z,y\n{}", String::from_iter(rows.into_iter().rev()))),
        ("rows.csv", table),
    ] {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

fn run(directory: &Path, line: &str) -> RunOutput {
    dml(directory, &Vec::from_iter(line.split(' ')))
}

fn has_note(comparison: &Value, code: &str) -> bool {
    comparison["notes"].as_array().unwrap().iter().any(|note| note["code"] == code)
}

#[test]
fn files_and_versions_get_the_paired_t_test_on_the_rows_that_both_can_read() {
    let directory = prepare();
    let here = directory.path();
    run(here, "model register a.txt a --spec a.json").done();
    run(here, "model register b.txt b --spec b.json").done();
    run(here, "dataset add rows.csv").done();
    for models in ["a.txt b.txt --spec-a a.json --spec-b b.json", "a@1 b.txt --spec-b b.json", "a@1 b@1"] {
        for (table, failed) in [("rows", 0), ("bad.csv --max-failed 0.1", 2)] {
            let result = run(here, &format!("--json model compare {models} --target y --on {table}")).json();
            assert_eq!(
                json!([result["rows"], result["rows_failed"], result["positive"]]),
                json!([40, failed, "leave"])
            );
            assert_eq!(has_note(&result, "failed-rows"), failed > 0);
            // The interval is that of `scipy.stats.ttest_rel`.
            for (pointer, expected) in [
                ("/accuracy/champion", 0.75),
                ("/accuracy/interval/0", 0.0704),
                ("/accuracy/interval/1", 0.3296),
                ("/recall/challenger", 0.9),
                ("/roc_auc/challenger", 0.95),
                ("/log_loss/challenger", 0.3633),
            ] {
                let found = result["metrics"].pointer(pointer).unwrap().as_f64().unwrap();
                assert!((found - expected).abs() < 1e-3, "{models} {table} {pointer}: {found}");
            }
            assert_eq!(result["metrics"]["log_loss"]["verdict"], "better");
        }
    }
}

#[test]
fn an_unsound_comparison_is_refused() {
    let directory = prepare();
    for (options, expected) in [
        ("--on rows.csv", "name the target column"),
        ("--on rows.csv --target y", "classes of neither model"),
        ("--on rows.csv --target y --spec-a a.json", "such as '0'"),
        ("--on rows.csv --target x", "is a feature"),
        ("--on bad.csv --target y", "lots"),
        ("--on bad.csv --target y --spec-a a.json --spec-b b.json --max-failed 0.03", "2 of 43 rows failed"),
    ] {
        let output = run(directory.path(), &format!("model compare a.txt b.txt {options}"));
        assert!(output.code != 0 && output.err.contains(expected), "{options}: {}", output.err);
    }
}

#[test]
fn a_trained_model_keeps_its_threshold_and_has_no_verdict_on_its_training_rows() {
    let directory = prepare();
    let here = directory.path();
    run(
        here,
        "train rows.csv -t y --name own --effort fast --model logistic --positive leave --threshold 0.9",
    )
    .done();
    let hits = run(here, "predict own rows.csv").done().matches("\nleave,").count();
    assert!(hits < 20);
    for models in ["own own", "own b.txt --spec-b b.json"] {
        let result = run(here, &format!("--json model compare {models} --on reversed.csv")).json();
        assert_eq!(result["metrics"]["recall"]["champion"], hits as f64 / 20.0);
        assert!(has_note(&result, "compared-on-training-data"), "{result}");
        assert_eq!(result["metrics"]["recall"]["interval"], Value::Null);
    }
}

#[test]
fn training_rows_in_another_table_are_counted() {
    let directory = prepare();
    let here = directory.path();
    let rows =
        |last: u32| (0..last).map(|x| format!("{x}.25,{x}.125,{}\n", ["stay", "leave"][x as usize % 2]));
    fs::write(here.join("all.csv"), format!("x,z,y\n{}", String::from_iter(rows(200)))).unwrap();
    fs::write(here.join("mixed.csv"), format!("x,z,y\n{}", String::from_iter(rows(240).skip(140)))).unwrap();
    run(here, "train all.csv -t y --name own --effort fast --model logistic").done();
    run(here, "model register b.txt b --spec b.json").done();
    for models in ["b@1 own", "own b@1", "b.txt own --spec-a b.json"] {
        let output = run(here, &format!("model compare {models} --on mixed.csv"));
        assert!(output.code == 0 && output.err.contains("warning"), "{models}: {}", output.err);
        assert!(output.err.contains("was trained on 60 of these 100 rows"), "{models}: {}", output.err);
    }
    // The same inputs with other labels, which have the same statistics.
    let swapped =
        fs::read_to_string(here.join("all.csv")).unwrap().replace("stay", "-").replace("leave", "stay");
    fs::write(here.join("later.csv"), swapped.replace('-', "leave")).unwrap();
    let result = run(here, "--json model compare b@1 own --on later.csv").json();
    assert!(!has_note(&result, "compared-on-training-data"), "{result}");
}

#[test]
fn classes_match_by_meaning_and_unusable_labels_get_no_verdict() {
    let directory = prepare();
    let here = directory.path();
    fs::write(here.join("b.json"), json!({"labels": ["Yes", "No"]}).to_string()).unwrap();
    let rows =
        fs::read_to_string(here.join("rows.csv")).unwrap().replace("leave", "true").replace("stay", "no");
    let compare = |table: String| {
        fs::write(here.join("t.csv"), table).unwrap();
        run(here, "--json model compare a.txt b.txt --spec-b b.json -t y --on t.csv").json()
    };
    let result = compare(rows.clone());
    assert_accuracy(&result, "champion", 0.75);
    assert_accuracy(&result, "challenger", 0.95);
    assert!(!has_note(&result, "different-classes"), "{result}");
    let stray = "1,1,pending\n";
    for (table, verdict) in [
        (format!("{rows}{stray}"), "better"),
        (format!("{rows}{}", stray.repeat(3)), "undecided"),
        (rows.replace("no", "true"), "undecided"),
        (rows.replace("no", "") + stray, "undecided"),
    ] {
        let result = compare(table);
        assert_eq!(result["metrics"]["accuracy"]["verdict"], verdict, "{result}");
        assert_eq!(has_note(&result, "unusable-labels"), verdict == "undecided", "{result}");
    }
}

fn assert_accuracy(comparison: &Value, side: &str, expected: f64) {
    let found = comparison["metrics"]["accuracy"][side].as_f64().unwrap();
    assert!((found - expected).abs() < 1e-3, "{side}: {comparison}");
}

#[test]
fn a_class_that_a_model_lacks_counts_as_its_error() {
    let directory = prepare();
    let here = directory.path();
    fs::write(here.join("b.json"), json!({"labels": ["pause", "stay"]}).to_string()).unwrap();
    let result =
        run(here, "--json model compare a.txt b.txt --spec-a a.json --spec-b b.json -t y --on rows.csv")
            .json();
    assert_accuracy(&result, "champion", 0.75);
    assert_accuracy(&result, "challenger", 0.5);
    assert!(has_note(&result, "different-classes"), "{result}");
}

#[test]
fn imported_trees_are_scored_with_the_weights_of_a_trained_model() {
    let directory = prepare();
    let here = directory.path();
    for (name, first) in [("all.csv", 0), ("some.csv", 10)] {
        let rows = (first..40).map(|z| format!("{z}.125,{}\n", if z < 20 { "1,stay" } else { "3,leave" }));
        fs::write(here.join(name), format!("z,w,y\n{}", String::from_iter(rows))).unwrap();
    }
    run(here, "train all.csv -t y --name own --effort fast --model logistic --weight w").done();
    run(here, "model register b.txt b --spec b.json").done();
    for (models, side) in [("own b@1", "challenger"), ("b.txt own --spec-a b.json", "champion")] {
        let result = run(here, &format!("--json model compare {models} --on some.csv")).json();
        assert_eq!(result["weight"], "w");
        // The stump misses two rows of weight 3.
        assert_accuracy(&result, side, 64.0 / 70.0);
    }
}

#[test]
fn rows_stay_paired_across_chunks() {
    let directory = prepare();
    let here = directory.path();
    let read = |name: &str| fs::read_to_string(here.join(name)).unwrap();
    let repeats = dml_compute::table::CHUNK_CELLS / 100;
    let rows = read("rows.csv").replace("x,z,y\n", "").repeat(repeats);
    fs::write(here.join("long.csv"), format!("{}{rows}lots,1,stay\n", read("bad.csv"))).unwrap();
    let models = "a.txt b.txt --spec-a a.json --spec-b b.json";
    let result =
        run(here, &format!("--json model compare {models} -t y --on long.csv --max-failed 0.1")).json();
    assert_eq!(json!([result["rows"], result["rows_failed"]]), json!([40 * (repeats + 1), 3]));
    assert_accuracy(&result, "champion", 0.75);
    assert_accuracy(&result, "challenger", 0.95);
}

#[test]
fn scores_are_broken_down_by_a_column_that_is_no_feature() {
    let directory = prepare();
    let here = directory.path();
    let row = |x: u32| {
        let shop = if x % 4 < 3 || x < 30 { "old" } else { "new" };
        format!("{x}.25,{x}.125,{shop},{}\n", if x < 20 { "stay" } else { "leave" })
    };
    fs::write(here.join("shops.csv"), format!("x,z,shop,y\n{}", String::from_iter((0..40).map(row))))
        .unwrap();
    run(here, "model register a.txt a --spec a.json --target y").done();
    run(here, "model register b.txt b --spec b.json").done();
    // The old shop has 17 of the rows that leave. The first model misses 10 of them, and the second 2.
    let check = |breakdown: &Value, missed: f64| {
        let old = &breakdown["segments"][1];
        assert_eq!(
            json!([old["label"], old["rows"], old["metrics"]["false_positive_rate"]]),
            json!(["old", 37, 0.0])
        );
        let found = old["metrics"]["false_negative_rate"].as_f64().unwrap();
        assert!((found - missed / 17.0).abs() < 1e-9, "{breakdown}");
    };
    for model in ["a@1", "a.txt --spec a.json --target y"] {
        let command = format!("predict {model} shops.csv --by shop");
        check(&run(here, &format!("--json {command}")).json()["segments"], 10.0);
        assert!(run(here, &command).err.contains("58.8 %"));
        assert!(run(here, &format!("predict {model} shops.csv --by city")).failed(4).contains("city"));
    }
    for models in ["a@1 b@1", "a.txt b.txt --spec-a a.json --spec-b b.json"] {
        let command = format!("model compare {models} --target y --on shops.csv --by shop");
        let result = run(here, &format!("--json {command}")).json();
        check(&result["segments"][0], 10.0);
        check(&result["segments"][1], 2.0);
        assert!(run(here, &command).done().contains("11.8 %"));
    }
}
