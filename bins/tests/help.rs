//! Snapshot tests of all help pages and the main error messages, so that changes show up in review. The
//! snapshots are in `bins/tests/snapshots`. `DML_REWRITE=1 cargo test --test programs help::` regenerates
//! them.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use crate::support::clean;

pub(crate) const PROGRAMS: [(&str, &str); 3] = [
    ("dml", env!("CARGO_BIN_EXE_dml")),
    ("db", env!("CARGO_BIN_EXE_db")),
    ("worker", env!("CARGO_BIN_EXE_worker")),
];

/// Runs a program in `directory`, isolated from the caller's settings. Returns the exit code, stdout and
/// stderr.
fn run(path: &str, directory: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(path);
    clean(&mut command);
    command.env("NO_COLOR", "1").current_dir(directory).stdin(Stdio::null());
    let output = command.args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[track_caller]
pub(crate) fn assert_snapshot(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("bins/tests/snapshots").join(name);
    if std::env::var_os("DML_REWRITE").is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
    }
    let expected = fs::read_to_string(&path).unwrap_or_default();
    let differs = expected.lines().zip(text.lines()).position(|(expected, now)| expected != now);
    let line = differs.unwrap_or(expected.lines().count().min(text.lines().count()));
    let at = |text: &str| text.lines().nth(line).unwrap_or("(the end)").to_string();
    assert!(
        expected == text,
        "{} line {}:\n  was {}\n  is  {}\nIf this is intended: DML_REWRITE=1 cargo test --test programs -- help:: output::",
        path.display(),
        line + 1,
        at(&expected),
        at(text)
    );
}

/// Returns the subcommands that a help page lists.
pub(crate) fn commands(help: &str) -> Vec<String> {
    let is_list = |section: &&str| {
        section.to_lowercase().lines().next().is_some_and(|line| line.ends_with("commands:"))
    };
    let listed = help.split("\n\n").filter(is_list).flat_map(str::lines);
    // Names are indented by two spaces, and continued descriptions by more.
    let names = listed.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    names.filter_map(|line| line.split_whitespace().next()).map(Into::into).collect()
}

/// Appends the help pages of a command and all its subcommands to `all`.
fn pages(program: (&str, &str), path: &[String], directory: &Path, all: &mut String) {
    let words: Vec<&str> = path.iter().map(String::as_str).chain(["--help"]).collect();
    let (code, help, _) = run(program.1, directory, &words);
    assert_eq!(code, 0, "{words:?}");
    *all += &format!("$ {} {}\n{help}\n", program.0, words.join(" "));
    for command in commands(&help) {
        pages(program, &[path, &[command]].concat(), directory, all);
    }
}

#[test]
fn help_pages_match_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    for program in PROGRAMS {
        let mut all = String::new();
        pages(program, &[], directory.path(), &mut all);
        assert_snapshot(&format!("{}.txt", program.0), &all);
    }
    assert!(fs::read_dir(&directory).unwrap().next().is_none(), "--help creates no files");
}

#[test]
fn error_messages_match_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let penguins = concat!(env!("CARGO_MANIFEST_DIR"), "/data/penguins.csv");
    fs::copy(penguins, here.join("penguins.csv")).unwrap();
    fs::write(here.join("ragged.csv"), "a,b\n1,2\n3\n").unwrap();
    fs::write(here.join("empty.csv"), "").unwrap();
    fs::write(here.join("header.csv"), "a,b\n").unwrap();
    fs::write(here.join("latin.csv"), b"a,b\n1,caf\xe9\n").unwrap();
    fs::write(here.join("constant.csv"), "a,b\n1,2\n2,2\n3,2\n4,2\n5,2\n").unwrap();
    fs::write(here.join("bad.toml"), "clustr = 1\n").unwrap();
    assert_eq!(run(PROGRAMS[0].1, here, &["dataset", "add", "penguins.csv"]).0, 0);
    let cases: [(usize, &str); 33] = [
        (0, "tarin penguins.csv"),
        (0, "train penguins.csv"),
        (0, "train penguins.csv --target specise"),
        (0, "train missing.csv --target a"),
        (0, "train penguins.csv --target species --model forest"),
        (0, "train penguins.csv --target species --model ridge"),
        (0, "train penguins.csv --target species --model logistic:c"),
        (0, "train penguins.csv --target species --model logistic:c=much"),
        (0, "train penguins.csv --target species --model logistic:depth=3"),
        (0, "train penguins.csv --target species --task regression"),
        (0, "train penguins.csv --target species --holdout 2"),
        (0, "train penguins.csv --target species --holdout 0.2 --folds 5"),
        (0, "train penguins.csv --target species --folds 1"),
        (0, "train penguins.csv --target species --features beak"),
        (0, "train penguins.csv --target species --name ../up"),
        (0, "train ragged.csv --target a"),
        (0, "train empty.csv --target a"),
        (0, "train header.csv --target a"),
        (0, "train latin.csv --target a"),
        (0, "train constant.csv --target b"),
        (0, "predict nothing penguins.csv"),
        (0, "dataset show nothing"),
        (0, "training watch nothing"),
        (0, "training cancel nothing"),
        (0, "model download nothing"),
        (0, "model kinds nothing"),
        (0, "token add me --scope read"),
        (0, "dataset ls --limit 0"),
        (0, "dataset show nothing --json"),
        (0, "--cluster http://127.0.0.1:1 dataset ls"),
        (0, "--config bad.toml dataset ls"),
        (1, "--listen 0.0.0.0:7301"),
        (2, "--listen nonsense"),
    ];
    let mut all = String::new();
    for (program, line) in cases {
        let (name, path) = PROGRAMS[program];
        let words: Vec<&str> = line.split(' ').collect();
        let (code, out, err) = run(path, here, &words);
        assert!(code != 0 && out.is_empty(), "{name} {line}: {code}\n{out}{err}");
        // Hints contain the paths of the program and of the directory.
        let err = err.replace(path, name).replace(here.canonicalize().unwrap().to_str().unwrap(), "[DIR]");
        all += &format!("$ {name} {line}\n{err}exit code {code}\n\n");
    }
    assert_snapshot("errors.txt", &all);
}

#[test]
fn every_command_has_a_manual_page() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let (code, out, err) = run(PROGRAMS[0].1, here, &["man", "man1"]);
    assert_eq!(code, 0, "{err}");
    let listed =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("bins/tests/snapshots/dml.txt"));
    let pages: Vec<String> =
        listed.unwrap().lines().filter_map(|line| line.strip_prefix("$ dml").map(Into::into)).collect();
    assert!(pages.len() > 30 && pages.len() == out.lines().count(), "{out}");
    for page in pages {
        let words = page.trim_end_matches("--help").split_whitespace();
        let name = std::iter::once("dml").chain(words).collect::<Vec<_>>().join("-");
        let text = fs::read_to_string(here.join("man1").join(format!("{name}.1"))).unwrap();
        assert!(text.contains(".SH NAME") && text.contains(".SH SYNOPSIS"), "{name}: {text}");
    }
    let train = fs::read_to_string(here.join("man1/dml-train.1")).unwrap();
    assert!(train.contains("target") && train.contains("random_forest"), "the page has options and examples");
}
