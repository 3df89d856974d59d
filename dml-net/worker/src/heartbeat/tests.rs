//! The heartbeat against two db nodes, in simulated time. The tests claim work themselves, and compute nothing.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use axum::{
    extract::Request as HttpRequest,
    http::StatusCode,
    middleware::{Next, from_fn},
    response::IntoResponse,
};
use dml_compute::{Engine, Registry};
use dml_core::{
    Body, Dataset, Digest, Params, Plan, Task, Training,
    job::LearningProblem,
    training::{ModelSpec, TrainingSpec, Validation},
};
use dml_net_client::link::Link;
use dml_net_db::{Db, Network};
use dml_net_protocol::standby::STANDBY;
use dml_net_transport::{
    discovery::StaticAddresses,
    peer::{InProcess, Peer},
};
use futures_util::FutureExt;
use tokio::time::timeout;

use super::*;
use crate::{
    Options, Resources,
    claim::{admit, free_claim, granted},
    slots::UnitPermit,
};

const SECOND: Duration = Duration::from_secs(1);

/// The db node with the lowest address owns every job.
const OWNER: usize = 0;
const OTHER: usize = 1;

struct Cluster {
    network: InProcess,
    dbs: [Db; 2],
}

/// A one-slot worker with a work unit that never ends.
struct BusyWorker {
    shared: Arc<WorkerState>,
    unit: UnitPermit,
    should_claim: Arc<Notify>,
    requests: Arc<AtomicUsize>,
}

fn address(node: usize) -> SocketAddr {
    ([10, 0, 0, 1 + node as u8], 7301).into()
}

impl Cluster {
    /// Starts the db nodes. The `overloaded` ones fail every long poll.
    async fn start(overloaded: &[usize]) -> Self {
        let network = InProcess::default();
        let dbs = [OWNER, OTHER].map(|node| {
            let others = network.clone();
            let seeds = Box::new(StaticAddresses(vec![address(OWNER), address(OTHER)]));
            let joined =
                Network { thread: false, ..Network::new(move || others.dial(), address(node), vec![seeds]) };
            let options = dml_net_db::Options { network: Some(joined), ..Default::default() };
            let store = Db::in_memory().unwrap().store();
            let db = Db::start(store, options).unwrap();
            let is_overloaded = overloaded.contains(&node);
            let filter = move |request: HttpRequest, next: Next| async move {
                if is_overloaded && request.uri().path().starts_with(STANDBY) {
                    return StatusCode::SERVICE_UNAVAILABLE.into_response();
                }
                next.run(request).await
            };
            network.insert(address(node), db.router().layer(from_fn(filter)));
            db
        });
        sleep(5 * SECOND).await;
        Self { network, dbs }
    }

    /// Creates a training whose first job has this many work units.
    async fn submit(&self, units: u32) -> Digest {
        let table = Dataset { rows: 9, columns: Vec::new(), chunks: Vec::new() };
        let once = Plan { rounds: 1, units: 1, fold: true };
        let spec = TrainingSpec {
            problem: LearningProblem {
                task: Task::Regression,
                dataset: table.id(),
                target: "y".into(),
                features: vec!["x".into()],
                group: None,
            },
            models: vec![ModelSpec {
                kind: "tree".into(),
                params: dml_core::Recipe::default().apply(&Params::default()),
                plan: once,
            }],
            validation: Validation::Holdout(0.2),
            seed: units.into(),
            prepare: Plan { units, ..once },
            evaluate: once,
            ensemble: None,
            metric: None,
        };
        let id = spec.id();
        for body in [Body::Dataset(table), Body::Training(Training { spec, priority: 0, stops: 0 })] {
            self.dbs[OWNER].ask(Request::create(body, None)).await.unwrap();
        }
        id
    }

