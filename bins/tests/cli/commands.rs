//! Command steps whose worker is killed.

use std::{fs, path::Path, time::Duration};

use super::program;
use crate::support::checks::until;

const WORKFLOW: &str = r#"
name = "orphan"
params.file = { type = "string" }
steps.wait.command.shell = 'sleep 600 & echo $! $PWD > "$DML_PARAM_FILE"; wait'
"#;

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    until(Duration::from_secs(120), what, || holds().then_some(()).ok_or_else(String::new));
}

#[test]
fn a_command_does_not_outlive_a_killed_worker() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("w.toml"), WORKFLOW).unwrap();
    let file = at.join("started");
    let param = format!("file={}", file.display());
    let mut dml = program(env!("CARGO_BIN_EXE_dml"), at);
    let mut dml =
        dml.args(["workflow", "run", "w.toml", "--allow-exec", "sh", "--param", &param]).spawn().unwrap();
    wait_until("the script has started", || fs::read_to_string(&file).is_ok_and(|line| line.ends_with('\n')));
    let line = fs::read_to_string(&file).unwrap();
    let (pid, scratch) = line.trim_end().split_once(' ').unwrap();
    // The watchdog starts just after the script, and has the script's directory among its arguments.
    wait_until("the watchdog has started", || {
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut commands =
            processes.filter_map(|entry| fs::read_to_string(entry.path().join("cmdline")).ok());
        commands.any(|command| command.contains(scratch))
    });
    dml.kill().unwrap();
    dml.wait().unwrap();
    wait_until("the script is dead and its directory is removed", || {
        let is_alive =
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z"));
        !is_alive && !Path::new(scratch).exists()
    });
}
