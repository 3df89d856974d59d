//! Reading options, notes and output formats on the command line.

use std::fs;

use dml::compute::table::{OutputFormat, ReadOptions, TableReader};
use serde_json::json;

use super::dml;

fn sales(rows: std::ops::Range<usize>) -> String {
    let row = |n: usize| format!("{n};{n},5;{};{}\n", ["north", "south"][n % 2], 2 * n + n % 2 * 50);
    format!("Sales\n\n;price;region;sold\n{}", rows.map(row).collect::<String>())
}

fn as_csv(bytes: &[u8]) -> String {
    let (rows, _) = TableReader::new(ReadOptions::default()).read_batch(bytes, 1 << 20).unwrap();
    String::from_utf8(OutputFormat::Csv.encode(&rows).unwrap()).unwrap()
}

#[test]
fn notes_are_printed_stored_and_restored() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::write(here.join("sales.csv"), sales(0..60)).unwrap();
    let added = dml(here, &["dataset", "add", "sales.csv", "--type", "sold=float"]);
    assert!(
        added.err.contains("warning: column 'column_1': left out, because it is a row index"),
        "{}",
        added.err
    );
    let shown = dml(here, &["dataset", "show", "sales"]).done();
    assert!(shown.contains("note: column 'price': read as numbers with a decimal comma"), "{shown}");

    dml(here, &["snapshot", "backup"]).done();
    dml(here, &["--data", "restored", "restore", "backup"]).done();
    let [original, restored] = [".dml", "restored"]
        .map(|data| dml(here, &["--data", data, "--json", "dataset", "show", "sales"]).json());
    assert_eq!((&restored["id"], &restored["notes"]), (&original["id"], &original["notes"]));

    assert!(dml(here, &["dataset", "add", "sales.csv", "--decimal", "x"]).failed(2).contains("--decimal"));
    assert!(dml(here, &["train", "sales", "-t", "sold", "--no-header"]).failed(2).contains("is a dataset"));
}

#[test]
fn a_directory_of_parts_is_the_same_dataset_as_one_file() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::create_dir(here.join("parts")).unwrap();
    assert!(dml(here, &["dataset", "add", "parts"]).failed(4).contains("has no files"));
    fs::write(here.join("parts/part-0.csv"), sales(0..30)).unwrap();
    fs::write(here.join("parts/part-1.csv"), sales(30..60)).unwrap();
    fs::write(here.join("whole.csv"), sales(0..60)).unwrap();
    let [parts, whole] =
        ["parts", "whole.csv"].map(|table| dml(here, &["--json", "dataset", "add", table]).json());
    assert_eq!((&parts["id"], &parts["name"]), (&whole["id"], &"parts".into()));
}

#[test]
fn a_model_file_and_a_cluster_read_and_write_the_same_formats() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::write(here.join("sales.csv"), sales(0..60)).unwrap();
    dml(here, &["train", "sales.csv", "-t", "sold", "-m", "ridge", "--name", "single"]).done();
    dml(
        here,
        &[
            "train",
            "sales.csv",
            "-t",
            "sold",
            "-m",
            "ridge",
            "-m",
            "lasso",
            "--ensemble",
            "averaging",
            "--name",
            "both",
        ],
    )
    .done();
    dml(here, &["model", "download", "single", "-o", "single.dml"]).done();

    let new = "key,price,region\n007,1.5,north\n008,2.5,west\n";
    let (rows, _) = TableReader::new(ReadOptions::default()).read_batch(new.as_bytes(), 1 << 20).unwrap();
    fs::write(here.join("new.csv"), new).unwrap();
    fs::write(here.join("new.parquet"), OutputFormat::Parquet.encode(&rows).unwrap()).unwrap();
    fs::create_dir(here.join("new")).unwrap();
    fs::write(here.join("new/0.jsonl"), OutputFormat::NdJson.encode(&rows).unwrap()).unwrap();
    let expected = dml(here, &["predict", "single", "new.csv", "--keep", "key"]);
    assert!(
        expected
            .err
            .contains("warning: column 'region': 1 row with a category not seen in training: 'west' (1)"),
        "{}",
        expected.err
    );
    let expected = expected.done();
    assert!(expected.starts_with("key,prediction\n007,"), "{expected}");

    for (model, table, output, signature) in [
        ("single", "new.parquet", "out.parquet", &b"PAR1"[..]),
        ("single", "new", "out.jsonl", b"{\"key\":"),
        ("single.dml", "new.parquet", "out.arrow", b"ARROW1"),
        ("single.dml", "new", "out.tsv.gz", b"\x1f\x8b"),
        ("single.dml", "new.csv", "out.JSON", b"[{"),
    ] {
        let run = dml(here, &["predict", model, table, "--keep", "key", "-o", output]);
        assert!(run.err.contains("'west' (1)"), "{}", run.err);
        run.done();
        let bytes = fs::read(here.join(output)).unwrap();
        assert!(bytes.starts_with(signature), "{output}");
        assert_eq!(as_csv(&bytes), expected, "{output}");
    }
    dml(here, &["predict", "both", "new.csv", "--keep", "key", "-o", "both.parquet"]).done();
    let bytes = fs::read(here.join("both.parquet")).unwrap();
    assert!(bytes.starts_with(b"PAR1") && as_csv(&bytes).starts_with("key,prediction\n007,"));

    assert!(
        dml(here, &["predict", "single", "new.csv", "-o", "out.ods"]).failed(2).contains("cannot write .ods")
    );
    for model in ["single", "single.dml"] {
        assert!(dml(here, &["predict", model, "new.csv", "--keep", "id"]).failed(4).contains("missing 'id'"));
    }
}

