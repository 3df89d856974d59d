//! A cluster of processes with certificates, a bucket and a clock for each.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use axum::body::{Body, to_bytes};
use dml_net::{
    Client, Peer,
    transport::identity::{Credentials, Trust},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::store::MockStore;
use crate::support::{
    cluster::{self, DB, DML, Process, program},
    eprint_uncaptured, reserve_address,
};

/// The number of db nodes, and the index of the worker after them.
pub(super) const DBS: usize = 5;
pub(super) const WORKER: usize = DBS;

/// The time for failure detection, elections, repair and collection on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Polls `check` until it succeeds.
pub(super) async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check().await {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < deadline, "{what}: {why}"),
        }
        sleep(Duration::from_millis(300)).await;
    }
}

pub(super) struct Site {
    processes: [Option<Process>; DBS + 1],
    pub(super) addresses: [SocketAddr; DBS + 1],
    pub(super) bucket: MockStore,
    dbs: usize,
    admin: Peer,
    directory: tempfile::TempDir,
}

impl Site {
    pub(super) async fn start(dbs: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let init = program(DML).args(["cluster", "init", "--out"]).arg(directory.path()).output().unwrap();
        assert!(init.status.success(), "{init:?}");
        let pem = fs::read(directory.path().join("admin.pem")).unwrap();
        let Credentials::Own(admin) = Credentials::from_pem(&pem).unwrap() else {
            panic!("not a certificate")
        };
        let addresses = [(); DBS + 1].map(|()| reserve_address());
        let url = format!("https://{}", addresses[WORKER]);
        let admin = Peer::https(&url, &Trust::identified(&admin).unwrap()).unwrap();
        let bucket = MockStore::start().await;
        let mut site = Self { processes: Default::default(), addresses, bucket, dbs, admin, directory };
        let nodes = Vec::from_iter((0..dbs).chain([WORKER]));
        nodes.iter().for_each(|node| fs::write(site.path(*node, "clock"), "+0").unwrap());
        site.restart(&nodes).await;
        site
    }

    fn path(&self, node: usize, extension: &str) -> PathBuf {
        self.directory.path().join(format!("{node}.{extension}"))
    }

    pub(super) async fn restart(&mut self, nodes: &[usize]) {
        let faketime = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        assert!(Path::new(&faketime).exists(), "install faketime");
        let join = Vec::from_iter(self.addresses[..self.dbs].iter().map(SocketAddr::to_string)).join(",");
        for &node in nodes {
            let mut command = program(if node == WORKER { cluster::WORKER } else { DB });
            command.args(["--listen", &self.addresses[node].to_string(), "--storage", "s3://tables/dml"]);
            command.arg("--identity").arg(self.directory.path().join("cluster.pem"));
            if node == WORKER {
                command.args(["--join", &join, "--slots", "1"]);
            } else {
                command.args(if self.dbs == 1 { ["--expect", "1"] } else { ["--join", join.as_str()] });
                command.arg("--data").arg(self.path(node, "data"));
            }
            command
                .env("FAKETIME_TIMESTAMP_FILE", self.path(node, "clock"))
                .env("TMPDIR", self.directory.path());
            command.envs([
                ("LD_PRELOAD", faketime.as_str()),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
                ("FAKETIME_CACHE_DURATION", "1"),
                ("AWS_ENDPOINT_URL", &self.bucket.endpoint),
                ("AWS_ACCESS_KEY_ID", "key"),
                ("AWS_SECRET_ACCESS_KEY", "secret"),
            ]);
            let log = File::options().create(true).append(true).open(self.path(node, "log")).unwrap();
            self.processes[node] = Some(Process(command.stdout(Stdio::null()).stderr(log).spawn().unwrap()));
        }
        self.wait_for_members().await;
    }

    /// Kills db nodes. The worker gets to store what it has buffered, because logged rows are not acknowledged.
    pub(super) async fn kill(&mut self, nodes: &[usize]) {
        if nodes.contains(&WORKER) {
            let mut worker = self.processes[WORKER].take().unwrap();
            worker.terminate();
            tokio::task::spawn_blocking(move || worker.0.wait()).await.unwrap().unwrap();
        }
        nodes.iter().for_each(|node| self.processes[*node] = None);
        if self.processes[WORKER].is_some() && self.processes[..DBS].iter().any(Option::is_some) {
            self.wait_for_members().await;
        }
    }

    /// Waits until the cluster knows which db nodes are running.
    pub(super) async fn wait_for_members(&self) {
        let running = self.processes[..DBS].iter().flatten().count();
        eventually("membership converges", async || {
            let nodes = self.attempt(None, "GET", "/v1/nodes", Value::Null).await?;
            let is_active = |node: &&Value| node["role"] == "db" && node["active"] == true;
            let active = nodes["items"].as_array().unwrap().iter().filter(is_active).count();
            if active == running { Ok(()) } else { Err(nodes.to_string()) }
        })
        .await;
    }

    pub(super) async fn set_clocks(&self, nodes: &[usize], offset: &str) {
        for &node in nodes {
            fs::write(self.path(node, "next"), offset).unwrap();
            fs::rename(self.path(node, "next"), self.path(node, "clock")).unwrap();
        }
        sleep(Duration::from_secs(2)).await;
    }

    pub(super) fn client(&self) -> Client {
        Client::new([self.admin.clone()])
    }

    /// Sends a string as CSV and anything else as JSON, with a token or as an administrator. The status is 0 if there is no
    /// response.
    pub(super) async fn call(
        &self,
        token: Option<&str>,
        method: &str,
        path: &str,
        body: &Value,
    ) -> (u16, String) {
        let (kind, text) = match body.as_str().or(body.is_null().then_some("")) {
            Some(text) => ("text/csv", text.into()),
            None => ("application/json", body.to_string()),
        };
        let mut request = hyper::Request::builder().method(method).uri(path).header("content-type", kind);
        let mut peer = self.admin.clone();
        if let Some(token) = token {
            let trust = Trust::cluster(&fs::read(self.directory.path().join("ca.pem")).unwrap()).unwrap();
            peer = Peer::https(&format!("https://{}", self.addresses[WORKER]), &trust).unwrap();
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let (head, body) = match peer.call(request.body(Body::from(text)).unwrap()).await {
            Ok(response) => response.into_parts(),
            Err(error) => return (0, error.to_string()),
        };
        match to_bytes(body, usize::MAX).await {
            Ok(bytes) => (head.status.as_u16(), String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => (0, error.to_string()),
        }
    }

    /// Returns an error for an outage, and panics if the request is refused.
    async fn attempt(
        &self,
        token: Option<&str>,
        method: &str,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        let (status, text) = self.call(token, method, path, &body).await;
        assert!(status < 300 || status == 503, "{method} {path}: {text}");
        if (200..300).contains(&status) {
            Ok(serde_json::from_str(&text).unwrap_or_default())
        } else {
            Err(text)
        }
    }

    /// Repeats a request until it is acknowledged.
    pub(super) async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        self.ok_as(None, method, path, body).await
    }

    pub(super) async fn ok_as(&self, token: Option<&str>, method: &str, path: &str, body: Value) -> Value {
        eventually(path, async || self.attempt(token, method, path, body.clone()).await).await
    }

    /// Waits for the end of a training, a study, a prediction, a task or a run.
    pub(super) async fn finish(&self, path: &str) -> Value {
        self.ok("GET", &format!("{path}?wait=150s"), Value::Null).await
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for node in (0..=WORKER).filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.path(node, "log")).unwrap_or_default();
            eprint_uncaptured(&format!("the log of node {node}:\n{log}"));
        }
    }
}
