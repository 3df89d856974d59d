//! Trainings and studies on workers that cannot hold their table, against one worker that can.

use std::{
    io::Cursor,
    sync::{Arc, LazyLock},
    time::Duration,
};

use dml::{
    Client, ClientError, Db, Digest, Peer, Registry, Worker,
    compute::{
        Engine, Inputs, MemoryInputs,
        table::{Limits, read_table},
    },
    core::{Body, Dataset, JobRequirements, node::Request, rng, training::State},
    net::{
        link::Link,
        protocol::format::size,
        worker::{Options, Resources},
    },
    view::{TrainingRequest, TrainingView},
};
use serde_json::{Value as Json, json};

use crate::common::{digests_and_metrics, upload_whole};

const MIB: u64 = 1 << 20;
/// A disk cache that holds the table.
const DISK: u64 = 1024 * MIB;
const CHUNK_ROWS: usize = 10_000;

/// Bounds a test that would otherwise hang.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Two million rows with a numeric target, a binary one and one of 40 classes. Estimates count all rows, but only one in
/// 50 has targets, which keeps the fits cheap.
static TABLE: LazyLock<(MemoryInputs, Arc<Dataset>)> = LazyLock::new(|| {
    let mut csv = String::from("a,b,number,binary,many\n");
    for row in 0..40_000 {
        let [a, b, noise] = [4, 3, 10_000].map(|values| rng::below(values, row, values));
        let number = 5000 * (a ^ b) + noise;
        csv += &format!("{a},{b},{number},{},{}\n", u8::from(number > 12_000), number / 625);
        csv += &format!("{a},{b},,,\n").repeat(49);
    }
    let (chunks, columns) = read_table(Cursor::new(csv), Limits::default()).unwrap();
    let slices = chunks.iter().flat_map(|chunk| {
        let starts = (0..chunk.num_rows()).step_by(CHUNK_ROWS);
        starts.map(move |start| chunk.slice(start, CHUNK_ROWS.min(chunk.num_rows() - start)))
    });
    let mut inputs = MemoryInputs::default();
    let dataset = inputs.put_table(&Vec::from_iter(slices), columns);
    (inputs, dataset)
});

struct Fixture {
    db: Db,
    link: Link,
    client: Client,
    /// The workers' disk cache. Without one, a fit that exceeds their memory is refused.
    disk: u64,
}

impl Fixture {
    /// Starts a db node with [`TABLE`], and workers that each have `memory` for work units.
    async fn new(workers: usize, memory: u64) -> Self {
        Self::with_disk(workers, memory, 0).await
    }

    async fn with_disk(workers: usize, memory: u64, disk: u64) -> Self {
        let db = Db::in_memory().unwrap();
        let link = Link::new([Peer::router(db.router())]);
        let (inputs, dataset) = &*TABLE;
        for chunk in &dataset.chunks {
            link.put_blob(inputs.blob(chunk.digest).unwrap().to_vec()).await.unwrap();
        }
        let body = Body::Dataset(Dataset::clone(dataset));
        db.ask(Request::create(body, Some("table".into()))).await.unwrap();
        let api = Worker::new(link.clone(), Arc::new(Engine::new(Registry::default())), Options::default());
        let fixture = Self { db, link, client: Client::new([Peer::router(api.router())]), disk };
        fixture.add_workers(workers, memory).await;
        fixture
    }

    async fn add_workers(&self, count: usize, memory: u64) {
        for number in 0..count {
            let mut resources = Resources::default();
            // A worker keeps 64 MiB and an eighth of its limit for itself, besides its cache.
            resources.memory = Some((memory + 72 * MIB) / 7 * 8);
            resources.disk_cache = Some(self.disk);
            let options =
                Options { name: format!("w{number}"), slots: 1, cache_bytes: 8 << 20, ..Options::default() };
            let link = Link::new([Peer::router(self.db.router())]);
            let engine = Arc::new(Engine::new(Registry::default()));
            let worker = Worker::builder(link, engine).options(options).resources(resources).build();
            tokio::spawn(async move { worker.run().await });
        }
        let joined = async {
            while self.client.nodes().await.unwrap().iter().filter(|node| node.resources.is_some()).count()
                < count
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, joined).await.unwrap();
    }

    async fn requirements(&self, id: Digest) -> JobRequirements {
        self.link.record(id).await.unwrap().unwrap().names.metadata().requirements()
    }

