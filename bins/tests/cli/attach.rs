//! Commands that use one data directory at the same time.

#[cfg(unix)]
use std::os::unix::{
    fs::PermissionsExt,
    net::{UnixListener, UnixStream},
};
use std::{
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::SocketAddr,
    path::Path,
    process::{Child, Stdio},
    thread,
    time::Duration,
};

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{
    PENGUINS, RunOutput, Server,
    deployments::{assert_contains, run},
    dml_with_stdin, program,
};
#[cfg(unix)]
use crate::support::signal;
use crate::support::{checks::until, http, terminate};

const DML: &str = env!("CARGO_BIN_EXE_dml");
const TIMEOUT: Duration = Duration::from_secs(120);
const GREETING: &str = "name = 'flow'\nsteps.greet.command.shell = 'echo hello'\n";
const TABLE: &[u8] = include_bytes!("../../../data/penguins.csv");

/// A command that lasts at least until its standard input is closed. It is killed on drop.
struct Command(Child);

impl Command {
    fn start(at: &Path, line: &str) -> Self {
        Self(program(DML, at).args(line.split(' ')).stdin(Stdio::piped()).spawn().unwrap())
    }

    /// Starts a command that holds the directory while it waits for a table.
    fn holder(at: &Path) -> Self {
        let command = Self::start(at, "dataset add - --name late");
        await_holder(at, &command.0);
        command
    }

    fn feed(&mut self, input: &[u8]) {
        self.0.stdin.take().unwrap().write_all(input).unwrap();
    }

    fn await_line(&mut self, part: &str) {
        let mut lines = BufReader::with_capacity(1, self.0.stderr.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains(part)), "no line with {part:?}");
    }

    fn finish(mut self) -> RunOutput {
        drop(self.0.stdin.take());
        let out = io::read_to_string(self.0.stdout.take().unwrap()).unwrap();
        let err = io::read_to_string(self.0.stderr.take().unwrap()).unwrap();
        RunOutput { code: self.0.wait().unwrap().code().unwrap(), out, err }
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn up(at: &Path, options: &[&str]) -> Server {
    Server::start(DML, at, &[&["up", "--listen", "127.0.0.1:0"], options].concat())
}

fn profile(at: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(at.join(".dml/endpoint/holder.json")).ok()?).ok()
}

fn is_holder(at: &Path, process: &Child) -> bool {
    profile(at).is_some_and(|profile| profile["pid"] == process.id())
}

fn await_holder(at: &Path, process: &Child) {
    until(TIMEOUT, "the process holds the directory", || {
        is_holder(at, process).then_some(()).ok_or(format!("{:?}", profile(at)))
    });
}

fn count(at: &Path, line: &str) -> usize {
    run(at, &format!("--json {line}")).json()["items"].as_array().unwrap().len()
}

fn train(n: usize) -> String {
    format!("train - --json --target species --name t{n} --model gradient_boosting:n_estimators={}", 100 + n)
}

fn digest(training: Value) -> String {
    training["models"][0]["digest"].as_str().unwrap().into()
}

#[test]
fn eight_trainings_at_once_all_succeed() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let mut commands: Vec<_> = (0..8).map(|n| Command::start(at, &train(n))).collect();
    commands.iter_mut().for_each(|command| command.feed(TABLE));
    for command in commands {
        assert_eq!(command.finish().json()["state"], "succeeded");
    }
    assert_eq!((count(at, "training ls"), count(at, "dataset ls")), (8, 1));
    assert!(!at.join(".dml/endpoint").exists());
}

#[test]
fn seven_trainings_succeed_after_the_eighth_is_killed_while_it_holds_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let mut commands: Vec<_> = (0..8).map(|n| (n, Command::start(at, &train(n)))).collect();
    until(TIMEOUT, "a command holds the directory", || profile(at).map(drop).ok_or("none".into()));
    let holder = commands.remove(commands.iter().position(|(_, command)| is_holder(at, &command.0)).unwrap());
    commands.iter_mut().for_each(|(_, command)| command.feed(TABLE));
    commands.iter_mut().for_each(|(_, command)| command.await_line("dataset stdin"));
    drop(holder);
    let digests: Vec<_> =
        commands.into_iter().map(|(n, command)| (n, digest(command.finish().json()))).collect();

    let elsewhere = tempfile::tempdir().unwrap();
    let (n, expected) = &digests[6];
    let mut alone = Command::start(elsewhere.path(), &train(*n));
    alone.feed(TABLE);
    assert_eq!(&digest(alone.finish().json()), expected);
}

