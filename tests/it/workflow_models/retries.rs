//! Repeated, overlapping and cancelled attempts at DML's own steps.

use std::{
    sync::{Arc, Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
};
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::{Engine, learners::ridge::Ridge},
    core::training::State,
    net::{
        link::Link,
        worker::{Options, Resources},
    },
    view::{LineageQuery, NewModelVersion, NewRun, RunState, RunView, StepState},
};
use tokio::sync::oneshot;

use super::{error, outputs, text, version_count, with_tables};
use crate::{
    common::{houses, upload},
    deployments::{WAIT, deploy, train, until},
    scheduling::gated::{Gate, Gated},
    workflow_support::{run, succeed, wait},
};

/// The text in the next ledger write to hold back, and the receiver of that request.
type Trap = Option<(&'static str, oneshot::Sender<Request>)>;

/// A db node and a worker with one slot for steps, between which a test can hold a request back.
struct Fixture {
    db: Db,
    client: Client,
    gate: Arc<Gate>,
    trap: Arc<Mutex<Trap>>,
}

impl Fixture {
    async fn new() -> Self {
        let db = Db::in_memory().unwrap();
        let trap = Arc::new(Mutex::new(Trap::None));
        let peer = Peer::router(db.router());
        let armed = trap.clone();
        let proxy = Router::new().fallback(async move |mut request: Request| {
            if request.uri().path().starts_with("/v1/ledger/write") {
                let bytes = to_bytes(std::mem::take(request.body_mut()), usize::MAX).await.unwrap();
                *request.body_mut() = Body::from(bytes.clone());
                let sprung = armed
                    .lock()
                    .unwrap()
                    .take_if(|(text, _)| String::from_utf8_lossy(&bytes).contains(*text));
                if let Some((_, receiver)) = sprung {
                    receiver.send(request).unwrap();
                    return std::future::pending().await;
                }
            }
            peer.call(request).await.unwrap()
        });
        let gate = Arc::new(Gate::default());
        let mut registry = Registry::default();
        registry.add(Gated(gate.clone())).unwrap();
        let client = Client::new([Peer::router(start_worker(proxy, "main", registry, 1).router())]);
        upload(&client, "houses", houses()).await;
        Self { db, client, gate, trap }
    }

    async fn start(&self, step: &str) -> String {
        self.client
            .start_run(&NewRun::source(format!("name = 'w'\nsteps.s.{step}")))
            .await
            .unwrap()
            .summary
            .id
    }

    /// Starts a step, and cancels it once it has sent a ledger write that contains `text`. Returns the run's ID and that
    /// request, which the db node has not seen.
    async fn interrupt(&self, step: &str, text: &'static str) -> (String, Request) {
        let (sender, request) = oneshot::channel();
        *self.trap.lock().unwrap() = Some((text, sender));
        let id = self.start(step).await;
        let request = tokio::time::timeout(WAIT, request).await.unwrap().unwrap();
        self.client.cancel_run(&id).await.unwrap();
        (id, request)
    }

    async fn deliver(&self, request: Request) {
        assert_eq!(Peer::router(self.db.router()).call(request).await.unwrap().status(), 200);
    }

    async fn retry(&self, id: &str) -> RunView {
        self.client.retry_run(id).await.unwrap();
        wait(&self.client, id).await
    }

    async fn retry_successfully(&self, id: &str) -> RunView {
        let run = self.retry(id).await;
        assert_eq!(run.summary.state, RunState::Succeeded, "{:?}", run.summary.error);
        run
    }

    /// Registers `m@1`, a linear model, and `m@2`, a tree.
    async fn register_models(&self) {
        for algorithm in ["ridge", "decision_tree"] {
            train(&self.client, algorithm).await;
            self.client.register("m", &NewModelVersion::new(algorithm)).await.unwrap();
        }
    }
}

fn start_worker(db: Router, name: &str, registry: Registry, step_slots: usize) -> Worker {
    let options = Options { name: name.into(), slots: 2, ..Options::default() };
    let mut resources = Resources::default();
    resources.workflows.slots = Some(step_slots);
    let worker = Worker::builder(Link::new([Peer::router(db)]), Engine::new(registry))
        .options(options)
        .resources(resources)
        .build();
    let running = worker.clone();
    tokio::spawn(async move { running.run().await });
    worker
}

const TRAIN: &str = "train = { dataset = 'houses', target = 'price', models = [{ kind = 'gated' }] }";
const TUNE: &str = "tune = { dataset = 'houses', target = 'price', strategy = 'grid', models = [{ kind = 'gated', space = { model_mib = [0, 1] } }] }";

#[tokio::test(flavor = "multi_thread")]
async fn waiting_holds_no_slot_and_a_cancelled_training_is_resumed() {
    for step in [TRAIN, TUNE] {
        let fixture = Fixture::new().await;
        let client = &fixture.client;
        let id = fixture.start(step).await;
        until("the step waits and shows its progress", async || {
            let status = client.run(&id, Duration::ZERO).await.unwrap().steps.remove("s")?.status;
            (status.state == StepState::Waiting && status.note.is_some()).then_some(())
        })
        .await;
        succeed(client, "name = 'other'\nsteps.s.set = { x = 1 }").await;
        client.cancel_run(&id).await.unwrap();
        until("the training is cancelled", async || {
            let state = match step {
                TRAIN => client.get_training("w.s").await.unwrap().state,
                _ => client.study("w.s", Duration::ZERO).await.unwrap().state,
            };
            (state == State::Cancelled).then_some(())
        })
        .await;
        fixture.gate.is_open.store(true, SeqCst);
        assert_eq!(text(&fixture.retry_successfully(&id).await, "s", "kind"), "gated");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_training_or_study_starts_over() {
    // In the last case, both trials succeed and the training of the better one fails.
    for (step, successes) in [(TRAIN, 0), (TUNE, 0), (TUNE, 2)] {
        let fixture = Fixture::new().await;
        fixture.gate.is_open.store(true, SeqCst);
        *fixture.gate.fails_after.lock().unwrap() = Some(successes);
        let id = fixture.start(step).await;
        let failed = wait(&fixture.client, &id).await;
        assert!(error(&failed, "s").contains("the gate is broken"), "{}", error(&failed, "s"));
        *fixture.gate.fails_after.lock().unwrap() = None;
        let model = text(&fixture.retry_successfully(&id).await, "s", "model");
        assert_eq!(fixture.client.model("w.s").await.unwrap().id.to_string(), model);
    }
}

#[tokio::test]
async fn a_version_is_registered_once_whichever_attempt_arrives_first() {
    let fixture = Fixture::new().await;
    train(&fixture.client, "ridge").await;
    // The response is lost, and somebody else registers a version before the retry.
    let (id, request) =
        fixture.interrupt("register = { name = 'lost', model = 'ridge' }", "dml.lineage").await;
    fixture.deliver(request).await;
    fixture.client.register("lost", &NewModelVersion::new("ridge")).await.unwrap();
    assert_eq!(text(&fixture.retry_successfully(&id).await, "s", "model"), "lost@1");
    assert_eq!(version_count(&fixture.client, "lost").await, 2);
    let lineage = fixture.client.lineage(&LineageQuery::model("lost@1")).await.unwrap();
    assert_eq!(lineage.runs[0].run, id);

    // The request is delayed until after the retry.
    let (id, request) =
        fixture.interrupt("register = { name = 'late', model = 'ridge' }", "dml.lineage").await;
    fixture.retry_successfully(&id).await;
    fixture.deliver(request).await;
    assert_eq!(version_count(&fixture.client, "late").await, 1);
}

#[tokio::test]
async fn parallel_items_each_register_one_version() {
    let (_cluster, client) = with_tables().await;
    train(&client, "ridge").await;
    let source =
        "name = 'w'\n[steps.s]\nfor_each = [1, 2, 3, 4, 5, 6]\nregister = { name = 'm', model = 'ridge' }";
    let run = succeed(&client, source).await;
    let mut versions: Vec<u64> = serde_json::from_value(outputs(&run, "s")["version"].take()).unwrap();
    versions.sort_unstable();
    assert_eq!((versions, version_count(&client, "m").await), (vec![1, 2, 3, 4, 5, 6], 6));
}

#[tokio::test]
async fn a_repeated_attempt_does_not_undo_a_later_move_of_an_alias() {
    let fixture = Fixture::new().await;
    let client = &fixture.client;
    fixture.register_models().await;
    for (alias, is_late) in [("lost", false), ("late", true)] {
        let step = format!("alias = {{ model = 'm@1', alias = '{alias}' }}");
        let (id, request) = fixture.interrupt(&step, "set_alias").await;
        if is_late {
            fixture.retry_successfully(&id).await;
            client.set_alias("m", alias, 2, Some(1)).await.unwrap();
            fixture.deliver(request).await;
        } else {
            fixture.deliver(request).await;
            client.set_alias("m", alias, 2, Some(1)).await.unwrap();
            fixture.retry_successfully(&id).await;
        }
        let state = client.alias("m", alias).await.unwrap();
        assert_eq!((state.version, state.history.len()), (Some(2), 2), "{alias}");
    }
}

#[tokio::test]
async fn a_repeated_attempt_does_not_undo_a_later_rollout() {
    let fixture = Fixture::new().await;
    fixture.register_models().await;
    let (id, request) = fixture.interrupt("deploy = { name = 'd', model = 'm@1' }", "\"selector\"").await;
    fixture.deliver(request).await;
    deploy(&fixture.client, "d", "m@2").await;
    assert!(error(&fixture.retry(&id).await, "s").contains("stopped or replaced"));
    assert_eq!(fixture.client.deployment("d", WAIT).await.unwrap().serving.unwrap(), "m@2");
}

#[tokio::test]
async fn a_failed_rollout_fails_the_step_and_a_retry_deploys_the_same_version() {
    let fixture = Fixture::new().await;
    let client = &fixture.client;
    fixture.register_models().await;
    let mut only_ridge = Registry::empty();
    only_ridge.add(Ridge).unwrap();
    let limited = start_worker(fixture.db.router(), "limited", only_ridge, 0);
    deploy(client, "d", "m@1").await;
    let has_workers =
        async |count| (client.deployment("d", WAIT).await.unwrap().workers.len() == count).then_some(());
    until("both workers are assigned", async || has_workers(2).await).await;
    let failed = run(client, "name = 'w'\nsteps.s.deploy = { name = 'd', model = 'decision_tree' }").await;
    assert!(error(&failed, "s").starts_with("d@1 failed to load: limited"), "{}", error(&failed, "s"));

    limited.stop(Duration::from_secs(1)).await;
    until("one worker is left", async || has_workers(1).await).await;
    let retried = fixture.retry_successfully(&failed.summary.id).await;
    assert_eq!((text(&retried, "s", "model"), text(&retried, "s", "previous")), ("d@1".into(), "m@1".into()));
    assert_eq!(version_count(client, "d").await, 1);
}
