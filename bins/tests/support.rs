//! Helpers shared by the tests of the programs.

pub(crate) mod checks;
pub(crate) mod cluster;
pub(crate) mod http;

use std::{
    io::Write,
    process::{Child, Command},
};

use rustix::process::{Pid, Signal, kill_process};

/// Prints a line to stderr, bypassing the test harness's output capture.
pub(crate) fn eprint_uncaptured(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Removes the caller's `DML_*`, `AWS_*` and proxy settings from a command's environment, and keeps the command away
/// from the caller's AWS profiles, the instance metadata service and Amazon's endpoints.
pub(crate) fn clean(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_ascii_uppercase();
        if upper.starts_with("DML_") || upper.starts_with("AWS_") || upper.ends_with("_PROXY") {
            command.env_remove(name);
        }
    }
    command.envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ])
}

/// Sends a signal to a child process.
pub(crate) fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}
