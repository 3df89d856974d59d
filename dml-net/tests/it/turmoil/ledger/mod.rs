//! Tests of the ledger, and the helpers that they share.
//!
//! Election timeouts and node IDs are not seeded, so these tests never assume which node leads.

mod bootstrap;
mod collection;
mod history;
mod linearizability;
mod members;
mod minority;
mod recovery;
mod storage;

use std::{fmt::Debug, time::Duration};

use axum::{body::Body, http::Request};
use dml_core::training::State;
use dml_net::{
    client::{Client, ClientError},
    db::LedgerOptions,
    protocol::view::{FileQuery, LedgerState, LedgerView, NewModel, TrainingRequest},
};
use tokio::time::{Instant, sleep, timeout};

use crate::turmoil::{
    hosts::{Cluster, Machine, Setup, TIMEOUT, client, db, worker},
    net::peer,
    training::upload,
};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a setup like the manual's: the first db node has no address to join, and the others join it.
fn setup(dbs: usize, workers: usize) -> Setup {
    Setup {
        dbs,
        workers,
        has_founder: true,
        ledger: LedgerOptions::default(),
        tick: Duration::from_millis(5),
    }
}

/// Starts a cluster in which all db nodes vote, and the file `first` contains `1`.
fn start_with_file(seed: u64, setup: Setup) -> Cluster {
    let mut cluster = Cluster::with(seed, setup);
    cluster.await_membership();
    cluster.await_first_write_allowed();
    cluster.put("first", "1");
    cluster.await_voters();
    cluster
}

/// Returns a client of worker `n` only.
fn client_of(n: usize) -> Client {
    Client::new([peer(worker(n))])
}

/// Returns the error code of a request that the cluster rejected.
fn code<T>(result: &Result<T, ClientError>) -> Option<&str> {
    match result {
        Err(ClientError::Problem(problem)) => Some(&problem.code),
        _ => None,
    }
}

/// Repeats a request until it succeeds.
async fn retry<T, E: Debug>(request: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT / 2;
    loop {
        match request().await {
            Ok(response) => return response,
            Err(error) => assert!(Instant::now() < deadline, "a request keeps failing: {error:?}"),
        }
        sleep(SECOND / 10).await;
    }
}

/// Returns the number and the content of a version of a file.
async fn read(client: &Client, name: &str, query: FileQuery) -> Result<(u64, String), ClientError> {
    let download = client.get_file(name, &query).await?;
    let bytes = axum::body::to_bytes(download.body, usize::MAX).await;
    let bytes = bytes.map_err(|error| ClientError::Garbled(error.to_string()))?;
    Ok((download.version, String::from_utf8_lossy(&bytes).into()))
}

fn stale() -> FileQuery {
    FileQuery { stale: true, ..Default::default() }
}

/// Trains a small model, and returns the training's ID.
async fn train(client: &Client, algorithm: &str) -> Result<String, ClientError> {
    let dataset = upload(client).await?;
    let models = vec![NewModel { kind: algorithm.into(), ..Default::default() }];
    let new = TrainingRequest::new(dataset.id.to_string(), "class").models(models);
    let id = client.create_training(&new).await?.id.to_string();
    let view = client.watch_training(&id, |_| ()).await?;
    assert_eq!(view.state, State::Succeeded, "{view:#?}");
    Ok(id)
}

/// Returns the body of db node `n`'s response, or `None` if it does not respond.
async fn get_from_db(n: usize, path: &str) -> Option<String> {
    let request = Request::get(path).body(Body::empty()).expect("the path is valid");
    let get = async {
        let response = peer(db(n)).call(request).await.ok()?;
        let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.ok()?;
        String::from_utf8(bytes.into()).ok()
    };
    timeout(3 * SECOND, get).await.ok()?
}

fn voters(view: &LedgerView) -> usize {
    view.members.iter().filter(|member| member.is_voter).count()
}

