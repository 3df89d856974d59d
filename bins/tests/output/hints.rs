//! Notes, hints and suggested commands lead somewhere.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
};

use super::{Printed, run, tables};
use crate::support::cluster::{DML, Process, program};

/// Runs a printed command in a shell, and returns its stdout.
#[track_caller]
fn shell(directory: &Path, command: &str) -> String {
    let output = program("sh").args(["-ec", command]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn failed(printed: Printed, code: i32) -> String {
    assert_eq!(printed.code, code, "{}", printed.err);
    printed.err
}

#[test]
fn a_moved_name_leads_to_the_earlier_training() {
    let directory = tables();
    let here = directory.path();
    let moved = |line: &str| {
        let printed = run(here, line);
        assert_eq!(printed.code, 0, "{}", printed.err);
        let (_, rest) = printed.err.split_once("has moved to this training")?;
        rest.lines().nth(1).map(String::from)
    };
    fs::rename(here.join("houses.csv"), here.join("(houses).csv")).unwrap();
    let ridge = "train (houses).csv -t PRICE -m ridge";
    assert_eq!(moved(ridge), None);
    let earlier = run(here, "predict houses-price (houses).csv").done();

    let tree = "train (houses).csv -t PRICE -m decision_tree";
    let command = moved(tree).unwrap();
    assert!(shell(here, &command).contains("selected: ridge"));
    let id = command.rsplit(' ').next().unwrap();
    assert_eq!(run(here, &format!("predict {id} (houses).csv")).done(), earlier);
    assert_eq!(moved(tree), None, "the name stays");
    assert!(moved(ridge).is_some(), "a stored training takes the name back");
    assert_eq!(moved(&format!("{tree} --name tree")), None);

    assert_eq!(moved("tune (houses).csv -t price -m ridge --trials 2"), None);
    assert!(moved("tune (houses).csv -t price -m lasso --trials 2").is_some());
}

#[test]
fn a_prediction_suggests_the_identifier_and_keeps_its_input() {
    let directory = tables();
    let here = directory.path();
    let table = fs::read_to_string(here.join("customers.csv")).unwrap();
    fs::write(here.join("coded.csv"), table.replacen("customer_id", "who", 1)).unwrap();
    run(here, "train customers.csv -t churn -m logistic --name m").done();
    run(here, "train coded.csv -t churn -m logistic --name coded").done();
    run(here, "model get m -o m.dml").done();
    assert!(run(here, "predict coded coded.csv").err.contains("add --keep who\n"));

    fs::create_dir(here.join("parts")).unwrap();
    fs::write(here.join("parts/a.csv"), &table).unwrap();
    for model in ["m", "m.dml"] {
        let predict = |rest: &str| run(here, &format!("predict {model} {rest}"));
        assert!(predict("customers.csv").err.contains("add --keep customer_id\n"), "{model}");
        assert!(!predict("customers.csv --keep customer_id").err.contains("--keep"));
        failed(predict("parts/a.csv -o parts/a.csv"), 2);
        failed(predict("parts -o ./parts/a.csv"), 2);
    }
    let mut sql = program(DML);
    sql.args(["dataset", "sql", "select churn from t", "--table", "t=parts", "-o", "parts/a.csv"]);
    assert_eq!(sql.current_dir(here).output().unwrap().status.code(), Some(2));
    assert_eq!(fs::read_to_string(here.join("parts/a.csv")).unwrap(), table);
}

#[test]
fn a_missing_model_says_where_it_was_looked_for() {
    let directory = tables();
    let here = &directory.path().canonicalize().unwrap();
    run(here, "train houses.csv -t price -m ridge").done();
    let below = &here.join("below");
    fs::create_dir(below).unwrap();
    let predict = "predict houses-price ../houses.csv";
    let error = failed(run(below, predict), 3);
    assert!(error.contains(&format!("looked in {}/.dml, which does not exist", below.display())), "{error}");
    let (_, options) = error.split_once("further up, add ").unwrap();
    run(below, &format!("{predict} {options}")).done();

    let error = failed(run(below, &format!("train nothing -t y {options}")), 3);
    let listed = shell(below, error.split('`').nth(1).unwrap());
    assert!(listed.contains("houses"), "{listed}");
    let error = failed(run(below, &format!("lineage nothing {options}")), 3);
    assert!(error.contains(&format!("{} deployment ls`", options.trim())), "{error}");
    assert!(!failed(run(below, &format!("{predict} --json")), 3).contains("looked in"));
}

#[test]
fn a_command_whose_input_is_missing_creates_no_data_directory() {
    let directory = tables();
    let here = directory.path();
    for line in [
        "predict nothing houses.csv",
        "train nothing.csv -t price",
        "tune nothing.csv -t price",
        "deploy nothing",
        "dataset add nothing.csv",
        "features apply nothing houses.csv",
        "file put nothing.csv name",
        "registry register nothing name",
        "workflow run nothing",
        "workflow apply nothing.toml",
        "restore nothing",
    ] {
        assert_ne!(run(here, line).code, 0, "{line}");
        assert!(!here.join(".dml").exists(), "{line}");
    }
}

#[test]
fn unknown_words_get_suggestions_that_fit() {
    let directory = tempfile::tempdir().unwrap();
    for (line, suggested, misleading) in [
        ("serve", "'deploy', 'up'", "restore"),
        ("train t.csv -t y --exclude id", "'--without'", "--cluster"),
        ("predict m t.csv --exclude id", "unexpected argument", "--cluster"),
        ("upload t.csv", "'dataset add'", "'up'"),
        ("dataset delete t", "'rm'", "'sql'"),
        ("train t.csv --traget y", "'--target'", "--token"),
    ] {
        let error = failed(run(directory.path(), line), 2);
        assert!(error.contains(suggested) && !error.contains(misleading), "{line}: {error}");
    }
}

/// Runs the examples that `dml up` prints, in an empty directory.
fn run_examples_of_up(options: &[&str], with_curl: bool) {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    run(here, "cert init --out secrets").done();
    let mut up = program(DML);
    up.args(["up", "--listen", "127.0.0.1:0"]).args(options).current_dir(here).stdout(Stdio::piped());
    let mut up = Process(up.spawn().unwrap());
    let mut script = String::new();
    for line in BufReader::new(up.0.stdout.as_mut().unwrap()).lines().map(Result::unwrap) {
        if line.starts_with("  ") && (with_curl || !line.contains("curl ")) {
            script += &format!("{}\n", line.replace("curl ", "curl --fail-with-body --silent "));
        }
        if line.contains("/predict") {
            break;
        }
    }
    let printed = shell(here, &script);
    assert!(printed.contains("beats the baseline"), "{script}\n{printed}");
    assert!(!with_curl || printed.contains(r#""prediction":"Gentoo""#), "{script}\n{printed}");
}

#[test]
fn the_examples_of_up_run_as_printed() {
    run_examples_of_up(&[], false);
}

#[test]
#[ignore = "needs curl"]
fn the_curl_examples_of_up_run_as_printed() {
    run_examples_of_up(&[], true);
    run_examples_of_up(&["--identity", "secrets/cluster.pem"], true);
}