    async fn add_worker(&self, node: usize) -> BusyWorker {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        let db = self.network.peer(address(node));
        let forward = move |request: HttpRequest| async move {
            counter.fetch_add(1, SeqCst);
            db.call(request).await.map_err(|_| StatusCode::BAD_GATEWAY)
        };
        let link = Link::new([Peer::router(axum::Router::new().fallback(forward))]);
        let engine = Arc::new(Engine::new(Registry::default()));
        let shared =
            WorkerState::new(link, engine, Options { slots: 1, ..Options::default() }, Resources::default());
        let unit = admit(&shared.slots, &claim(&shared).await.unwrap()).unwrap();
        let should_claim = Arc::new(Notify::new());
        let worker =
            BusyWorker { shared: shared.clone(), unit, should_claim: should_claim.clone(), requests };
        tokio::spawn(async move { run(&shared, &should_claim).await });
        sleep(2 * SECOND).await;
        worker.was_woken();
        worker
    }
}

async fn claim(shared: &WorkerState) -> Option<dml_core::node::Assignment> {
    let request = Request::Claim(free_claim(shared, None, 10 * SECOND)?);
    granted(shared.link.ask(&request).await.unwrap())
}

impl BusyWorker {
    fn was_woken(&self) -> bool {
        self.should_claim.notified().now_or_never().is_some()
    }

    async fn requests_in(&self, period: Duration) -> usize {
        let before = self.requests.load(SeqCst);
        sleep(period).await;
        self.requests.load(SeqCst) - before
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_worker_keeps_its_lease_with_one_request_in_five_seconds() {
    let cluster = Cluster::start(&[]).await;
    let id = cluster.submit(100).await;
    for worker in [cluster.add_worker(OWNER).await, cluster.add_worker(OTHER).await] {
        let requests = worker.requests_in(30 * SECOND).await;
        assert!((5..=7).contains(&requests), "{requests}");
        assert!(!worker.was_woken());
        let Ok(Response::Leases(leases)) = cluster.dbs[OWNER].ask(Request::Leases { id }).await else {
            panic!()
        };
        assert!(leases.iter().any(|lease| lease.worker == worker.shared.options.name), "{leases:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_jobs_and_cancellations_reach_a_worker_through_any_node() {
    for (node, overloaded) in [(OWNER, None), (OTHER, None), (OTHER, Some(OWNER))] {
        let case = format!("at node {node}, with {overloaded:?} overloaded");
        let cluster = Cluster::start(overloaded.as_slice()).await;
        let large = cluster.submit(100).await;
        let worker = cluster.add_worker(node).await;
        assert!(worker.requests_in(10 * SECOND).await <= 11, "{case}");
        worker.was_woken();

        let small = cluster.submit(1).await;
        let granted = async {
            loop {
                worker.should_claim.notified().await;
                if let Some(grant) = claim(&worker.shared).await {
                    return grant.lease.root;
                }
            }
        };
        assert_eq!(timeout(SECOND / 2, granted).await, Ok(small), "{case}");
        cluster.dbs[OWNER].ask(Request::Cancel { id: small }).await.unwrap();

        sleep(SECOND / 2).await;
        assert!(worker.unit.interrupt.check_cancelled().is_ok(), "{case}");
        cluster.dbs[OWNER].ask(Request::Cancel { id: large }).await.unwrap();
        sleep(3 * SECOND / 2).await;
        assert!(worker.unit.interrupt.check_cancelled().is_err(), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_work_unit_wakes_one_worker() {
    let cluster = Cluster::start(&[]).await;
    cluster.submit(100).await;
    let workers = futures_util::future::join_all((0..8).map(|_| cluster.add_worker(OTHER))).await;
    cluster.submit(1).await;
    let first = async {
        loop {
            sleep(SECOND / 100).await;
            if let woken @ 1.. = workers.iter().filter(|worker| worker.was_woken()).count() {
                return woken;
            }
        }
    };
    assert_eq!(timeout(SECOND, first).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_never_reaches_a_busy_worker_is_no_lost_lease() {
    for node in [OWNER, OTHER] {
        let cluster = Cluster::start(&[]).await;
        cluster.submit(100).await;
        let worker = cluster.add_worker(node).await;
        let small = cluster.submit(1).await;
        for _ in 0..=dml_core::lease::MAX_LOST_LEASES {
            sleep(25 * SECOND).await;
            let dropped = claim(&worker.shared).await.unwrap();
            assert_eq!((dropped.lease.root, dropped.lost), (small, 0), "at node {node}");
        }
    }
}
