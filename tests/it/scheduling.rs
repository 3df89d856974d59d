//! Cancellation, sharing of workers, scheduling classes and memory admission.

mod backlog;
pub(crate) mod gated;
mod traffic;

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use dml::{
    Client, ClientError, Db, Digest, Peer, Registry, Worker,
    compute::Engine,
    core::{
        Params, Value, WorkerResources,
        lease::MAX_LOST_LEASES,
        node::{Request, Response, Settings},
        rng,
        training::State,
    },
    net::{
        db,
        link::Link,
        worker::{Options, Resources},
    },
    store::MemoryStore,
    view::{
        Bottleneck, DownloadOptions, NewModel, NewRequirements, NodeView, PredictionRequest, StudyRequest,
        TrainingRequest, TrainingView, UnitSpan,
    },
};
use serde_json::json;

use self::gated::{Gate, Gated};
use crate::common::{digests_and_metrics, edited, penguins, training, upload_whole};

const MIB: u64 = 1 << 20;

/// One db node with the penguins table, and the workers that a test adds.
struct Fixture {
    db: Db,
    client: Client,
    gate: Arc<Gate>,
    engine: Arc<Engine>,
}

impl Fixture {
    async fn new() -> Self {
        Self::with_lease(Settings::default().lease).await
    }

    async fn with_lease(lease: Duration) -> Self {
        let options =
            db::Options { settings: Settings { lease, ..Settings::default() }, ..Default::default() };
        let db = Db::start(Arc::new(MemoryStore::default()), options).unwrap();
        let gate = Arc::<Gate>::default();
        let mut registry = Registry::default();
        registry.add(Gated(gate.clone())).unwrap();
        let engine = Arc::new(Engine::new(registry));
        let api = Worker::new(Link::new([Peer::router(db.router())]), engine.clone(), Options::default());
        let client = Client::new([Peer::router(api.router())]);
        upload_whole(&client, "penguins", penguins()).await;
        Self { db, client, gate, engine }
    }

    /// Starts a worker and waits until the db node knows it.
    async fn add_worker(&self, name: &str, slots: usize, labels: &[&str], memory: Option<u64>) -> Worker {
        let mut resources = Resources::default();
        resources.labels = labels.iter().map(|label| (*label).into()).collect();
        resources.memory = memory;
        let options = Options { name: name.into(), slots, ..Options::default() };
        let link = Link::new([Peer::router(self.db.router())]);
        let worker = Worker::builder(link, self.engine.clone()).options(options).resources(resources).build();
        let running = worker.clone();
        tokio::spawn(async move { running.run().await });
        until(async || self.worker(name).await.is_some()).await;
        worker
    }

    async fn worker(&self, name: &str) -> Option<NodeView> {
        self.client.nodes().await.unwrap().into_iter().find(|node| node.id == name)
    }

    async fn resources(&self, name: &str) -> WorkerResources {
        self.worker(name).await.unwrap().resources.unwrap()
    }

    async fn start(&self, request: &TrainingRequest) -> String {
        self.client.create_training(request).await.unwrap().id.to_string()
    }

    async fn finish(&self, id: &str) -> TrainingView {
        let view =
            tokio::time::timeout(TIMEOUT, self.client.watch_training(id, |_| ())).await.unwrap().unwrap();
        assert_eq!(view.state, State::Succeeded, "{view:?}");
        view
    }

    async fn until_running(&self, units: usize) {
        until(async || self.gate.running.load(SeqCst) == units).await;
    }
}

/// Bounds a test that would otherwise hang. No test depends on how long anything takes.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn until(condition: impl AsyncFn() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("the condition never held");
}

fn model(kind: &str, params: &[(&str, i64)]) -> NewModel {
    let params = params.iter().map(|(name, value)| ((*name).into(), Value::Int(*value)));
    NewModel { kind: kind.into(), params: Params(params.collect()) }
}

fn on_penguins(models: impl Into<Vec<NewModel>>) -> TrainingRequest {
    training("penguins", "body_mass_g").models(models.into())
}

/// Returns a grid search over one hyperparameter.
fn grid(kind: &str, param: &str, values: &[i64]) -> StudyRequest {
    let models = json!([{ "kind": kind, "space": { param: values } }]);
    let study =
        json!({ "dataset": "penguins", "target": "body_mass_g", "strategy": "grid", "models": models });
    serde_json::from_value(study).unwrap()
}

