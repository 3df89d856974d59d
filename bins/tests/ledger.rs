//! The ledger on real db node processes that are killed and lose their disks.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dml_net::view::{FileReplicas, LedgerState, LedgerView, StoredFile};

use crate::support::{
    checks::{nodes, until},
    cluster::{DML, DbCluster, Process, program, responds_ok},
    http,
};

/// The time limit for a step. Seven debug builds share two cores with other tests.
const TIMEOUT: Duration = Duration::from_secs(90);

const FILE: &str = "/v1/files/logs/app.log";

/// Sends a request, and returns the body of a successful response.
fn request(worker: SocketAddr, method: &str, path: &str, body: &[u8]) -> Result<Vec<u8>, String> {
    match http::send(worker, method, path, "application/octet-stream", body, TIMEOUT) {
        Ok((200..300, body)) => Ok(body),
        Ok((status, body)) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
        Err(error) => Err(error.to_string()),
    }
}

/// Sets a flag that stops a test's clients, even if the test fails.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The content of each version that a put has acknowledged.
#[derive(Default)]
struct Acknowledged(Mutex<BTreeMap<u64, String>>);

impl Acknowledged {
    fn put(&self, worker: SocketAddr, content: String) -> Result<StoredFile, String> {
        let stored: StoredFile =
            serde_json::from_slice(&request(worker, "PUT", FILE, content.as_bytes())?).unwrap();
        assert_eq!(
            self.0.lock().unwrap().insert(stored.version, content),
            None,
            "a version was assigned twice"
        );
        Ok(stored)
    }

    fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Keeps two clients writing while `disturb` runs, and for at least ten versions before it.
    fn write_during(&self, worker: SocketAddr, disturb: impl FnOnce()) {
        let is_stopped = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&is_stopped);
            for client in 0..2 {
                let is_stopped = &is_stopped;
                scope.spawn(move || {
                    for n in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                        // A failed put has no promise to keep.
                        let _ = self.put(worker, format!("client {client}, line {n}"));
                        std::thread::sleep(Duration::from_millis(20));
                    }
                });
            }
            self.wait_for_more(10);
            disturb();
        });
    }

    fn wait_for_more(&self, count: usize) {
        let wanted = self.len() + count;
        until(TIMEOUT, "writes succeed", || {
            (self.len() >= wanted).then_some(()).ok_or(format!("{} versions", self.len()))
        });
    }

    fn verify(&self, worker: SocketAddr) {
        for (version, content) in self.0.lock().unwrap().iter() {
            until(TIMEOUT, "an acknowledged version is readable", || {
                let body = request(worker, "GET", &format!("{FILE}?version={version}"), b"")?;
                assert_eq!(String::from_utf8_lossy(&body), *content, "version {version}");
                Ok(())
            });
        }
    }
}

pub(crate) fn worker<const N: usize>(cluster: &DbCluster<N>) -> (Process, SocketAddr) {
    let (process, address) = cluster.worker_of(&cluster.dbs);
    until(TIMEOUT, "the worker is ready", || responds_ok(address, "/readyz"));
    (process, address)
}

/// Waits until the ledger works with this many voters, all of them active, and returns the leader's node ID.
pub(crate) fn wait_for_voters(worker: SocketAddr, count: usize) -> String {
    let mut leader = None;
    until(TIMEOUT, "the ledger has its voters", || {
        let ledger: LedgerView = http::get(worker, "/v1/ledger").map_err(|error| error.to_string())?;
        let is_complete = ledger.members.iter().all(|member| member.is_voter && member.index.is_some());
        leader.clone_from(&ledger.leader);
        let is_ready = ledger.state == LedgerState::Ready && ledger.members.len() == count && is_complete;
        is_ready.then_some(()).ok_or(format!("{ledger:?}"))
    });
    leader.unwrap()
}

fn active_holders(worker: SocketAddr, version: u64) -> Result<Vec<String>, String> {
    let path = format!("/v1/file-replicas/logs/app.log?version={version}");
    let replicas: FileReplicas = http::get(worker, &path).map_err(|error| error.to_string())?;
    Ok(replicas.holders.into_iter().filter(|holder| holder.active).map(|holder| holder.node).collect())
}

fn wait_for_four_replicas(worker: SocketAddr, version: u64) {
    until(TIMEOUT, "the file has four replicas", || match active_holders(worker, version)? {
        holders if holders.len() >= 4 => Ok(()),
        holders => Err(format!("{holders:?}")),
    });
}

/// Returns the indices of the three nodes whose loss hurts most: the leader, and holders of the first version.
fn worst_three<const N: usize>(cluster: &DbCluster<N>, worker: SocketAddr) -> Vec<usize> {
    let leader = wait_for_voters(worker, N);
    wait_for_four_replicas(worker, 1);
    let others = active_holders(worker, 1).unwrap().into_iter().filter(|node| *node != leader);
    let ids = cluster.dbs.map(|db| nodes(db).unwrap().swap_remove(0).id);
    let victims = std::iter::once(leader.clone()).chain(others).take(3);
    victims.map(|victim| ids.iter().position(|id| *id == victim).unwrap()).collect()
}

#[test]
fn seven_nodes_keep_serving_when_any_three_are_killed() {
    let mut cluster = DbCluster::<7>::allocate().started();
    let (_worker, api) = worker(&cluster);
    let acknowledged = Acknowledged::default();
    acknowledged.write_during(api, || {
        worst_three(&cluster, api).into_iter().for_each(|n| cluster.kill(n));
        acknowledged.wait_for_more(10);
    });
    acknowledged.verify(api);
    wait_for_four_replicas(api, 1);
}

#[test]
fn five_nodes_lose_nothing_with_three_disks() {
    let mut cluster = DbCluster::<5>::allocate().started();
    let (_worker, api) = worker(&cluster);
    let dml = |arguments: &[&str]| {
        program(DML).args(["--cluster", &format!("http://{api}")]).args(arguments).output().unwrap()
    };
    let acknowledged = Acknowledged::default();
    let mut lost = Vec::new();
    acknowledged.write_during(api, || {
        lost = worst_three(&cluster, api);
        lost.iter().for_each(|n| cluster.kill(*n));
    });
    for n in lost {
        std::fs::remove_dir_all(&cluster.data[n]).unwrap();
        cluster.run(n);
    }
    cluster.wait_for_membership();
    // The three empty nodes are a majority of the machines, but must neither vote nor start over.
    let refusal = acknowledged.put(api, "too early".into()).unwrap_err();
    assert!(refusal.starts_with("503") && refusal.contains("no-quorum"), "{refusal}");
    let status = String::from_utf8(dml(&["cluster"]).stdout).unwrap();
    assert!(status.contains("no quorum") && status.contains("dml cluster recover"), "{status}");

    let recovery = dml(&["cluster", "recover"]);
    assert!(recovery.status.success(), "{recovery:?}");
    wait_for_voters(api, 5);
    until(TIMEOUT, "writes succeed", || acknowledged.put(api, "after the recovery".into()).map(drop));
    acknowledged.verify(api);
    wait_for_four_replicas(api, 1);
}
