//! Compares current output with the release's, allowing additions.

use serde_json::{Number, Value, json};

use super::breaks;

/// Fails with the first hundred of `problems`, unless all of them are declared breaks.
#[track_caller]
pub(super) fn assert_none(problems: &[String]) {
    let problems: Vec<&str> =
        problems.iter().map(String::as_str).filter(|problem| !breaks::is_declared(problem)).collect();
    let shown = problems[..problems.len().min(100)].join("\n");
    assert!(
        problems.is_empty(),
        "{} differences from the release (see tests/compat/README.md):\n{shown}",
        problems.len()
    );
}

/// Fails unless `new` contains all of `old`. Messages start with `location`.
#[track_caller]
pub(super) fn assert_preserved(old: &Value, new: &Value, location: &str) {
    assert_none(&differences(old, new, location));
}

/// Describes each part of `old` that is missing or different in `new`. Objects may gain fields.
fn differences(old: &Value, new: &Value, location: &str) -> Vec<String> {
    let mut found = Vec::new();
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, old) in old {
                let location = format!("{location}/{key}");
                match new.get(key) {
                    Some(new) => found.extend(differences(old, new, &location)),
                    None => found.push(format!("{location}: is gone")),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if location.ends_with("/notes") => {
            found.extend(differences(&notes_by_subject(old), &notes_by_subject(new), location));
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                found.extend(differences(old, new, &format!("{location}/{index}")));
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            found.push(format!("{location}: had {} items, has {}", old.len(), new.len()));
        }
        (Value::Number(old), Value::Number(new)) if old.is_f64() && is_close(old, new) => {}
        _ if old == new => {}
        _ => found.push(format!("{location}: was {:.200}, is {:.200}", old.to_string(), new.to_string())),
    }
    found
}

/// Indexes notes by their code and columns, without their messages, so that notes can be added and reworded.
fn notes_by_subject(notes: &[Value]) -> Value {
    let entry = |mut note: Value| {
        note["message"].take();
        (format!("{} {}", note["code"], note["columns"]), note)
    };
    notes.iter().cloned().map(entry).collect()
}

/// Compares to nine significant digits, which tolerates rounding differences between platforms.
fn is_close(old: &Number, new: &Number) -> bool {
    let old = old.as_f64().unwrap();
    let new = new.as_f64().unwrap();
    let tolerance = 1e-9 * old.abs().max(new.abs());
    (old - new).abs() <= tolerance.max(1e-12)
}

/// Converts CSV without quoted cells to an array of objects, so that its numbers are compared with a tolerance.
pub(super) fn csv_rows(csv: &[u8]) -> Value {
    let mut lines = str::from_utf8(csv).unwrap().lines();
    let header: Vec<&str> = lines.next().unwrap().split(',').collect();
    let cell = |text: &str| text.parse::<f64>().map_or_else(|_| json!(text), |number| json!(number));
    let row = |line: &str| -> Value { header.iter().copied().zip(line.split(',').map(cell)).collect() };
    lines.map(row).collect()
}

#[test]
fn added_fields_and_rounding_are_accepted() {
    let old = json!({"models": [{"r2": 0.3}]});
    let new = json!({"models": [{"r2": 0.1 + 0.2, "mae": 1.0}], "owner": null});
    assert_preserved(&old, &new, "training");
}

#[test]
fn removed_fields_and_changed_values_are_reported() {
    let old = json!({"error": null, "models": [{"r2": 0.5}], "names": ["a"], "time": 1_800_000_000_000_u64});
    let new = json!({"models": [{"r2": 0.500001}], "names": [], "time": 1_800_000_000_001_u64});
    let expected = [
        "training/error: is gone",
        "training/models/0/r2: was 0.5, is 0.500001",
        "training/names: had 1 items, has 0",
        "training/time: was 1800000000000, is 1800000000001",
    ];
    assert_eq!(differences(&old, &new, "training"), expected);
}

#[test]
fn notes_may_be_added_and_reworded_but_not_removed() {
    let one = json!({"notes": [{"code": "a", "message": "old"}]});
    let two = json!({"notes": [{"code": "b", "message": "new"}, {"code": "a", "message": "new"}]});
    assert_preserved(&one, &two, "dataset");
    assert_eq!(differences(&two, &one, "dataset").len(), 1);
}
