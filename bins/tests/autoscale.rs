//! `dml autoscale` with local processes. The scripts in `deploy/tests` run it against Swarm and Kubernetes.

use std::{
    fs::{self, File},
    net::SocketAddr,
    time::Duration,
};

use dml_net::view::{BacklogView, Role, RunState, RunView};
use serde_json::{Value, json};

use crate::{
    deployments::{call, get},
    ledger::worker,
    support::{
        checks::{nodes, until},
        cluster::{DML, DbCluster, Process, program, upload},
        http,
    },
};

const TIMEOUT: Duration = Duration::from_secs(180);

/// Three db nodes, a worker that serves the API, and an autoscaler whose workers each run one shell step at a time.
struct Fixture {
    autoscaler: Process,
    api: SocketAddr,
    _worker: Process,
    cluster: DbCluster,
}

impl Fixture {
    fn start() -> Self {
        let cluster = DbCluster::start();
        let (api_worker, api) = worker(&cluster);
        let mut command = program(DML);
        command.args(["--json", "--cluster", &api.to_string(), "autoscale", "local"]);
        command.args("--min 0 --max 3 --label pool".split(' '));
        command.args("--scale-up-after 1s --scale-down-after 2s --scale-down-every 1s".split(' '));
        command
            .args("-- --slots 1 --step-slots 1 --allow-exec sh --join".split(' '))
            .arg(cluster.dbs[0].to_string());
        command.stdout(File::create(cluster.path("changes")).unwrap());
        command.stderr(File::create(cluster.path("autoscaler.log")).unwrap());
        Self { autoscaler: Process(command.spawn().unwrap()), api, _worker: api_worker, cluster }
    }

    /// Starts a run whose items last until [`Self::finish`], and fail if they are interrupted.
    fn submit(&self, items: usize) -> String {
        let source = format!(
            "name = 'w'\n[steps.a]\nfor_each = {:?}\nat_most_once = true\ncommand.args = [{:?}]\n\
             command.shell = 'touch \"$1.$DML_ITEM\"; until [ -e \"$1\" ]; do sleep 0.1; done'",
            Vec::from_iter(0..items),
            self.cluster.path("gate"),
        );
        call::<RunView>(self.api, "POST", "/v1/runs", json!({ "source": source })).summary.id
    }

    fn finish(&self, run: &str) {
        fs::write(self.cluster.path("gate"), "").unwrap();
        until(TIMEOUT, "the run succeeds", || {
            let run: RunView = get(self.api, &format!("/v1/runs/{run}"));
            assert_ne!(run.summary.state, RunState::Failed, "{run:#?}");
            (run.summary.state == RunState::Succeeded).then_some(()).ok_or(format!("{run:?}"))
        });
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path(name)).unwrap()
    }

    fn wait_for(&self, what: &str, condition: impl Fn() -> bool) {
        until(TIMEOUT, what, || condition().then_some(()).ok_or_else(|| self.read("autoscaler.log")));
    }

    fn has_begun(&self, item: usize) -> bool {
        self.cluster.path(&format!("gate.{item}")).exists()
    }

    /// Returns the number of workers in a state, apart from the one that serves the API.
    fn workers(&self, state: &str) -> usize {
        let workers = nodes(self.api).unwrap().into_iter().filter(|node| node.role == Role::Worker);
        workers.filter(|node| node.state == state && node.address != Some(self.api.to_string())).count()
    }
}

impl Drop for Fixture {
    /// Ends the steps of a failed test, for which their workers would wait.
    fn drop(&mut self) {
        let _ = fs::write(self.cluster.path("gate"), "");
    }
}

#[test]
fn a_backlog_adds_workers_up_to_the_maximum_and_they_leave_one_by_one() {
    let fixture = Fixture::start();
    let run = fixture.submit(5);
    fixture.wait_for("three items run", || (0..3).all(|item| fixture.has_begun(item)));
    fixture.finish(&run);
    fixture.wait_for("the workers leave", || fixture.workers("left") == 3);
    fixture.wait_for("every change is printed", || fixture.read("changes").lines().count() >= 5);
    let size = |line: &str| serde_json::from_str::<Value>(line).unwrap()["to"].as_u64().unwrap();
    assert_eq!(Vec::from_iter(fixture.read("changes").lines().map(size)), [1, 3, 2, 1, 0]);
    assert_eq!(fixture.workers("active"), 0);
}

