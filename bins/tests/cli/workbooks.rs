//! `-o FILE.xlsx`, and the user's own rows with reasons.

use std::{fs, path::Path};

use dml::compute::table::{OutputFormat, ReadOptions, TableReader, to_json_rows};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use super::deployments::{assert_contains, run};

const NEW: &str =
    "id,plan,noise,size,since,remark\n007,gold,1,90,2026-01-31,=1+1\n008,basic,2,3,2026-02-01,ok\n";

/// Returns a directory with the ridge model `m`, in which `size` matters most, then `plan`, and `noise` hardly.
fn trained() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let row = |n: usize| {
        let price = 10 * (n % 100) + n % 2 * 100 + n % 3;
        format!("{},{},{},{price}\n", ["basic", "gold"][n % 2], n % 7, n % 100)
    };
    let table = format!("plan,noise,size,price\n{}", String::from_iter((0..300).map(row)));
    fs::write(directory.path().join("sales.csv"), table).unwrap();
    fs::write(directory.path().join("new.csv"), NEW).unwrap();
    run(directory.path(), "train sales.csv -t price -m ridge --name m").done();
    directory
}

/// Returns the header of a workbook's table, and its rows.
fn read(path: &Path) -> (String, Vec<Map<String, Value>>) {
    let bytes = fs::read(path).unwrap();
    assert!(bytes.starts_with(b"PK"));
    let options = ReadOptions::from_pairs([("sheet", "Table")]).unwrap();
    let (rows, _) = TableReader::new(options).read_batch(&bytes[..], 1 << 24).unwrap();
    let header = String::from_utf8(OutputFormat::Csv.encode(&rows.slice(0, 0)).unwrap()).unwrap();
    (header.trim_end().into(), to_json_rows(&rows))
}

#[test]
fn a_workbook_has_the_users_rows_with_intervals_and_reasons() {
    let directory = trained();
    let at = directory.path();
    let predicted = run(at, "predict m new.csv -o out.xlsx");
    assert_contains(&predicted.err, &["about 90% of the rows", "refer to the prediction of price"]);
    predicted.done();
    let (header, rows) = read(&at.join("out.xlsx"));
    assert_eq!(header, "id,plan,noise,size,since,remark,prediction,lower,upper,reason_1,reason_2,reason_3");
    let cells = |row: usize| {
        json!(["id", "size", "since", "remark", "reason_1", "reason_2"].map(|name| &rows[row][name]))
    };
    assert_eq!(
        cells(0),
        json!(["007", 90, "2026-01-31", "=1+1", "size is 90 (raises)", "plan is gold (raises)"])
    );
    assert_eq!(
        cells(1),
        json!(["008", 3, "2026-02-01", "ok", "size is 3 (lowers)", "plan is basic (lowers)"])
    );
    let plain = run(at, "--json predict m new.csv --interval 0.9").json();
    for name in ["prediction", "lower", "upper"] {
        assert_eq!(rows[0][name], plain["results"][0][name]);
    }

    // A model file predicts in this process, and a named prediction in the cluster.
    run(at, "model get m -o m.dml").done();
    for command in ["predict m.dml new.csv", "predict m new.csv --name stored"] {
        run(at, &format!("{command} -o same.xlsx")).done();
        assert_eq!(read(&at.join("same.xlsx")).1, rows, "{command}");
        assert_eq!(run(at, &format!("{command} --reasons")).done().lines().next(), Some(&*header));
    }
    let narrow = run(at, "predict m new.csv --reasons --keep id").done();
    assert!(narrow.starts_with("id,prediction,lower,upper,reason_1,"), "{narrow}");
    assert!(
        run(at, "predict m new.csv --keep *")
            .done()
            .starts_with("id,plan,noise,size,since,remark,prediction\n")
    );
    assert!(run(at, "predict m new.csv").done().starts_with("prediction\n"));
}

