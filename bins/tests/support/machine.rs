//! A machine that has only the `dml` program and a working directory.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::{
    checks::until,
    clean,
    cluster::{DML, Process},
    eprint_uncaptured,
};

/// Time limit for a machine to start or to stop, or for the cluster to notice it.
pub(crate) const LIMIT: Duration = Duration::from_secs(90);

pub(crate) struct Machine<'a> {
    directory: tempfile::TempDir,
    program: Box<dyn Fn() -> Command + 'a>,
    pub(crate) process: Option<Process>,
}

impl<'a> Machine<'a> {
    /// Returns a machine that listens on loopback, on any ports.
    pub(crate) fn local() -> Self {
        Self::new(|| {
            let mut command = Command::new(DML);
            clean(&mut command).env("DML_LISTEN", "127.0.0.1:0");
            command
        })
    }

    pub(crate) fn new(program: impl Fn() -> Command + 'a) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), program: Box::new(program), process: None }
    }

    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the command for a line of arguments, which may start with `dml`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = (self.program)();
        command.args(line.trim().trim_start_matches("dml ").split(' '));
        command.current_dir(&self.directory).stdin(Stdio::null()).env("DML_SLOTS", "1");
        command
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    /// Asserts that a command fails, with this text in its error.
    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, cause: &str) {
        let output = self.command(line).output().unwrap();
        assert!(!output.status.success() && stderr(&output).contains(cause), "{line}: {}", stderr(&output));
    }

    /// Waits until a command fails, with this text in its error.
    #[track_caller]
    pub(crate) fn wait_until_refused(&self, line: &str, cause: &str) {
        until(LIMIT, line, || {
            let output = self.command(line).output().unwrap();
            (!output.status.success() && stderr(&output).contains(cause)).then_some(()).ok_or(stderr(&output))
        });
    }

    /// Returns the ID under which the cluster lists this machine.
    pub(crate) fn id(&self) -> String {
        self.saved()["name"].as_str().unwrap().into()
    }

    /// Starts a command that keeps running, and returns what it prints first.
    pub(crate) fn serve(&mut self, line: &str) -> String {
        let [out, log] = ["out", "log"].map(|name| File::create(self.path(name)).unwrap());
        let mut process = Process(self.command(line).stdout(out).stderr(log).spawn().unwrap());
        let printed = || fs::read_to_string(self.path("out")).unwrap();
        until(LIMIT, line, || {
            assert!(process.0.try_wait().unwrap().is_none(), "{line} has ended");
            // A greeting's last line follows an empty one, or closes a document, and is written separately.
            let text = printed();
            let end = if text.starts_with('{') { "\n}\n" } else { "\n" };
            if text.ends_with(end) && !text.ends_with("\n\n") { Ok(()) } else { Err("no output".into()) }
        });
        let text = printed();
        self.process = Some(process);
        text
    }

    /// Stops the running command with a signal.
    pub(crate) fn stop(&mut self) {
        self.process.as_ref().unwrap().terminate();
        self.wait_for_exit();
    }

    /// Returns what the running command has printed to stderr.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    pub(crate) fn wait_for_log(&self, text: &str) {
        until(LIMIT, text, || self.log().contains(text).then_some(()).ok_or_else(|| self.log()));
    }

    /// Asserts that the running command ends by itself, and succeeds.
    pub(crate) fn wait_for_exit(&mut self) {
        let mut process = self.process.take().unwrap();
        until(LIMIT, "the machine stops", || process.0.try_wait().unwrap().map(drop).ok_or("running".into()));
        assert!(process.0.wait().unwrap().success());
    }

    /// Waits until the cluster has exactly these numbers of active db nodes and workers.
    pub(crate) fn wait_for_nodes(&self, dbs: usize, workers: usize) -> Duration {
        until(LIMIT, "the nodes are active", || {
            let output = self.command("cluster --json").output().unwrap();
            let document: Value = serde_json::from_slice(&output.stdout).map_err(|_| stderr(&output))?;
            let nodes = document["items"].as_array().unwrap();
            let count =
                |role| nodes.iter().filter(|node| node["role"] == role && node["active"] == true).count();
            if (count("db"), count("worker")) == (dbs, workers) { Ok(()) } else { Err(document.to_string()) }
        })
    }

    /// Waits until the machine has saved this many workers.
    pub(crate) fn wait_for_addresses(&self, workers: usize) {
        until(LIMIT, "the addresses are saved", || {
            let saved = self.saved();
            if saved["workers"].as_array().unwrap().len() >= workers {
                Ok(())
            } else {
                Err(saved.to_string())
            }
        });
    }

    pub(crate) fn saved(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path(".dml/machine/machine.json")).unwrap()).unwrap()
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            eprint_uncaptured(&fs::read_to_string(self.path("log")).unwrap_or_default());
        }
    }
}

/// Returns the line of `text` that starts with `start`.
pub(crate) fn line<'a>(text: &'a str, start: &str) -> &'a str {
    text.lines().map(str::trim).find(|line| line.starts_with(start)).unwrap_or_else(|| panic!("{text}"))
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
