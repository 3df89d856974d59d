//! The text that a person reads: snapshots of the main commands at 80 and 120 columns, short help, and hints that run as
//! printed. `DML_REWRITE=1 cargo test --test programs output::` regenerates the snapshots.

mod hints;
mod replay;

use std::{fmt::Write, fs, path::Path};

use dml_core::rng::uniform;
use serde_json::Value;

use self::replay::Replay;
use crate::{
    help::{assert_snapshot, commands},
    support::cluster::{DML, program},
};

const WIDTHS: [usize; 2] = [80, 120];

struct Printed {
    code: i32,
    out: String,
    err: String,
}

impl Printed {
    /// Asserts success and returns stdout.
    #[track_caller]
    fn done(self) -> String {
        assert_eq!(self.code, 0, "{}\n{}", self.out, self.err);
        self.out
    }
}

/// Runs `dml` with arguments that are separated by spaces, as in a terminal of `width` columns.
fn run_at(width: Option<usize>, directory: &Path, line: &str) -> Printed {
    let mut command = program(DML);
    command.args(line.split_whitespace()).current_dir(directory).env("NO_COLOR", "1");
    let output = command.envs(width.map(|width| ("COLUMNS", width.to_string()))).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Printed { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

fn run(directory: &Path, line: &str) -> Printed {
    run_at(None, directory, line)
}

/// Returns a directory with `houses.csv` and `customers.csv`, which has enough rows for a race.
fn tables() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut csv =
        String::from("customer_id,months_as_customer,monthly_charges,contract,support_calls,churn\n");
    for row in 0..700 {
        let [months, charges, calls] =
            [(1, 72.0), (2, 90.0), (3, 5.0)].map(|(seed, max)| (uniform(seed, row) * max) as u32);
        let contract = ["monthly", "one year", "two years"][row as usize % 3];
        let risk = if contract == "monthly" { 1.0 } else { 0.3 } * (1.0 - f64::from(months) / 72.0);
        let churn = if uniform(4, row) < risk { "Yes" } else { "No" };
        writeln!(csv, "C-{row:05},{months},{},{contract},{calls},{churn}", charges + 20).unwrap();
    }
    fs::write(directory.path().join("customers.csv"), csv).unwrap();
    fs::write(directory.path().join("houses.csv"), include_str!("../../data/houses.csv")).unwrap();
    directory
}

/// Replaces the age of a resource, which ends its line.
fn redact(text: &str) -> String {
    let line = |line: &str| match line.rfind(", ").or(line.rfind("  ")) {
        Some(at) if line.ends_with(" ago") || line.ends_with("just now") => {
            format!("{}[AGE]\n", &line[..at + 2])
        }
        Some(_) | None => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

#[test]
fn the_main_commands_match_snapshots() {
    let directory = tables();
    let here = directory.path();
    let mut snapshots = WIDTHS.map(|_| String::new());
    let mut record = |options: &str, line: &str, redact: fn(&str) -> String| {
        let wide = run(here, &format!("{options} {line}")).done();
        for (width, snapshot) in WIDTHS.into_iter().zip(&mut snapshots) {
            let text = run_at(Some(width), here, &format!("{options} {line}")).done();
            assert!(text.lines().all(|line| line.chars().count() <= width), "{line} at {width}:\n{text}");
            *snapshot += &format!("$ dml {line}\n{}\n", redact(&text));
        }
        let forced = run_at(Some(80), here, &format!("{options} {line} --wide")).done();
        assert_eq!(redact(&forced), redact(&wide), "a pipe gets what --wide shows");
        assert!(!wide.contains("--wide"), "{wide}");
    };
    for line in [
        "train customers.csv --target churn",
        "train houses.csv --target price -m ridge -m gradient_boosting:n_estimators=20",
        "tune houses.csv --target price -m ridge:alpha=1,100,10000 --strategy grid",
        "model show houses-price/ridge",
        "model kinds logistic",
        "dataset show customers",
        "dataset rows houses --limit 3",
    ] {
        record("", line, redact);
    }

    // Ages, nodes and disks decide how wide a column is, so they are fixed before the layout and not redacted after it.
    let list =
        |kind: &str| serde_json::from_str::<Value>(&run(here, &format!("{kind} ls --json")).done()).unwrap();
    let replay = Replay::start([
        ("datasets", list("dataset")),
        ("trainings", list("training")),
        ("models", list("model")),
    ]);
    for line in ["dataset ls", "training ls", "model ls", "cluster", "status"] {
        record(&format!("--cluster {}", replay.url), line, str::to_string);
    }

    for (width, mut snapshot) in WIDTHS.into_iter().zip(snapshots) {
        for line in ["-h", "train -h", "predict -h"] {
            snapshot += &format!("$ dml {line}\n{}\n", run_at(Some(width), here, line).done());
        }
        assert_snapshot(&format!("output-{width}.txt"), &snapshot);
    }
}

#[test]
fn short_help_fits_on_a_screen() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let mut paths = vec![String::new()];
    while let Some(path) = paths.pop() {
        let page = run_at(Some(80), here, &format!("{path} -h")).done();
        assert!(page.lines().count() <= 24 && page.lines().all(|line| line.chars().count() <= 80), "{page}");
        assert!(page.contains(&format!("`dml{path} --help`")), "{page}");
        for command in commands(&run(here, &format!("{path} --help")).done()) {
            assert!(page.split([' ', ',', '\n']).any(|word| word == command), "{command} is not in\n{page}");
            paths.push(format!("{path} {command}"));
        }
    }
}

#[test]
fn help_is_also_a_command() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    for (line, same) in [
        ("help", "--help"),
        ("help train", "train --help"),
        ("--data train help dataset add", "dataset add --help"),
        ("dataset help add", "dataset add --help"),
        ("help help", "--help"),
    ] {
        assert_eq!(run(here, line).done(), run(here, same).done(), "{line}");
    }
    assert_eq!(run(here, "help nothing").code, 2);
    assert!(fs::read_dir(here).unwrap().next().is_none());
}