    /// Returns a memory that is too small for the largest job of a resource.
    async fn too_little_for(&self, id: Digest) -> u64 {
        self.requirements(id).await.peak_memory() / 4 * 3
    }

    async fn finish(&self, id: Digest) -> TrainingView {
        let view = tokio::time::timeout(TIMEOUT, self.client.watch_training(&id.to_string(), |_| ()))
            .await
            .unwrap()
            .unwrap();
        assert!(view.models.iter().all(|model| model.state == State::Succeeded), "{view:?}");
        view
    }

    async fn train(&self, request: &TrainingRequest) -> TrainingView {
        self.finish(self.client.create_training(request).await.unwrap().id).await
    }
}

fn request<T: serde::de::DeserializeOwned>(target: &str, mut options: Json) -> T {
    options["dataset"] = json!("table");
    options["target"] = json!(target);
    options["task"] = json!(if target == "number" { "regression" } else { "classification" });
    options["features"] = json!(["a", "b"]);
    options["validation"] = json!({"holdout": 0.02});
    serde_json::from_value(options).unwrap()
}

fn assert_same_results(whole: &TrainingView, spilled: &TrainingView) {
    assert_eq!((spilled.id, spilled.best), (whole.id, whole.best));
    assert_eq!(digests_and_metrics(spilled), digests_and_metrics(whole));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_training_is_the_same_on_small_workers() {
    let request = request("number", json!({"budget": 0.01}));
    let large = Fixture::new(1, 2048 * MIB).await;
    let whole = large.train(&request).await;
    let small = Fixture::with_disk(1, large.too_little_for(whole.id).await, DISK).await;
    assert_same_results(&whole, &small.train(&request).await);
    assert!(small.requirements(whole.id).await.is_adapted_to_memory());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_classifier_moves_to_the_disk_when_its_request_is_repeated() {
    let large = Fixture::new(1, 2048 * MIB).await;
    for target in ["binary", "many"] {
        let params = json!({"n_estimators": 2, "max_leaves": 4, "early_stopping": true, "keep_best": true});
        let request = request(target, json!({"models": [{"kind": "gradient_boosting", "params": params}]}));
        let whole = large.train(&request).await;
        let small = Fixture::with_disk(0, 0, DISK).await;
        small.client.create_training(&request).await.unwrap();
        small.add_workers(3, large.too_little_for(whole.id).await).await;
        assert_same_results(&whole, &small.train(&request).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_study_and_its_final_fit_are_the_same_on_small_workers() {
    let models = json!([{"kind": "gradient_boosting", "params": {"n_estimators": 4}, "space": {"max_leaves": [2, 3, 5]}}]);
    let request = request("number", json!({"strategy": "halving", "reduction": 2, "models": models}));
    let tune = async |fixture: &Fixture| {
        let id = fixture.client.create_study(&request).await.unwrap().id;
        let finished = async {
            loop {
                let study = fixture.client.study(&id.to_string(), Duration::from_secs(1)).await.unwrap();
                if study.state.is_final() {
                    return study;
                }
            }
        };
        let study = tokio::time::timeout(TIMEOUT, finished).await.unwrap();
        assert_eq!((study.state, study.done, study.failed), (State::Succeeded, 3, 0), "{study:?}");
        (fixture.finish(study.training.unwrap()).await, study)
    };
    let large = Fixture::new(1, 2048 * MIB).await;
    let (whole, whole_study) = tune(&large).await;
    let small = Fixture::with_disk(2, large.too_little_for(whole.id).await, DISK).await;
    let (spilled, study) = tune(&small).await;
    assert_eq!((study.id, &study.leaders), (whole_study.id, &whole_study.leaders));
    assert_same_results(&whole, &spilled);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_that_fits_no_worker_gets_a_warning_and_a_stated_choice_is_refused() {
    let small = Fixture::with_disk(1, 64 * MIB, DISK).await;
    let defaults = request("number", json!({"effort": "fast", "metric": "mae"}));
    let created = small.client.create_training(&defaults).await.unwrap();
    small.client.cancel(&created.id.to_string()).await.unwrap();
    assert!(created.models.iter().all(|model| model.kind != "random_forest"));
    let warning = |code: &str| created.notes.iter().find(|note| note.warning && note.code == code);
    assert!(warning("models-omitted").unwrap().message.contains("random_forest"));
    assert!(warning("objective-replaced").is_some());

    let models = json!([{"kind": "gradient_boosting"}, {"kind": "random_forest"}]);
    let named =
        small.client.create_training(&request("number", json!({"models": models}))).await.unwrap_err();
    let ClientError::Problem(problem) = named else { panic!("{named:?}") };
    assert_eq!(problem.code, "not-enough-memory");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forecast_that_fits_a_worker_only_in_one_unit_is_not_divided() {
    let rows = (0..4000_u64).map(|step| format!("{step},{}\n", 10 * (step % 7) + rng::below(1, step, 20)));
    let table = String::from("t,y\n") + &String::from_iter(rows);
    let options = json!({"dataset": "series", "target": "y", "time": "t", "horizon": 1000});
    let forecast: TrainingRequest = serde_json::from_value(options).unwrap();
    let large = Fixture::new(1, 2048 * MIB).await;
    upload_whole(&large.client, "series", table.clone().into()).await;
    let divided = large.train(&forecast).await;

    let small = Fixture::new(1, large.requirements(divided.id).await.peak_memory() - MIB).await;
    upload_whole(&small.client, "series", table.into()).await;
    let undivided = small.train(&forecast).await;
    assert!(divided.models[0].units > 1 && undivided.models[0].units == 1);
    assert_eq!(digests_and_metrics(&undivided), digests_and_metrics(&divided));
    assert_eq!(small.client.create_training(&forecast).await.unwrap().id, undivided.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_training_is_admitted_wherever_its_lowest_budget_is() {
    let mut lowered = 0;
    for mebibytes in [64, 80, 96, 112, 128, 160, 192, 256] {
        let fixture = Fixture::with_disk(1, mebibytes * MIB, DISK).await;
        let submit = async |options: Json| {
            let created = fixture.client.create_training(&request("number", options)).await.ok()?;
            fixture.client.cancel(&created.id.to_string()).await.unwrap();
            Some(created.notes)
        };
        // A stated budget is never lowered.
        let has_room = submit(json!({"budget": 1})).await.is_some();
        let Some(notes) = submit(json!({})).await else {
            assert!(!has_room && submit(json!({"budget": 0.01})).await.is_none(), "{mebibytes} MiB");
            continue;
        };
        let is_lowered = notes.iter().any(|note| note.warning && note.code == "budget-lowered");
        assert_eq!(is_lowered, !has_room, "{mebibytes} MiB: {notes:?}");
        lowered += usize::from(is_lowered);
    }
    assert!(lowered > 0, "no worker had the size at which only a lower budget fits");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_fits_neither_memory_nor_disk_is_refused_with_both_sizes() {
    let mut models = json!([{"kind": "gradient_boosting", "params": {"n_estimators": 2}}]);
    let training = request("number", json!({"models": models}));
    // Without workers, every request is admitted with its estimates.
    let idle = Fixture::new(0, 0).await;
    let id = idle.client.create_training(&training).await.unwrap().id;
    let needed = size(idle.requirements(id).await.peak_memory());
    let memory = idle.too_little_for(id).await;

    let small = Fixture::with_disk(1, memory, MIB).await;
    let refusal = small.client.create_training(&training).await.unwrap_err().to_string();
    for part in [format!("needs up to {needed} of memory"), format!("`--disk-cache` of {needed}")] {
        assert!(refusal.contains(&part), "{refusal}");
    }
    models[0]["space"] = json!({"max_leaves": [2, 3]});
    let study = small.client.create_study(&request("number", json!({"models": models}))).await.unwrap_err();
    assert!(study.to_string().contains("`--disk-cache` of"), "{study}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_the_stage_that_fits_no_worker() {
    let small = Fixture::with_disk(1, 48 * MIB, DISK).await;
    let models = json!([{"kind": "gradient_boosting", "params": {"n_estimators": 2}, "space": {"max_leaves": [2, 3]}}]);
    let study = small.client.create_study(&request("binary", json!({"models": models}))).await.unwrap_err();
    assert!(study.to_string().starts_with("the study's final training needs"), "{study}");
    let default = small.client.create_training(&request("many", json!({}))).await.unwrap_err();
    assert!(default.to_string().starts_with("the default training needs"), "{default}");
}