#[test]
fn a_model_without_explanations_gives_the_rest_with_a_note() {
    let directory = trained();
    let at = directory.path();
    run(at, "train sales.csv -t plan --features noise,size -m bernoulli_nb --name plain").done();
    fs::write(at.join("new.csv"), format!("{NEW}009,gold,1,large,2026-02-02,bad\n")).unwrap();
    let predicted = run(at, "predict plain new.csv --max-failed 50% -o out.xlsx");
    assert_contains(&predicted.err, &["note: the rows have no reasons: "]);
    predicted.done();
    let (header, rows) = read(&at.join("out.xlsx"));
    assert_eq!(header, "id,plan,noise,size,since,remark,prediction,probability_basic,probability_gold,error");
    assert_eq!((&rows[2]["id"], &rows[2]["prediction"]), (&json!("009"), &Value::Null));
}

#[test]
fn every_command_that_writes_a_table_writes_a_workbook() {
    let directory = trained();
    let at = directory.path();
    let days = String::from_iter(
        (1..=112).map(|n| format!("2026-{:02}-{:02},{}\n", (n + 27) / 28, (n - 1) % 28 + 1, n % 7)),
    );
    fs::write(at.join("days.csv"), format!("day,sold\n{days}")).unwrap();
    fs::write(at.join("all.sql"), "select size, plan from sales").unwrap();
    run(at, "predict m new.csv --name stored").done();
    run(at, "tune sales.csv -t price -m ridge --trials 2 --name tuned").done();
    run(at, "deploy m --log-predictions --id-column id").done();
    let own = "id,plan,noise,size,since,remark";
    let task = run(at, "--json task submit m new.csv --keep *").json();
    for (command, start, rows) in [
        ("prediction get stored --keep *", &*format!("{own},prediction"), 2),
        ("training predictions m --keep *", "plan,noise,size,price,fold,prediction", 300),
        ("dataset sql --query-file all.sql", "size,plan", 300),
        ("study trials tuned", "rank,trial,", 2),
        ("forecast days.csv -t sold --time day --horizon 3", "day,forecast", 3),
        ("deployment log m", "", 2),
        (&format!("task get {}", task["id"].as_str().unwrap()), &format!("{own},file,row,prediction"), 2),
        ("task submit m new.csv", &format!("{own},row,prediction"), 2),
    ] {
        run(at, &format!("{command} -o out.xlsx")).done();
        let (header, found) = read(&at.join("out.xlsx"));
        assert!(
            header.starts_with(start) && found.len() == rows,
            "{command}: {header}, {} rows",
            found.len()
        );
    }
    let (_, rows) = read(&at.join("out.xlsx"));
    assert_eq!((&rows[0]["id"], &rows[0]["size"]), (&json!("007"), &json!(90)));
}

#[test]
fn a_table_past_excels_limits_is_refused_and_leaves_no_file() {
    let directory = trained();
    let at = directory.path();
    run(at, "model get m -o m.dml").done();
    run(at, "deploy m").done();
    fs::write(at.join("long.csv"), format!("plan,noise,size\n{}", "gold,1,2\n".repeat(1 << 20))).unwrap();
    fs::write(at.join("wordy.csv"), format!("plan,noise,size,text\ngold,1,2,{}\n", "x".repeat(32_768)))
        .unwrap();
    for (command, reason) in [
        ("predict m long.csv --name stored", "1,048,575 rows"),
        ("predict m.dml long.csv", "1,048,575 rows"),
        ("task submit m --dataset long", "1,048,575 rows"),
        ("predict m wordy.csv", "row 1, column 'text': an Excel cell holds 32,767 characters"),
    ] {
        assert_contains(&run(at, &format!("{command} -o out.xlsx")).failed(1), &[reason]);
        assert!(!at.join("out.xlsx").exists() && !at.join("out.xlsx.part").exists());
    }
    for list in ["prediction", "task"] {
        assert_eq!(run(at, &format!("--json {list} ls")).json()["items"], json!([]), "{list}");
    }
}