#[test]
fn the_options_of_a_later_upload_are_not_attributed_to_a_model() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let rows: String = (0..60).map(|row| format!("{row},{}\n", 2 * row + row % 3)).collect();
    fs::write(here.join("plain.csv"), format!("x,y\n{rows}")).unwrap();
    fs::write(here.join("new.csv"), "x\n7\n").unwrap();
    dml(here, &["train", "plain.csv", "-t", "y", "-m", "ridge", "--name", "m"]).done();
    dml(here, &["dataset", "add", "plain.csv", "--missing", "-999"]).done();
    let run = dml(here, &["predict", "m", "new.csv"]);
    assert!(!run.err.contains("warning"), "{}", run.err);
    run.done();
}

#[test]
fn a_model_file_predicts_and_evaluates_several_chunks_like_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let row = |row: usize| format!("{},{},{}\n", row % 50, row % 7, (row % 50 + row % 11) / 30);
    let table = |rows: usize| format!("a,b,y\n{}", String::from_iter((0..rows).map(row)));
    fs::write(here.join("train.csv"), table(300)).unwrap();
    fs::write(here.join("new.csv"), table(270_000) + "bad,1,0\n5000000,1,1\n").unwrap();
    dml(here, &["train", "train.csv", "-t", "y", "-m", "logistic", "--name", "m"]).done();
    dml(here, &["model", "download", "m", "-o", "m.dml"]).done();
    let [stored, local] = ["m", "m.dml"].map(|model| {
        let run = dml(here, &["predict", model, "new.csv", "--max-failed", "1"]);
        assert!(run.err.contains("1 row with a value far outside the training range"), "{}", run.err);
        let evaluation = run.err.lines().find(|line| line.starts_with("evaluated")).unwrap().to_owned();
        (evaluation, run.done())
    });
    assert_eq!(stored.0, local.0);
    assert!(stored.1 == local.1 && local.1.lines().count() == 270_003);

    // The evaluation ends at the first chunk, but the prediction must not.
    fs::write(here.join("unlabeled.csv"), format!("a,b\n{}", "1,2\n".repeat(600_000))).unwrap();
    assert_eq!(dml(here, &["predict", "m.dml", "unlabeled.csv"]).done().lines().count(), 600_001);
}

#[test]
fn a_model_remembers_its_formats_and_counts_failed_rows() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::write(here.join("sales.csv"), sales(0..60)).unwrap();
    fs::write(here.join("plain.csv"), "price,region\n,north\n1250,south\n").unwrap();
    fs::write(here.join("new.csv"), "price;region\n-999;north\n1.250;south\nopen;north\n").unwrap();
    dml(here, &["train", "sales.csv", "-t", "sold", "-m", "ridge", "--missing", "-999", "--name", "m"])
        .done();
    dml(here, &["model", "download", "m", "-o", "m.dml"]).done();
    let shown = dml(here, &["model", "show", "m"]).done();
    assert!(shown.contains("decimal comma") && shown.contains("missing markers: '-999'"), "{shown}");
    let first_column =
        |csv: &str| Vec::from_iter(csv.lines().map(|line| line.split(',').next().unwrap().to_owned()));
    let expected = first_column(&(dml(here, &["predict", "m", "plain.csv"]).done() + "\n"));
    for model in [&["m"][..], &["m.dml"], &["m", "--explain"]] {
        let predict = |options: &[&str]| dml(here, &[&["predict"], model, &["new.csv"], options].concat());
        assert!(predict(&[]).failed(4).contains("open"));
        assert!(predict(&["--max-failed", "10%"]).failed(4).contains("1 of 3 rows failed"));
        let run = predict(&["--max-failed", "0.5"]);
        assert!(run.err.contains("2 rows (1 failed)") && !run.err.contains("same options"), "{}", run.err);
        assert_eq!(first_column(&run.done()), expected, "{model:?}");
    }
}