impl Cluster {
    /// Advances the simulation past the time for which new nodes wait to be contacted by an existing cluster.
    fn await_first_write_allowed(&mut self) {
        self.run_for((7 * SECOND).saturating_sub(self.sim.elapsed()));
    }

    /// Stores a version of a file through the first worker, with retries.
    fn put(&mut self, name: &'static str, content: &'static str) {
        self.run_client("a put succeeds", retry(async move || client(1).put_file(name, content, None).await));
    }

    /// Returns the content of a file through the first worker, with retries.
    fn get(&mut self, name: &'static str) -> String {
        let get = retry(async move || match read(&client(1), name, FileQuery::default()).await {
            Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(problem.code.to_string()),
            result => result.map(|(_, content)| content),
        });
        self.run_client("a get succeeds", get)
    }

    /// Advances the simulation until db node `n`'s view of the ledger meets a condition, and returns that view.
    fn await_view(&mut self, n: usize, description: &str, holds: impl Fn(&LedgerView) -> bool) -> LedgerView {
        let end = self.sim.elapsed() + TIMEOUT;
        loop {
            let body = self.run_client(description, get_from_db(n, "/v1/ledger/status"));
            match body.and_then(|body| serde_json::from_str(&body).ok()) {
                Some(view) if holds(&view) => return view,
                view => assert!(
                    self.sim.elapsed() < end,
                    "seed {}: timed out waiting for '{description}': {view:#?} {:#?}",
                    self.seed,
                    self.dbs.iter().map(Machine::state).collect::<Vec<_>>()
                ),
            }
            self.run_for(SECOND / 5);
        }
    }

    /// Advances the simulation until the voters are exactly the db nodes, and all of them respond.
    fn await_voters(&mut self) -> LedgerView {
        let count = self.dbs.len();
        self.await_view(0, "all nodes vote", |view| {
            view.state == LedgerState::Ready
                && view.members.len() == count
                && view.members.iter().all(|member| member.is_voter && member.index.is_some())
        })
    }

    /// Advances the simulation until db node `n` knows a leader, and returns the leader's number.
    fn await_leader(&mut self, n: usize) -> usize {
        let machines = self.dbs.clone();
        let position = |view: &LedgerView| {
            machines.iter().position(|machine| view.leader.is_some() && machine.id() == view.leader)
        };
        let view = self.await_view(n, "there is a leader", |view| position(view).is_some());
        position(&view).expect("the leader is running")
    }

    /// Returns a gauge of db node `n`, or 0 if it has none.
    fn gauge(&mut self, n: usize, name: &str) -> u64 {
        let page = self.run_client("the metrics are served", get_from_db(n, "/metrics")).unwrap_or_default();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.map_or(0.0, |value| value.parse::<f64>().expect("a gauge is a number")) as u64
    }

    /// Advances the simulation until db node `n` has applied as much of the log as the leader had.
    fn await_catch_up(&mut self, n: usize) {
        let index = self.await_view(n, "there is a leader", |view| view.leader.is_some()).index;
        let id = self.dbs[n].id().expect("the node is running");
        self.await_view(n, "the node catches up", |view| {
            view.members.iter().any(|member| member.node == id && member.index >= Some(index))
        });
    }

    /// Advances the simulation until each record that db node `n` has now is complete on another node, so that losing
    /// its disk is within the guarantees. All nodes must be running.
    fn await_repair(&mut self, n: usize) {
        let mut pending: Vec<_> = self.dbs[n].records().into_iter().map(|(id, _)| id).collect();
        self.run_until("the node's records have other replicas", |dbs| {
            for other in dbs.iter().filter(|other| other.address != db(n) && other.missing_blobs().is_empty())
            {
                let records = other.records();
                pending.retain(|id| records.iter().all(|(other, _)| other != id));
            }
            let own = dbs[n].records();
            pending.iter().all(|id| own.iter().all(|(other, _)| other != id))
        });
    }
}
