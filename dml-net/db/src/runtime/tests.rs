//! Tests of the event loop under overload.

use dml_core::{
    Body, Dataset, Plan,
    dataset::Chunk,
    job::{Job, JobSpec, Work},
    node::{Authority, Claim},
};
use dml_net_transport::{discovery::StaticAddresses, peer::InProcess};
use futures_util::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::{Db, Network, Options, admission::RECOVERY_TIME};

#[tokio::test]
async fn requests_wait_while_the_queue_is_full() {
    let (sender, mut messages) = mpsc::channel(INBOX_CAPACITY);
    let inbox = Arc::new(Inbox { sender, tickets: AtomicU64::new(1) });
    let ask = |_| {
        let inbox = inbox.clone();
        tokio::spawn(async move { inbox.ask(Request::Workers).await })
    };
    let tasks: Vec<_> = (0..INBOX_CAPACITY + 10).map(ask).collect();
    while messages.len() < INBOX_CAPACITY {
        tokio::task::yield_now().await;
    }
    for _ in &tasks {
        let Some(InboxMessage::Request(_, _, requester)) = messages.recv().await else {
            panic!("expected a request")
        };
        requester.reply.send(Response::Done).expect("the caller is waiting");
    }
    for tasks in tasks {
        assert_eq!(tasks.await.expect("no panic"), Some(Response::Done));
    }
}

const CHUNK: &[u8] = b"x";

/// Starts a node with a job of two work units.
async fn node_with_job() -> Db {
    with_job(Db::in_memory().unwrap(), 2).await
}

async fn with_job(db: Db, units: u32) -> Db {
    let chunks = vec![Chunk { digest: Digest::of(CHUNK), rows: 1, bytes: 1 }];
    let table = Dataset { rows: 1, columns: Vec::new(), chunks };
    let work = Work::Predict { model: Digest::of(CHUNK), dataset: table.id() };
    let plan = Plan { rounds: 1, units, fold: false };
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    for body in [Body::Dataset(table), Body::Job(job)] {
        db.ask(Request::create(body, None)).await.unwrap();
    }
    db
}

async fn congest(db: &Db, seconds: u64) {
    let slow = (0..100).map(|_| db.state.admission.monitor(sleep(Duration::from_secs(seconds))));
    futures_util::future::join_all(slow).await;
}

async fn claim(db: &Db, worker: &str, slots: u32, wait_ms: u64) -> Vec<Assignment> {
    let claim = Claim { wait_ms, ..Claim::new(worker, slots) };
    assignments(db.state.inbox.ask(Request::Claim(claim)).await)
}

#[tokio::test(start_paused = true)]
async fn a_stall_does_not_count_against_leases() {
    let db = node_with_job().await;
    let live = claim(&db, "live", 1, 0).await[0].lease;
    let dead = claim(&db, "dead", 1, 0).await[0].lease;
    tokio::time::advance(Duration::from_secs(300)).await;
    assert_eq!(claim(&db, "idle", 2, 15_000).await, []);
    let renewal = Request::Renew { worker: "live".into(), leases: vec![live], resources: None };
    assert_eq!(db.ask(renewal).await.unwrap(), Response::Lost(Vec::new()));
    let reassigned: Vec<_> = claim(&db, "idle", 2, 6_000).await.iter().map(|work| work.lease.slot).collect();
    assert_eq!(reassigned, [dead.slot]);
}