#[test]
fn names_match_in_any_case_and_no_output_replaces_an_input() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let table =
        format!("X,Note,PROFIT\n{}", String::from_iter((0..40).map(|n| format!("{n},a,{}.5\n", 2 * n))));
    fs::write(here.join("x.csv"), &table).unwrap();
    let train = "--json train x.csv --target profit --without note --model ridge --name m";
    let training = dml(here, &Vec::from_iter(train.split(' '))).json();
    assert_eq!((&training["target"], &training["features"]), (&"PROFIT".into(), &["X"].into()));
    for command in [
        &["predict", "m", "x.csv", "-o", "x.csv"][..],
        &["predict", "m", "x.csv", "--output=./x.csv"],
        &["dataset", "sql", "select 1 a from t", "--table", "t=x.csv", "-ox.csv"],
    ] {
        assert!(dml(here, command).failed(2).contains("both an input and the output"));
    }
    fs::write(here.join("out.csv.part"), &table).unwrap();
    dml(here, &["predict", "m", "out.csv.part", "-o", "out.csv"]).done();
    for input in ["x.csv", "out.csv.part"] {
        assert_eq!(fs::read_to_string(here.join(input)).unwrap(), table);
    }
}

#[test]
fn an_unnamed_index_of_dates_is_a_feature_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let run = |line: &str| dml(here, &Vec::from_iter(line.split(' ')));
    let row = |n: usize| {
        let day = format!("2025-{:02}-{:02}", 1 + n / 20, 1 + n % 20);
        format!("{day},{}.5,{}.25,{}.5\n", n % 7, n % 5, n + 9 * (n % 7))
    };
    fs::write(here.join("t.csv"), format!(",x,z,y\n{}", String::from_iter((0..120).map(row)))).unwrap();
    assert_eq!(run("--json dataset add t.csv").json()["columns"][0]["name"], "__index__");
    let train = |options: &str| run(&format!("--json train t -t y -m ridge --name {options}")).json();

    fs::write(here.join("plain.csv"), "x,z\n3.5,1.25\n4.5,2.25\n").unwrap();
    assert_eq!(train("whole")["features"], json!(["x", "z"]));
    assert_eq!(train("fewer --without z")["features"], json!(["x"]));
    let timed = train("timed --time __index__");
    assert_eq!((&timed["time"], &timed["features"]), (&json!("__index__"), &json!(["x", "z"])));
    for model in ["whole", "fewer", "timed"] {
        assert_eq!(run(&format!("predict {model} plain.csv")).done().lines().count(), 3, "{model}");
    }

    assert_eq!(train("dated --features __index__,x")["features"], json!(["__index__", "x"]));
    assert!(run("predict dated plain.csv").failed(4).contains("__index__"));
    let [unnamed, named] = ["", "__index__"].map(|name| {
        fs::write(here.join("new.csv"), format!("{name},x\n2025-01-10,3.5\n2025-06-10,3.5\n")).unwrap();
        run("predict dated new.csv").done()
    });
    assert_eq!(unnamed, named);
    assert_ne!(unnamed.lines().nth(1), unnamed.lines().nth(2), "the rows differ only in their dates");
}

