//! Runs the queries of `queries.sql` on SQLite and on the `duckdb` program, and compares the results.

use std::{
    io::Write,
    process::{Command, Stdio},
    sync::Arc,
    thread,
};

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use dml_compute::table::cast;
use dml_core::{ColumnType, ErrorCode};
use jiff::civil::DateTime;
use serde_json::Value;

use crate::{Row, Table, run};

/// The sections of `queries.sql`, which explains them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expectation {
    Agreement,
    NoSurprise,
    Objection,
}

struct Case {
    line: usize,
    expectation: Expectation,
    sqlite: &'static str,
    duckdb: &'static str,
    /// Whether the order of the rows is compared.
    is_ordered: bool,
}

#[test]
#[ignore = "needs duckdb"]
fn sqlite_agrees_with_duckdb_or_refuses_or_warns() {
    let cases = cases();
    assert!(cases.len() >= 200);
    let tables = ["customers", "orders", "tickets"].map(load);
    let answers = duckdb(&cases.iter().map(|case| case.duckdb).collect::<Vec<_>>());
    let mut failures = Vec::new();
    for (case, answer) in cases.iter().zip(answers) {
        if let Some(failure) = case.failure(&tables, answer) {
            failures.push(format!("queries.sql:{}: {}\n    {failure}", case.line, case.sqlite));
        }
    }
    assert!(
        failures.is_empty(),
        "{} of {} queries failed:\n{}",
        failures.len(),
        cases.len(),
        failures.join("\n")
    );
}

fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut expectation = Expectation::Agreement;
    for (line, text) in (1..).zip(include_str!("queries.sql").lines()) {
        let text = text.trim_end_matches(';');
        if let Some(section) = text.strip_prefix("-- expect: ") {
            expectation = match section {
                "agreement" => Expectation::Agreement,
                "no surprise" => Expectation::NoSurprise,
                "objection" => Expectation::Objection,
                _ => panic!("queries.sql:{line}: unknown expectation"),
            };
        } else if let Some(spelling) = text.strip_prefix("-- duckdb: ") {
            cases.last_mut().unwrap().duckdb = spelling;
        } else if !text.is_empty() && !text.starts_with("--") {
            let last_order = text.rsplit_once("order by");
            let is_ordered =
                last_order.is_some_and(|(_, rest)| rest.matches('(').count() == rest.matches(')').count());
            cases.push(Case { line, expectation, sqlite: text, duckdb: text, is_ordered });
        }
    }
    cases
}

impl Case {
    fn failure(&self, tables: &[Table], answer: Option<Vec<Row>>) -> Option<String> {
        // Otherwise a mistyped query would pass as a refusal.
        if answer.is_none() != (self.expectation == Expectation::Objection) {
            return Some(format!(
                "DuckDB unexpectedly {} it",
                if answer.is_none() { "refuses" } else { "accepts" }
            ));
        }
        let must_agree = self.expectation == Expectation::Agreement;
        let (rows, notes) = match run(tables, self.sqlite) {
            Ok(result) => result,
            Err(problem) if !must_agree && problem.is(ErrorCode::BadSql) => return None,
            Err(problem) => return Some(format!("SQLite fails: {}", problem.detail)),
        };
        if let Some(warning) = notes.iter().find(|note| note.warning) {
            return must_agree.then(|| format!("SQLite warns: {}", warning.message));
        }
        match answer {
            Some(expected) => self.difference(rows, &expected),
            None => Some("SQLite accepts it silently".into()),
        }
    }

    fn difference(&self, mut rows: Vec<Row>, expected: &[Row]) -> Option<String> {
        if rows.len() != expected.len() {
            return Some(format!("SQLite has {} rows, and DuckDB has {}", rows.len(), expected.len()));
        }
        for wanted in expected {
            let shared = |row: &Row| {
                wanted
                    .iter()
                    .filter(|&(name, value)| row.get(name).is_some_and(|own| is_equal(own, value)))
                    .count()
            };
            let candidates = &rows[..if self.is_ordered { 1 } else { rows.len() }];
            let Some(at) =
                candidates.iter().position(|row| row.len() == wanted.len() && shared(row) == row.len())
            else {
                let closest =
                    candidates.iter().cloned().max_by_key(shared).map_or(Value::Null, Value::Object);
                return Some(format!(
                    "DuckDB has {}, and SQLite has {closest}",
                    Value::Object(wanted.clone())
                ));
            };
            rows.remove(at);
        }
        None
    }
}

/// Allows for rounding errors in floats, and for different spellings of a time.
fn is_equal(left: &Value, right: &Value) -> bool {
    if (left.is_f64() || right.is_f64())
        && let Some((left, right)) = left.as_f64().zip(right.as_f64())
    {
        return (left - right).abs() <= 1e-9 * right.abs().max(1.0);
    }
    let time = |value: &Value| value.as_str()?.parse::<DateTime>().ok();
    left == right || time(left).is_some_and(|left| Some(left) == time(right))
}

/// Copies a table of `tables.sql` from DuckDB.
fn load(table: &'static str) -> Table {
    let describe = format!("describe {table}");
    let select = format!("select columns(*)::text from {table}");
    let answers: Vec<_> = duckdb(&[&describe, &select]).into_iter().map(Option::unwrap).collect();
    let mut types = Vec::new();
    let mut arrays: Vec<(&str, ArrayRef)> = Vec::new();
    for column in &answers[0] {
        let name = column["column_name"].as_str().unwrap();
        let r#type = match column["column_type"].as_str().unwrap() {
            "BIGINT" => ColumnType::Integer,
            "DOUBLE" => ColumnType::Float,
            "BOOLEAN" => ColumnType::Boolean,
            "VARCHAR" => ColumnType::Text,
            "DATE" => ColumnType::Date,
            "TIMESTAMP" => ColumnType::DateTime,
            other => panic!("{table}.{name} has the type {other}"),
        };
        types.push((name.to_owned(), r#type));
        let strings: StringArray = answers[1].iter().map(|row| row[name].as_str()).collect();
        arrays.push((name, Arc::new(strings)));
    }
    (table, cast(&RecordBatch::try_from_iter(arrays).unwrap(), &types).unwrap())
}

/// Returns the rows of each query, or `None` if DuckDB refuses it.
fn duckdb(queries: &[&str]) -> Vec<Option<Vec<Row>>> {
    let mut script = format!(".bail off\nset threads = 1;\n{}", include_str!("tables.sql"));
    for query in queries {
        script +=
            &format!("select coalesce(to_json(list(result)), '[]') from ({query}) as result;\n.print ---\n");
    }
    let mut child = Command::new(std::env::var_os("DML_DUCKDB").unwrap_or_else(|| "duckdb".into()))
        .args(["-init", "/dev/null", "-batch", "-list", "-noheader"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("cannot run duckdb: pip install duckdb-cli");
    let mut input = child.stdin.take().unwrap();
    let writer = thread::spawn(move || input.write_all(script.as_bytes()));
    let output = child.wait_with_output().unwrap();
    // A dataset stores NaN as a missing value.
    let text = String::from_utf8_lossy(&output.stdout).replace(":NaN", ":null");
    // JSON has no infinity. As a string, it differs from any number and from null.
    let text = text.replace(":-Infinity", r#":"-Infinity""#);
    let parse = |json: &str| (!json.is_empty()).then(|| serde_json::from_str::<Vec<Row>>(json).unwrap());
    let answers: Vec<_> = text.split_terminator("---\n").map(parse).collect();
    assert_eq!(answers.len(), queries.len(), "{}", String::from_utf8_lossy(&output.stderr));
    writer.join().unwrap().unwrap();
    answers
}
