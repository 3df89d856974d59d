//! The latest release's error codes still exist, with their statuses.
//!
//! This checks the tables in the manual, which `tests/it/reference.rs` generates from the source.

use std::{collections::BTreeMap, fs};

use super::{compare::assert_none, fixtures::interface};

#[test]
fn every_error_code_exists() {
    let manual =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/errors.md")).unwrap();
    let documented: BTreeMap<&str, &str> = manual.lines().filter_map(parse_row).collect();
    let mut problems = Vec::new();
    for line in interface("error-codes.txt").lines() {
        let (code, statuses) = line.split_once(' ').unwrap();
        for status in statuses.split(' ') {
            if !documented.get(code).is_some_and(|statuses| statuses.contains(status)) {
                problems.push(format!("error {code}: status {status} is gone"));
            }
        }
    }
    assert_none(&problems);
}

/// Returns the code and the statuses in a row of an error table.
fn parse_row(line: &str) -> Option<(&str, &str)> {
    let (code, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
    let (statuses, _) = rest.split_once(" |")?;
    statuses.starts_with(|first: char| first.is_ascii_digit()).then_some((code, statuses))
}