#[cfg(unix)]
#[test]
fn the_endpoint_is_private_at_any_depth_and_a_stale_one_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let at = &directory.path().join("deep".repeat(50));
    fs::create_dir_all(at.join(".dml")).unwrap();
    fs::set_permissions(at.join(".dml"), fs::Permissions::from_mode(0o755)).unwrap();
    let data = format!("--data {}", at.join(".dml").display());
    for _ in 0..2 {
        let holder = Command::start(at, &format!("{data} dataset add -"));
        await_holder(at, &holder.0);
        assert_eq!(fs::metadata(at.join(".dml/endpoint")).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(count(at, &format!("{data} dataset ls")), 0);
        run(at, "status").done();
    }
}

#[test]
fn an_early_refusal_reaches_an_attached_command() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let _holder = Command::holder(at);
    fs::write(at.join("large"), vec![b'x'; 8 << 20]).unwrap();
    assert_contains(&run(at, "file put large ../a").failed(4), &["is not valid"]);
}

/// Puts a relay in front of the holder. It passes on `bytes` of the response to a request that starts with `request`,
/// and then kills the holder.
#[cfg(unix)]
fn kill_during(at: &Path, holder: &Child, request: &'static str, bytes: u64) {
    let mut profile = profile(at).unwrap();
    let socket = |id: u64| at.join(format!(".dml/endpoint/{id:08x}.sock"));
    let id = profile["id"].as_u64().unwrap();
    let real = socket(id);
    let listener = UnixListener::bind(socket(id ^ 1)).unwrap();
    profile["id"] = (id ^ 1).into();
    fs::write(at.join(".dml/endpoint/holder.json"), profile.to_string()).unwrap();
    let pid = Pid::from_child(holder);
    thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let mut server = UnixStream::connect(&real).unwrap();
            let mut start = vec![0; request.len()];
            client.read_exact(&mut start).unwrap();
            server.write_all(&start).unwrap();
            let mut requests = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut requests.0, &mut requests.1));
            if start != request.as_bytes() {
                let _ = io::copy(&mut server, &mut client);
                continue;
            }
            io::copy(&mut (&server).take(bytes), &mut client).unwrap();
            kill_process(pid, Signal::KILL).unwrap();
            drop(listener);
            return client.shutdown(std::net::Shutdown::Both).unwrap();
        }
    });
}

#[cfg(unix)]
#[test]
fn a_write_whose_response_is_lost_takes_effect_once() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let mut holder = Command::holder(at);
    kill_during(at, &holder.0, "PUT /v1/files", 1);
    dml_with_stdin(at, &["file", "put", "-", "notes"], b"one").done();
    assert!(!holder.0.wait().unwrap().success());
    assert_eq!(count(at, "file versions notes"), 1);
    assert_eq!(run(at, "file get notes -o -").done(), "one");
}

#[cfg(unix)]
#[test]
fn a_download_continues_after_the_holder_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let content: String = (0..200_000).map(|n| format!("{n}\n")).collect();
    dml_with_stdin(at, &["file", "put", "-", "numbers"], content.as_bytes()).done();
    let mut holder = Command::holder(at);
    kill_during(at, &holder.0, "GET /v1/files/numbers", 100_000);
    assert!(run(at, "file get numbers -o -").done() == content);
    assert!(!holder.0.wait().unwrap().success());
}

#[test]
fn a_holder_waits_for_an_upload_that_cannot_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let mut holder = Command::holder(at);
    let mut upload = Command::start(at, "file put - large");
    // This exceeds all buffers, so the holder is reading when it returns.
    upload.0.stdin.as_mut().unwrap().write_all(&vec![b'x'; 40 << 20]).unwrap();
    holder.feed(TABLE);
    holder.await_line("waiting for the upload");
    upload.finish().done();
    holder.finish().done();
    assert_eq!(run(at, "file get large -o -").done().len(), 40 << 20);
}