#[tokio::test(start_paused = true)]
async fn work_is_released_if_its_response_is_never_read() {
    let db = node_with_job().await;
    let mut abandoned = Box::pin(claim(&db, "gone", 2, 0));
    assert!(abandoned.as_mut().now_or_never().is_none());
    assert_eq!(claim(&db, "other", 2, 0).await, []);
    drop(abandoned);
    assert_eq!(claim(&db, "other", 2, 0).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_congested_node_registers_a_worker_but_grants_it_work_only_later() {
    let db = node_with_job().await;
    let claims = async {
        sleep(Duration::from_secs(1)).await;
        for (wait_ms, units) in [(1000, 0), (20_000, 1)] {
            let claim = Claim { wait_ms, ..Claim::new("w", 1) };
            let response = crate::dispatch::dispatch(&db, Request::Claim(claim)).await.unwrap();
            assert_eq!(assignments(Some(response)).len(), units);
            assert_eq!(db.state.inbox.inspect(|node| node.workers().len()).await, Some(1));
        }
    };
    tokio::join!(congest(&db, 5), claims);
}

#[tokio::test(start_paused = true)]
async fn congestion_does_not_count_against_leases() {
    let db = node_with_job().await;
    assert_eq!(claim(&db, "silent", 2, 0).await.len(), 2);
    congest(&db, 60).await;
    sleep(RECOVERY_TIME).await;
    assert_eq!(claim(&db, "idle", 2, 15_000).await, []);
    assert_eq!(claim(&db, "idle", 2, 6_000).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_owner_keeps_its_leases_while_a_relaying_peer_is_congested() {
    for is_congested in [true, false] {
        let routers = InProcess::default();
        let addresses = [1, 2].map(|port| ([127, 0, 0, 1], port).into());
        let [owner, relay] = addresses.map(|address| {
            let dialed = routers.clone();
            let network = Some(Network {
                address,
                sources: vec![Box::new(StaticAddresses(addresses.to_vec()))],
                dial: Box::new(move || dialed.dial()),
                swim: Default::default(),
                thread: false,
            });
            let store = Arc::new(dml_store::MemoryStore::default());
            let db = Db::start(store, Options { network, ..Options::default() }).unwrap();
            db.store().put_blob(Digest::of(CHUNK), CHUNK).unwrap();
            routers.insert(address, db.router());
            db
        });
        sleep(Duration::from_secs(10)).await;
        let owner = with_job(owner, 2).await;
        assert_eq!(claim(&relay, "unheard", 1, 5_000).await.len(), 1);
        let lease = claim(&relay, "heard", 1, 5_000).await[0].lease;
        assert_eq!(owner.state.inbox.inspect(Node::has_leases).await, Some(true));
        let renewals = async {
            for _ in 0..20 {
                relay
                    .ask(Request::Renew { worker: "heard".into(), leases: vec![lease], resources: None })
                    .await
                    .unwrap();
                sleep(Duration::from_secs(2)).await;
            }
        };
        tokio::join!(congest(&relay, if is_congested { 40 } else { 0 }), renewals);
        assert_eq!(claim(&owner, "idle", 2, 0).await.is_empty(), is_congested);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_misses_probes_keeps_its_leases_until_congestion_ends() {
    let db = node_with_job().await;
    // The node's own prober uses sockets, and never gets a response.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let routers = InProcess::default();
    routers.insert(address, axum::Router::new().fallback(async || ()));
    tokio::spawn(crate::probe::run(Arc::downgrade(&db.state), routers.dial()));
    let slow = Claim { address: Some(address), ..Claim::new("slow", 2) };
    db.ask(Request::Claim(slow)).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    routers.insert(address, axum::Router::new().fallback(std::future::pending::<()>));
    congest(&db, 10).await;
    sleep(RECOVERY_TIME).await;
    assert_eq!(claim(&db, "idle", 2, 0).await, []);
    assert_eq!(claim(&db, "idle", 2, 6_000).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn workers_that_all_fall_behind_keep_their_leases() {
    let db = with_job(Db::in_memory().unwrap(), 10).await;
    let mut renewals = Vec::new();
    for worker in (0..10).map(|n| format!("w{n}")) {
        let leases = vec![claim(&db, &worker, 1, 0).await[0].lease];
        renewals.push(Request::Renew { worker, leases, resources: None });
    }
    for seconds in [15, 25, 40] {
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(claim(&db, "idle", 10, 0).await, []);
        for renewal in &renewals {
            db.ask(renewal.clone()).await.unwrap();
        }
    }
    sleep(Duration::from_secs(55)).await;
    assert_eq!(claim(&db, "idle", 10, 0).await.len(), 10, "now they are dead");
}

#[test]
fn only_further_copies_of_a_workers_request_can_be_shed() {
    let renewal = Request::Renew { worker: "w".into(), leases: Vec::new(), resources: None };
    let cancel = Request::Cancel { id: Digest::MIN };
    let mut last_ticket = 0;
    let repeats =
        [(1, &renewal), (2, &cancel), (1, &renewal), (2, &cancel), (3, &renewal)].map(|(ticket, request)| {
            let message = Message::Ask {
                ticket,
                request: Box::new(request.clone()),
                authority: Authority::Cluster,
                time_ms: 0,
            };
            repeats_worker_request(&message, &mut last_ticket)
        });
    assert_eq!(repeats, [false, false, true, false, false]);
}
