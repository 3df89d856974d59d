//! Ends a process group whose worker has died, so that it does not compute on without a time limit.

use std::{ffi::OsStr, path::Path, process::Stdio};

use tokio::process::{Child, ChildStdin, Command};

use super::ProcessGroup;

/// Waits for the end of its input, kills the process group `$1`, runs the arguments after `$2`, and removes `$2`.
const SCRIPT: &str =
    r#"read -r _; kill -s KILL -- "-$1"; directory=$2; shift 2; "$@"; rm -rf -- "$directory""#;

/// A shell that reads a pipe which only this process holds open. The kernel closes the pipe however this process ends.
pub struct Watchdog {
    /// Fields are dropped in order, so the shell is killed before it can see the pipe close.
    _shell: Child,
    _pipe: Option<ChildStdin>,
}

impl Watchdog {
    /// Watches over a process group, which works in `directory`. `cleanup` is a further command to run, or empty.
    /// Returns `None` on a system without a shell, and on Windows, which ends the group itself.
    pub fn start(group: &ProcessGroup, directory: &Path, cleanup: &[&OsStr]) -> Option<Self> {
        if cfg!(windows) {
            return None;
        }
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", SCRIPT, "dml-watchdog"])
            .arg(group.leader().to_string())
            .arg(directory)
            .args(cleanup);
        // In a group of its own, it survives a signal to the worker's group.
        #[cfg(unix)]
        shell.process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let started = shell.spawn().inspect_err(|error| tracing::warn!(%error, "cannot start a watchdog"));
        let mut shell = started.ok()?;
        Some(Self { _pipe: shell.stdin.take(), _shell: shell })
    }
}