fn gated_study() -> StudyRequest {
    grid("gated", "peak_mib", &[1, 2, 3, 4])
}

fn requiring(labels: &[&str], slots: Option<u32>, memory: Option<u64>) -> NewRequirements {
    let mut requirements = NewRequirements::default();
    requirements.labels = labels.iter().map(|label| (*label).into()).collect();
    requirements.slots = slots;
    requirements.memory = memory;
    requirements
}

fn constrained(training: &TrainingRequest, requires: NewRequirements) -> TrainingRequest {
    let mut request = training.clone();
    request.options.requires = requires;
    request
}

fn refusal<T: std::fmt::Debug>(response: Result<T, ClientError>) -> (String, String) {
    let Err(ClientError::Problem(problem)) = response else { panic!("not refused: {response:?}") };
    (problem.code.to_string(), problem.detail)
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_or_deleting_a_study_stops_its_trials() {
    for stop in [|id| Request::Cancel { id }, |id| Request::Delete { id, name: None }] {
        let fixture = Fixture::new().await;
        fixture.add_worker("w", 2, &[], None).await;
        let study = fixture.client.create_study(&gated_study()).await.unwrap();
        fixture.until_running(2).await;
        fixture.db.ask(stop(study.id)).await.unwrap();
        fixture.until_running(0).await;
        until(async || fixture.worker("w").await.unwrap().busy == 0).await;

        // The interrupted trials did not fail: they run again.
        fixture.gate.is_open.store(true, SeqCst);
        let id = fixture.client.create_study(&gated_study()).await.unwrap().id.to_string();
        let resumed = fixture.client.study(&id, TIMEOUT).await.unwrap();
        assert_eq!((resumed.state, resumed.failed), (State::Succeeded, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_that_kills_its_workers_does_not_fail_the_study() {
    let fixture = Fixture::with_lease(Duration::from_secs(2)).await;
    let new = edited!(grid("gated", "peak_mib", &[1, 2]), batch = Some(1));
    let id = fixture.client.create_study(&new).await.unwrap().id.to_string();
    let is_idle = async || fixture.client.routing(&id).await.unwrap().leases.is_empty();
    for killed in 0..MAX_LOST_LEASES as usize {
        let options = Options { name: format!("w{killed}"), slots: 1, ..Options::default() };
        let link = Link::new([Peer::router(fixture.db.router())]);
        let worker = Worker::new(link, fixture.engine.clone(), options);
        let running = tokio::spawn(async move { worker.run().await });
        // The gate is closed, so the worker dies before its trial has a result.
        until(async || fixture.gate.started.load(SeqCst) > killed).await;
        running.abort();
        until(is_idle).await;
    }
    fixture.add_worker("survivor", 1, &[], None).await;
    until(async || fixture.client.study(&id, Duration::ZERO).await.unwrap().failed > 0).await;
    fixture.gate.is_open.store(true, SeqCst);

    let study = fixture.client.study(&id, TIMEOUT).await.unwrap();
    assert_eq!((study.state, study.done, study.failed), (State::Succeeded, 2, 1), "{study:#?}");
    let trials = fixture.client.trials(&id).await.unwrap().items;
    assert!(trials[0].error.is_none() && trials[0].number == 1, "{trials:#?}");
    let why = trials[1].error.clone().unwrap();
    assert!(why.contains("no worker lived"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tpe_runs_a_window_of_trials_at_once_and_each_trial_once() {
    let fixture = Fixture::new().await;
    fixture.add_worker("w", 16, &[], None).await;
    let study = json!({
        "dataset": "penguins", "target": "body_mass_g", "trials": 30, "validation": { "holdout": 0.2 },
        "models": [{ "kind": "gated", "space": { "peak_mib": Vec::from_iter(0..30) } }],
    });
    let study: StudyRequest = serde_json::from_value(study).unwrap();
    let id = fixture.client.create_study(&study).await.unwrap().id.to_string();
    fixture.until_running(12).await;
    fixture.gate.is_open.store(true, SeqCst);
    let study = fixture.client.study(&id, TIMEOUT).await.unwrap();
    assert_eq!((study.state, study.done, study.failed), (State::Succeeded, 30, 0));
    fixture.finish(&study.training.unwrap().to_string()).await;
    assert_eq!(fixture.gate.most_running.load(SeqCst), 12);
    assert_eq!(fixture.gate.started.load(SeqCst), 32, "the trials, the final evaluation and the refit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_stays_busy_until_cancelled_work_has_stopped() {
    let fixture = Fixture::new().await;
    fixture.gate.ignores_interrupts.store(true, SeqCst);
    fixture.add_worker("w", 1, &[], None).await;
    let id = fixture.start(&on_penguins([model("gated", &[])])).await;
    until(async || fixture.gate.running.load(SeqCst) == 1 && fixture.resources("w").await.busy == 1).await;
    fixture.client.cancel(&id).await.unwrap();
    assert!(fixture.client.routing(&id).await.unwrap().leases.is_empty());
    assert_eq!(fixture.worker("w").await.unwrap().busy, 1);
    fixture.gate.is_open.store(true, SeqCst);
    until(async || fixture.worker("w").await.unwrap().busy == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_job_finishes_while_a_study_occupies_every_slot() {
    let alone = Fixture::new().await;
    alone.add_worker("w", 1, &[], None).await;
    let small = on_penguins([model("ridge", &[]), model("random_forest", &[("n_estimators", 5)])]);
    let expected = digests_and_metrics(&alone.finish(&alone.start(&small).await).await);
    for priority in [0, 100] {
        let fixture = Fixture::new().await;
        fixture.add_worker("a", 1, &[], None).await;
        fixture.add_worker("b", 1, &[], None).await;
        let study = fixture.client.create_study(&gated_study()).await.unwrap();
        fixture.until_running(2).await;
        let id = fixture.start(&edited!(small.clone(), options.priority = Some(priority))).await;
        assert_eq!(digests_and_metrics(&fixture.finish(&id).await), expected);
        assert_eq!(fixture.gate.started.load(SeqCst), 2, "the trials were suspended, not restarted");
        fixture.gate.is_open.store(true, SeqCst);
        assert_eq!(
            fixture.client.study(&study.id.to_string(), TIMEOUT).await.unwrap().state,
            State::Succeeded
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_unit_can_be_cancelled() {
    let fixture = Fixture::new().await;
    fixture.add_worker("w", 1, &[], None).await;
    let low = fixture.start(&on_penguins([model("gated", &[])])).await;
    fixture.until_running(1).await;
    fixture
        .start(&edited!(on_penguins([model("gated", &[("peak_mib", 1)])]), options.priority = Some(1)))
        .await;
    fixture.until_running(2).await;
    until(async || fixture.resources("w").await.suspended == 1).await;
    fixture.client.cancel(&low).await.unwrap();
    fixture.until_running(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_lease_of_an_idle_worker_is_renewed_before_it_expires() {
    let fixture = Fixture::with_lease(Duration::from_secs(3)).await;
    fixture.add_worker("a", 1, &[], None).await;
    fixture.add_worker("b", 1, &[], None).await;
    let id = fixture.start(&on_penguins([model("gated", &[])])).await;
    fixture.until_running(1).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    fixture.gate.is_open.store(true, SeqCst);
    fixture.finish(&id).await;
    assert_eq!(fixture.gate.started.load(SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_study_and_its_training_wait_for_a_worker_with_their_label() {
    let fixture = Fixture::new().await;
    fixture.add_worker("plain", 1, &[], None).await;
    let mut request =
        edited!(grid("ridge", "alpha", &[1, 2]), options.priority = Some(7), name = Some("tuned".into()));
    request.options.requires = requiring(&["gpu"], None, None);
    let id = fixture.client.create_study(&request).await.unwrap().id.to_string();
    fixture.finish(&fixture.start(&on_penguins([model("lasso", &[])])).await).await;
    let routing = fixture.client.routing(&id).await.unwrap();
    assert!(routing.leases.is_empty() && routing.waiting[0].labels.contains("gpu"), "{routing:?}");

    fixture.add_worker("gpu", 1, &["gpu"], None).await;
    let best = fixture.client.study(&id, TIMEOUT).await.unwrap().training.unwrap();
    let view = fixture.finish(&best.to_string()).await;
    assert_eq!((view.priority, view.name.as_deref()), (7, Some("tuned")));
    let watch = Request::Watch { id: best, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = fixture.db.ask(watch).await.unwrap() else { panic!() };
    assert!(entries[0].record.names.metadata().requirements().declared.labels.contains("gpu"));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_a_request_replaces_its_requirements() {
    let fixture = Fixture::new().await;
    fixture.add_worker("w", 1, &[], None).await;
    let request = on_penguins([model("ridge", &[])]);
    let waiting = fixture
        .client
        .create_training(&constrained(&request, requiring(&["misspelled"], Some(4), None)))
        .await
        .unwrap();
    assert_eq!(fixture.finish(&fixture.start(&request).await).await.id, waiting.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_runs_only_as_many_units_as_fit() {
    for (peak_mib, slots) in [(300, None), (0, Some(2))] {
        let fixture = Fixture::new().await;
        fixture.add_worker("w", 5, &[], Some(1024 * MIB)).await;
        let request = on_penguins([model("gated", &[("units", 9), ("peak_mib", peak_mib)])]);
        let id = fixture
            .client
            .create_training(&constrained(&request, requiring(&[], slots, None)))
            .await
            .unwrap()
            .id
            .to_string();
        fixture.until_running(2).await;
        // The remaining slot is still available to a job that fits.
        fixture.finish(&fixture.start(&on_penguins([model("ridge", &[])])).await).await;
        fixture.gate.is_open.store(true, SeqCst);
        fixture.finish(&id).await;
        assert_eq!(fixture.gate.most_running.load(SeqCst), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_that_no_worker_can_hold_is_refused_at_once() {
    let fixture = Fixture::new().await;
    fixture.gate.is_open.store(true, SeqCst);
    fixture.add_worker("small", 1, &[], Some(512 * MIB)).await;
    let request = on_penguins([model("ridge", &[]), model("gated", &[("peak_mib", 1000)])]);
    let (code, detail) = refusal(fixture.client.create_training(&request).await);
    assert_eq!(code, "not-enough-memory");
    assert_eq!(
        detail,
        "gated needs up to 1.0 GiB of memory, but the largest worker, small, has 352.0 MiB for work units: add a \
         worker with more memory, or train only the models that fit: ridge"
    );
    assert!(fixture.client.trainings(&Default::default()).await.unwrap().items.is_empty());
    assert_eq!(refusal(fixture.client.create_study(&grid("gated", "peak_mib", &[1, 1000])).await).0, code);

    let overridden = fixture
        .client
        .create_training(&constrained(&request, requiring(&[], None, Some(100 * MIB))))
        .await
        .unwrap();
    fixture.finish(&overridden.id.to_string()).await;
    fixture.add_worker("large", 1, &[], Some(2048 * MIB)).await;
    fixture.finish(&fixture.start(&edited!(request, options.seed = Some(1))).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requirements_are_rejected() {
    let fixture = Fixture::new().await;
    let too_many: Vec<String> = (0..33).map(|label| label.to_string()).collect();
    let too_many: Vec<&str> = too_many.iter().map(String::as_str).collect();
    for invalid in [
        requiring(&["two words"], None, None),
        requiring(&[""], None, None),
        requiring(&too_many, None, None),
        requiring(&[], Some(0), None),
        requiring(&[], None, Some(0)),
    ] {
        assert_eq!(
            refusal(fixture.client.create_training(&constrained(&on_penguins([]), invalid)).await).0,
            "bad-requirements"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_larger_than_a_blob_is_stored_evaluated_and_used() {
    let fixture = Fixture::new().await;
    fixture.gate.is_open.store(true, SeqCst);
    fixture.add_worker("w", 1, &[], None).await;
    let view =
        fixture.finish(&fixture.start(&on_penguins([model("gated", &[("model_mib", 257)])])).await).await;
    let id = view.models[0].id.to_string();
    let file = fixture.client.download(&id, "native").await.unwrap();
    assert!(file.len() as u64 > 257 * MIB);
    assert_eq!(view.models[0].digest, Some(Digest::of(&file)));
    assert_eq!(Some(fixture.client.model(&id).await.unwrap().digest), view.models[0].digest);
    let request = PredictionRequest::new(id, "penguins");
    let prediction = fixture.client.create_prediction(&request).await.unwrap().id.to_string();
    until(async || fixture.client.prediction(&prediction, 1).await.unwrap().state == State::Succeeded).await;
}

/// Returns a CSV table with an `id` column, `columns` features and a target `y`, which has `classes` classes or is
/// numeric.
fn noise(rows: u64, columns: u64, classes: Option<u64>) -> Vec<u8> {
    let names: String = (0..columns).map(|column| format!("x{column},")).collect();
    let mut table = format!("id,{names}y\n");
    for row in 0..rows {
        let value = |column| rng::draw(row, column) % 1000;
        table += &format!("{row},");
        table.extend((0..columns).map(|column| format!("{},", value(column))));
        table += &classes
            .map_or_else(|| format!("{}\n", value(0) + value(1)), |classes| format!("c{}\n", row % classes));
    }
    table.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_too_wide_for_an_algorithm_is_refused_at_once() {
    let fixture = Fixture::new().await;
    upload_whole(&fixture.client, "wide", noise(60, 5000, None)).await;
    let request = training("wide", "y").models([model("ridge", &[])]);
    let (code, detail) = refusal(fixture.client.create_training(&request).await);
    assert_eq!(code, "too-many-features");
    assert!(detail.contains("select at most") && !detail.contains("text"), "{detail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prediction_in_slices_of_a_chunk_keeps_its_rows_aligned() {
    let fixture = Fixture::new().await;
    fixture.add_worker("w", 2, &[], None).await;
    let dataset = upload_whole(&fixture.client, "classes", noise(6000, 2, Some(400))).await;
    let request = training("classes", "y").models([model("gaussian_nb", &[])]);
    let model = fixture.finish(&fixture.start(&request).await).await.models[0].id.to_string();
    let request = PredictionRequest::new(model, dataset.id.to_string());
    let prediction = fixture.client.create_prediction(&request).await.unwrap();
    assert_eq!(prediction.units, 2, "the table is one chunk");
    let id = prediction.id.to_string();
    until(async || fixture.client.prediction(&id, 1).await.unwrap().state == State::Succeeded).await;
    let mut options = DownloadOptions::default();
    options.keep.push("id".into());
    let body = fixture.client.download_results(&id, "text/csv", &options).await.unwrap();
    let results = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let ids = str::from_utf8(&results).unwrap().lines().skip(1).map(|line| line.split(',').next().unwrap());
    assert!(ids.eq((0..6000).map(|row| row.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn boosting_uses_the_disk_of_a_small_worker_and_gives_the_same_model() {
    let table = noise(1_500_000, 2, None);
    let request =
        training("long", "y").models([model("gradient_boosting", &[("n_estimators", 2), ("max_leaves", 4)])]);
    let fit = async |memory| {
        let fixture = Fixture::new().await;
        fixture.add_worker("w", 1, &[], memory).await;
        upload_whole(&fixture.client, "long", table.clone()).await;
        let id = fixture.start(&request).await;
        let model = fixture.finish(&id).await.models.remove(0);
        let is_on_disk = |span: &UnitSpan| span.bottleneck == Some(Bottleneck::Memory);
        if memory.is_some() {
            until(async || fixture.client.timeline(&id).await.unwrap().spans.iter().any(is_on_disk)).await;
        }
        model
    };
    let whole = fit(None).await;
    let spilled = fit(Some(230 * MIB)).await;
    assert_eq!((spilled.id, spilled.digest), (whole.id, whole.digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_covers_many_shared_rounds_and_a_stopping_worker_leaves_them() {
    let fixture = Fixture::new().await;
    fixture.gate.is_open.store(true, SeqCst);
    let leaving = fixture.add_worker("a", 1, &[], None).await;
    fixture.add_worker("b", 1, &[], None).await;
    let id = fixture.start(&on_penguins([model("gated", &[("rounds", 1 << 30), ("units", 2)])])).await;
    let started = || fixture.gate.started.load(SeqCst);
    until(async || started() > 1000).await;
    let reported = fixture.client.nodes().await.unwrap().iter().find_map(|node| node.pieces).unwrap();
    assert!(reported < 500, "{reported} results were reported for 1000 work units");

    tokio::time::timeout(TIMEOUT, leaving.stop(3 * TIMEOUT))
        .await
        .expect("the worker releases its work unit");
    let before = started();
    until(async || started() > before + 10).await;
    fixture.client.cancel(&id).await.unwrap();
}