#[test]
fn every_db_node_reports_the_whole_backlog_and_exports_its_own_share() {
    let cluster = DbCluster::start();
    let (_worker, api) = worker(&cluster);
    upload(api, 1, TIMEOUT).unwrap();
    let training = json!({ "dataset": "t1", "target": "class", "requires": { "labels": ["gpu"] } });
    call::<Value>(api, "POST", "/v1/trainings", training);
    call::<Value>(api, "POST", "/v1/runs", json!({ "source": "name = 'w'\nsteps.a.command.shell = 'true'" }));
    let metrics = |db| {
        String::from_utf8(http::send(db, "GET", "/metrics", "text/plain", &[], TIMEOUT).unwrap().1).unwrap()
    };
    until(TIMEOUT, "the job and the step are counted once", || {
        for db in cluster.dbs {
            let pool = json!({ "labels": [], "only_labeled": false });
            let backlog: BacklogView = call(db, "POST", "/v1/backlog/cluster", pool);
            let waiting = Vec::from_iter(backlog.classes.iter().map(|class| class.waiting));
            (backlog.is_complete && waiting == [1, 1]).then_some(()).ok_or(format!("{db}: {backlog:?}"))?;
        }
        let pages = cluster.dbs.map(metrics).concat();
        let series = [
            r#"dml_backlog_waiting{kind="job",labels="gpu",slots="1",memory="0",capabilities=""} 1"#,
            r#"dml_backlog_waiting{kind="step",labels="",slots="1",memory="0",capabilities="program=sh"} 1"#,
        ];
        series.iter().all(|line| pages.matches(line).count() == 1).then_some(()).ok_or(pages)
    });
}

#[test]
fn a_worker_that_is_removed_finishes_its_step() {
    let mut fixture = Fixture::start();
    let run = fixture.submit(1);
    fixture.wait_for("the item runs", || fixture.has_begun(0));
    fixture.autoscaler.terminate();
    fixture.wait_for("the worker drains", || fixture.read("autoscaler.log").contains("draining"));
    // A worker that does not drain interrupts its steps after 5 s.
    std::thread::sleep(Duration::from_secs(6));
    fixture.finish(&run);
    assert!(fixture.autoscaler.0.wait().unwrap().success());
    fixture.wait_for("the worker has left", || fixture.workers("left") == 1);
}

#[test]
fn workers_do_not_outlive_a_killed_autoscaler() {
    let mut fixture = Fixture::start();
    let run = fixture.submit(1);
    fixture.wait_for("the item runs", || fixture.has_begun(0));
    fixture.autoscaler.0.kill().unwrap();
    fixture.finish(&run);
    fixture.wait_for("the worker has left", || fixture.workers("left") == 1);
}

#[test]
fn mistakes_end_the_command_with_a_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = "--cluster 127.0.0.1:1";
    for (arguments, code, expected) in [
        ("local --max 2".to_string(), 2, "--cluster"),
        (format!("local {cluster} --min 3 --max 2"), 2, "--min 3 is above --max 2"),
        (format!("local {cluster} --max 2 --scale-down-after 5"), 2, "such as 30s or 5m"),
        (format!("local {cluster} --max 2 --worker-program ./missing"), 2, "cannot run ./missing"),
        (format!("local {cluster} --max 2 -- --no-such-option"), 2, "worker --help"),
        (
            format!("swarm s {cluster} --max 2 --docker-host unix://missing"),
            5,
            "cannot reach Docker at missing",
        ),
        (format!("swarm s {cluster} --max 2 --docker-host ssh://manager"), 2, "expected unix://PATH"),
        (format!("kubernetes d {cluster} --max 2"), 2, "kubectl proxy"),
        (format!("kubernetes d {cluster} --max 2 --server 127.0.0.1:1"), 2, "is not a URL"),
        (format!("kubernetes d {cluster} --max 2 --server http://127.0.0.1:1"), 5, "cannot reach Kubernetes"),
        (
            format!("kubernetes d {cluster} --max 2 --server http://127.0.0.1:1 --server-token-file t"),
            2,
            "over TLS",
        ),
    ] {
        let mut command = program(DML);
        command.current_dir(&directory).env_remove("KUBERNETES_SERVICE_HOST");
        let output = command.arg("autoscale").args(arguments.split(' ')).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && stderr.contains(expected), "{arguments}: {output:?}");
    }
}
