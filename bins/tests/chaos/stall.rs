//! A pause of all db nodes that outlasts the leases.

use std::{thread::sleep, time::Duration};

use dml_core::{
    Body, Dataset, Digest, Plan,
    job::{Job, JobSpec, Work},
    node::{Claim, Request, Response, Settings, WorkOutcome},
};
use rustix::process::Signal;

use crate::support::{
    checks::ask,
    cluster::{DbCluster, TIMEOUT},
    http, signal,
};

#[test]
#[ignore = "waits for two lease durations"]
fn a_pause_of_the_db_nodes_costs_only_a_dead_workers_lease() {
    let db_cluster = DbCluster::start();
    // This node does not own the job, so it forwards all requests.
    let db = db_cluster.dbs[0];
    let put = |bytes: &[u8]| {
        let digest = Digest::of(bytes);
        let response = http::send(db, "PUT", &format!("/v1/blobs/{digest}"), "text/plain", bytes, TIMEOUT);
        assert_eq!(response.unwrap().0, 204);
        digest
    };
    let table = Dataset { rows: 9, columns: Vec::new(), chunks: Vec::new() };
    let work = Work::Predict { model: put(b"model"), dataset: table.id() };
    let plan = Plan { rounds: 1, units: 2, fold: false };
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    for body in [Body::Dataset(table), Body::Job(job)] {
        ask(db, &Request::create(body, None)).unwrap();
    }
    let claim = |worker: &str| {
        let claim = Claim { wait_ms: 3000, ..Claim::new(worker, 1) };
        let Response::Work(work) = ask(db, &Request::Claim(claim)).unwrap() else { panic!("not work") };
        work.first().map(|assignment| assignment.lease)
    };
    let [live, dead] = ["live", "dead"].map(|worker| claim(worker).unwrap());
    let renew =
        || ask(db, &Request::Renew { worker: "live".into(), leases: vec![live], resources: None }).unwrap();
    let processes = || db_cluster.processes.iter().flatten();
    processes().for_each(|process| signal(&process.0, Signal::STOP));
    sleep(Settings::default().lease + Duration::from_secs(1));
    processes().for_each(|process| signal(&process.0, Signal::CONT));
    assert_eq!(claim("idle"), None);
    let reassigned = (0..10).find_map(|_| {
        assert_eq!(renew(), Response::Lost(Vec::new()));
        claim("idle")
    });
    assert_eq!(reassigned.map(|lease| lease.slot), Some(dead.slot));
    let report = Request::report(live, WorkOutcome::Partial(put(b"result")));
    assert_eq!(ask(db, &report).unwrap(), Response::Done);
}
