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

/// Removes the caller's `DML_*` settings from a command's environment.
pub(crate) fn clean(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DML_")) {
        command.env_remove(name);
    }
    command
}

/// Sends a signal to a child process.
pub(crate) fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}
