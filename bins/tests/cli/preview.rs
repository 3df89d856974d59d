//! `dml dataset preview`, and the messages that point to it.

use std::{fs, path::Path};

use super::{RunOutput, dml, dml_with_stdin, program};

const REPORT: &str = "Sales of the year, by region, as the shops reported them to the head office in January\n\n\
    region;units;price;a remark that is much longer than the others;manager of the region;deputy of the manager;code\n\
    North;3;1,5;none;Ann;Bo;x\nSouth;4;2,5;none;Cy;Di;y\nEast;5;3,5;late;Ed;Flo;z\n\nSource: the shops\n";

fn preview_in_80_columns(directory: &Path, arguments: &[&str]) -> RunOutput {
    let mut command = program(env!("CARGO_BIN_EXE_dml"), directory);
    RunOutput::of(command.env("COLUMNS", "80").args(["dataset", "preview"]).args(arguments).output().unwrap())
}

#[cfg(unix)]
#[test]
fn a_preview_fits_the_terminal_stores_nothing_and_prints_a_command_that_works() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::write(here.join("my report.csv"), REPORT).unwrap();
    let options = ["my report.csv", "--type", "manager of the region=category", "--missing", "-1"];
    let shown = preview_in_80_columns(here, &options).done();
    assert_eq!(fs::read_dir(here).unwrap().count(), 1);
    for start in
        ["    1  above    Sales of", "    3  header   region  units", "    6  row      East", "    8  below"]
    {
        assert!(shown.lines().any(|line| line.starts_with(start)), "{start} in\n{shown}");
    }
    // The command starts with the path of the program.
    assert!(shown.lines().all(|line| line.chars().count() <= 80 || line.contains("dataset add")), "{shown}");

    let command = shown.split("\n\n").find_map(|section| section.split_once("options.\n")).unwrap().1;
    let printed =
        RunOutput::of(program("sh", here).args(["-c", &format!("{command} --json")]).output().unwrap());
    let typed = dml(here, &[&["dataset", "add", "--json"], &options[..]].concat());
    assert_eq!(printed.json()["id"], typed.json()["id"]);

    let piped = dml_with_stdin(here, &["dataset", "preview", "-", "--json"], REPORT.as_bytes()).json();
    assert_eq!(piped, dml(here, &["dataset", "preview", "my report.csv", "--json"]).json());
    assert_eq!(piped["options"]["skip_rows"][0], "2");
}

#[test]
fn an_upload_in_doubt_points_to_the_preview_which_shows_the_fault() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    fs::write(here.join("report.csv"), REPORT).unwrap();
    fs::write(here.join("clean.csv"), "x,y\n1,2\n3,5\n").unwrap();
    fs::write(here.join("ragged.csv"), "x,y\n1,2\n3,4\n5,6,7,8\n9,10\n11,12\n").unwrap();
    assert!(dml(here, &["dataset", "add", "report.csv"]).err.contains("dataset preview report.csv`"));
    assert!(!dml(here, &["dataset", "add", "clean.csv"]).err.contains("preview"));
    assert!(dml(here, &["dataset", "add", "ragged.csv"]).failed(4).contains("dataset preview ragged.csv`"));

    let shown = preview_in_80_columns(here, &["ragged.csv"]);
    assert!(shown.code == 4 && shown.err.contains("(line 4)"), "{}", shown.err);
    assert!(shown.out.contains("    4  ERROR    5   6   7  8\n"), "{}", shown.out);
    assert!(preview_in_80_columns(here, &["absent.csv"]).failed(3).contains("absent.csv"));
}