#[cfg(unix)]
#[test]
fn a_training_hands_the_directory_to_processes_that_need_it() {
    for up in ["up", "up --share"] {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        let mut training = Command::start(at, &format!("{} --require-label gpu", train(0)));
        training.feed(TABLE);
        await_holder(at, &training.0);
        until(TIMEOUT, "the training exists", || {
            (count(at, "training ls") == 1).then_some(()).ok_or("no".into())
        });
        fs::write(at.join("flow.toml"), GREETING).unwrap();
        run(at, "workflow run flow.toml --allow-exec sh").done();

        let server = Command::start(at, &format!("{up} --listen 127.0.0.1:0 --label gpu"));
        await_holder(at, &server.0);
        assert_eq!(training.finish().json()["state"], "succeeded", "{up}");
    }
}

#[cfg(unix)]
#[test]
fn a_command_does_not_attach_to_other_programs_of_the_same_names() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("flow.toml"), GREETING).unwrap();
    let _server = up(at, &["--allow-exec", "sh,a=/bin/sh,b=/usr/bin/sh"]);
    let refusal = run(at, "workflow run flow.toml --allow-exec sh,b=/bin/sh,a=/usr/bin/sh").failed(1);
    assert_contains(&refusal, &["a=/bin/sh", "b=/usr/bin/sh"]);
    run(at, "workflow run flow.toml --allow-exec b=/usr/bin/sh,a=/bin/sh,sh").done();
}

#[cfg(unix)]
#[test]
fn steps_never_get_the_permissions_of_another_process() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("flow.toml"), GREETING).unwrap();
    let server = up(at, &["--allow-exec", "sh"]);
    assert_contains(&run(at, "workflow run flow.toml").failed(1), &["with --allow-exec sh", &server.url]);
    assert_eq!(count(at, "run ls"), 0);
    run(at, "workflow run flow.toml --allow-exec sh").done();
    drop(server);

    let _server = up(at, &[]);
    assert_contains(&run(at, "workflow run flow.toml --allow-exec sh").failed(1), &["without --connections"]);
    assert_contains(&run(at, "workflow run flow.toml").err, &["no worker may run 'sh'"]);
}

#[test]
fn a_second_server_relays_and_takes_over() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let first = up(at, &[]);
    assert_contains(
        &run(at, "up --listen 127.0.0.1:0 --workers 2").failed(1),
        &["without --workers 2", &first.url],
    );
    let second = up(at, &[]);
    let mut third = up(at, &[]);
    run(at, &format!("--cluster {} train {PENGUINS} -t species --model gaussian_nb", second.url)).done();
    let address: SocketAddr = second.url.trim_start_matches("http://").parse().unwrap();
    assert_eq!(http::send(address, "GET", "/", "text/plain", b"", TIMEOUT).unwrap().0, 200);
    terminate(&third.child);
    assert!(third.child.wait().unwrap().success());

    #[cfg(unix)]
    signal(&first.child, Signal::INT);
    #[cfg(windows)]
    terminate(&first.child);
    await_holder(at, &second.child);
    assert_eq!(count(at, &format!("--cluster {} training ls", second.url)), 1);
    assert_eq!(count(at, "training ls"), 1);
}

#[test]
fn a_server_with_certificates_admits_commands_but_no_open_server() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    run(at, "cert init --out keys").done();
    let server = Command::start(at, "up --listen 127.0.0.1:0 --identity keys/cluster.pem");
    await_holder(at, &server.0);
    run(at, &format!("dataset add {PENGUINS}")).done();
    assert_contains(&run(at, "up --listen 127.0.0.1:0").failed(1), &["authentication"]);
}

#[cfg(unix)]
#[test]
fn a_holder_that_cannot_answer_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let db = Server::start(env!("CARGO_BIN_EXE_db"), at, &["--data", ".dml", "--listen", "127.0.0.1:0"]);
    assert_contains(&run(at, "dataset ls").failed(1), &["another process uses", "--cluster"]);
    drop(db);

    let holder = Command::holder(at);
    signal(&holder.0, Signal::STOP);
    assert_contains(&run(at, "dataset ls").failed(1), &[&format!("process {}", holder.0.id()), "suspended"]);
}
