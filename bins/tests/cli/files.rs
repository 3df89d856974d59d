//! The files that commands leave on disk, and their permissions.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
};

use rustix::process::Signal;

use super::{RunOutput, dml, program};
use crate::support::{
    checks::until,
    cluster::{DB, DML, Process, TIMEOUT, WORKER},
    signal,
};

fn run(at: &Path, line: &str) -> RunOutput {
    dml(at, &line.split(' ').collect::<Vec<_>>())
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

#[test]
fn interrupted_and_killed_commands_leave_no_partial_output() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    run(at, "dataset add --example penguins").done();
    run(at, "train penguins --target species --model logistic --name m").done();
    run(at, "model get m -o m.dml").done();
    let stop = |kind| {
        let mut command = program(DML, at);
        let mut child =
            command.args(["predict", "m.dml", "-", "-o", "out.csv"]).stdin(Stdio::piped()).spawn().unwrap();
        // Waiting would close the input.
        let _input = child.stdin.take();
        until(TIMEOUT, "the output is open", || files(at, "part").pop().map(drop).ok_or_else(String::new));
        signal(&child, kind);
        child.wait().unwrap().code()
    };
    assert_eq!(stop(Signal::INT), Some(130));
    assert!(files(at, "part").is_empty());

    stop(Signal::KILL);
    run(at, "predict m penguins -o out.csv").done();
    assert!(files(at, "part").is_empty());
}

#[test]
#[ignore = "needs Git"]
fn git_sees_the_users_files_but_no_keys_or_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let git = |arguments: &[&str]| RunOutput::of(program("git", at).args(arguments).output().unwrap()).done();
    git(&["init", "-q"]);
    fs::create_dir(at.join("models")).unwrap();
    for name in [".gitignore", "ignored", "models/face.dml"] {
        fs::write(at.join(name), "/ignored").unwrap();
    }
    for line in [
        "dataset add --example penguins",
        "train penguins --target species --model logistic",
        "cert init --out secrets",
        "cert certify worker --key secrets/cluster.pem --out web[1].pem",
        "snapshot backup",
        "snapshot .",
        "snapshot .",
    ] {
        run(at, line).done();
    }
    let visible = git(&["ls-files", "--others", "--exclude-standard"]);
    assert_eq!(visible, ".gitignore\nmodels/face.dml\nsecrets/ca.pem\n");
}

#[test]
fn log_files_are_private_in_an_open_directory() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let earlier = at.join(format!("{:013}-{:015}.ndjson", 1, 0));
    fs::write(&earlier, "").unwrap();
    fs::set_permissions(&earlier, Permissions::from_mode(0o644)).unwrap();
    let serve = |path: &str, options: &[&str]| {
        Process::serve(path, &[&["--listen", "127.0.0.1:0"], options].concat(), &at.join("stderr"))
    };
    let (_db, join) = serve(DB, &["--data", at.join("data").to_str().unwrap()]);
    let _worker = serve(WORKER, &["--join", &join.to_string(), "--log-dir", at.to_str().unwrap()]);
    until(TIMEOUT, "the worker has logged", || {
        (files(at, "ndjson").len() > 1).then_some(()).ok_or_else(String::new)
    });
    for file in files(at, "ndjson") {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{}", file.display());
    }
}

#[test]
fn two_programs_with_one_name_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("flow.toml"), "name = 'flow'\nsteps.greet.command.shell = 'true'")
        .unwrap();
    let refusal = run(directory.path(), "workflow run flow.toml --allow-exec sh=env,sh").failed(2);
    assert!(refusal.contains("several allowed programs have the name 'sh'"), "{refusal}");
}
