//! Finding and stopping DuckDB's process, with shell scripts in its place.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::support::{clean, signal};

/// Returns a command that runs a query with the program `bin/duckdb` in the directory.
fn query(directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dml"));
    clean(&mut command)
        .args(["--data", "data", "dataset", "sql", "select 1", "--engine", "duckdb"])
        .current_dir(directory)
        .env("DML_DUCKDB", "bin/duckdb")
        .env("TMPDIR", directory)
        .stdin(Stdio::null());
    command
}

fn failure(directory: &Path) -> String {
    let output = query(directory).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr).unwrap()
}

fn install(path: &Path, script: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(60));
        sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_missing_program_is_reported_with_its_package() {
    let error = failure(tempfile::tempdir().unwrap().path());
    assert!(error.contains("pip install duckdb-cli"), "{error}");
}

#[test]
fn the_wheels_program_runs_without_its_launcher_or_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    install(&at.join("bin/duckdb"), "# from duckdb_cli.__main__ import main");
    install(&at.join("lib/python3.12/site-packages/duckdb_cli/duckdb"), "echo \"packaged[$DML_DUCKDB]\" >&2");
    let error = failure(at);
    assert!(error.contains("packaged[]"), "{error}");
}

#[test]
fn the_process_and_its_files_do_not_outlive_the_worker() {
    for stop in [Signal::INT, Signal::KILL] {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        install(
            &at.join("bin/duckdb"),
            "read -r line; echo $$ >pid; pwd >../scratch; /bin/mv pid ..; exec /bin/sleep 120",
        );
        let mut dml = query(at).stderr(Stdio::null()).spawn().unwrap();
        wait_until(|| at.join("pid").exists());
        signal(&dml, stop);
        dml.wait().unwrap();
        let read = |name: &str| fs::read_to_string(at.join(name)).unwrap().trim().to_owned();
        // A zombie has no command line.
        wait_until(|| fs::read(format!("/proc/{}/cmdline", read("pid"))).unwrap_or_default().is_empty());
        wait_until(|| !Path::new(&read("scratch")).exists());
    }
}