#[test]
fn kept_months_have_the_spelling_of_their_file() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let run = |line: &str| dml(here, &Vec::from_iter(line.split(' '))).done();
    let rows = (0..60).map(|n| format!("2024-{:02},{n},{}.5\n", 1 + n % 12, n + n % 12));
    fs::write(here.join("t.csv"), format!("month,x,y\n{}", String::from_iter(rows))).unwrap();
    fs::write(here.join("new.csv"), "month,x\n2025-01,3\n2025-02,4\n").unwrap();
    run("train t.csv --target y --model ridge --name m");
    for _ in 0..2 {
        run("model get m -o m");
    }
    run("model get m -o m.dml");
    let expect = |model_and_rows: &str| {
        let output = run(&format!("predict {model_and_rows} --keep month"));
        assert!(output.lines().nth(1).unwrap().starts_with("2025-01,"), "{model_and_rows}: {output}");
    };
    ["m new.csv", "m new.csv --explain", "m.dml new.csv"].into_iter().for_each(expect);

    run("dataset add new.csv --name months");
    dml(here, &["dataset", "sql", "select * from months", "-o", "copy.parquet"]).done();
    run("dataset add copy.parquet");
    ["m months", "m months --explain"].into_iter().for_each(expect);
    run("file put new.csv new.csv");
    run("deploy m --name live");
    for (predictor, rows) in
        [("model = 'm'", "months"), ("model = 'm'", "file:new.csv"), ("deployment = 'live'", "file:new.csv")]
    {
        let step =
            format!("predict = {{ {predictor}, dataset = '{rows}', keep = ['month'], name = 'scored' }}");
        fs::write(here.join("w.toml"), format!("name = 'w'\n[steps.score]\n{step}")).unwrap();
        run("workflow run w.toml");
        run("dataset export scored --file scored.csv");
        assert!(run("file get scored.csv -o -").contains("\n2025-01,"), "{step}");
    }
    run("task submit live new.csv --keep month -o task.csv");
    assert!(fs::read_to_string(here.join("task.csv")).unwrap().contains("\n2025-01,"));

    fs::write(here.join("named.csv"), "month,x\nJan 2025,3\nFeb 2025,4\n").unwrap();
    assert!(dml(here, &["dataset", "add", "named.csv"]).err.contains("another spelling"));
}

#[test]
fn a_copy_of_a_dataset_does_not_change_its_zones() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let add = |time: &str| {
        fs::write(here.join("t.csv"), format!("at\n{time}\n")).unwrap();
        dml(here, &["--json", "dataset", "add", "t.csv"]).json()["formats"].take()
    };
    assert!(add("2026-01-01 10:00:00").is_null() && add("2026-01-01 10:00:00+00:00").is_null());
    let in_utc = add("2026-01-02T10:00:00Z");
    assert!(in_utc["columns"]["at"].is_object());
    dml(here, &["dataset", "sql", "select * from t", "-o", "t.parquet"]).done();
    assert_eq!(dml(here, &["--json", "dataset", "add", "t.parquet"]).json()["formats"], in_utc);
}

#[test]
fn a_model_of_times_with_offsets_warns_of_a_time_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let rows = (0..96).map(|n| format!("2025-01-0{}T{:02}:00:00-05:00,{}.5\n", 1 + n / 24, n % 24, n % 24));
    fs::write(here.join("t.csv"), format!("at,y\n{}", String::from_iter(rows))).unwrap();
    dml(here, &["train", "t.csv", "--target", "y", "--model", "decision_tree", "--name", "m"]).done();
    for (time, warns) in [("2025-01-02T18:00:00", true), ("2025-01-03T18:00:00-05:00", false)] {
        fs::write(here.join("rows.csv"), format!("at\n{time}\n")).unwrap();
        for command in
            [&["predict", "m", "rows.csv"][..], &["dataset", "add", "rows.csv"], &["predict", "m", "rows"]]
        {
            let output = dml(here, command);
            assert_eq!(
                output.err.contains("UTC offsets"),
                warns && command[0] == "predict",
                "{command:?}: {}",
                output.err
            );
        }
    }
}

#[test]
fn an_evaluation_matches_labels_by_meaning_and_warns_of_unknown_ones() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let row = |n: usize| format!("{},{}\n", n % 2, ["No", "yes", "no", "yes"][n % 4]);
    for (file, rows) in [("t.csv", 120), ("new.csv", 80)] {
        fs::write(here.join(file), format!("x,y\n{}", String::from_iter((0..rows).map(row)))).unwrap();
    }
    dml(here, &["train", "t.csv", "--target", "y", "--type", "y=category", "-m", "logistic"]).done();
    fs::write(here.join("numbers.csv"), "x,y\n0,0\n1,1\n").unwrap();
    fs::write(here.join("stray.csv"), "x,y\n0,FALSE\n1,true\n1,pending\n1,True\n").unwrap();
    for (table, accuracy, warns) in
        [("new.csv", "1.0", false), ("numbers.csv", "1.0", false), ("stray.csv", "0.75", true)]
    {
        let err = dml(here, &["predict", "t-y", table]).err;
        assert!(err.contains(&format!("accuracy {accuracy}")), "{err}");
        assert_eq!(err.contains("warning: the metrics count 1 row as wrong"), warns, "{err}");
    }
}
