//! Transfers against real servers. `tests/transfers/run.sh` starts them and runs these tests.

mod databases;
mod duckdb;
mod objects;
mod proxy;
mod weekly_job;

use std::process::Command;

/// Returns a setting that `run.sh` exports.
fn setting(name: &str) -> String {
    std::env::var(format!("TRANSFERS_{name}")).expect("run this test with tests/transfers/run.sh")
}

/// Returns the path of a file that `run.sh` has created.
fn file(name: &str) -> String {
    format!("{}/{name}", setting("DIRECTORY"))
}

/// Runs a client that does not share DML's code, and returns its output.
fn output_of(command: &mut Command) -> String {
    let output = tokio::task::block_in_place(|| command.output()).unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().into()
}
