//! Tests that when a db node dies during a training, the worker fails over and produces bit-identical results.

use std::{collections::BTreeMap, sync::OnceLock};

use dml_core::{Digest, rng, training::State};
use dml_net::{
    client::{Client, ClientError, UploadChunk},
    cluster::{self, Cluster as Embedded},
    protocol::view::{DatasetView, NewModel, TrainingRequest, TrainingView},
};
use futures_util::stream;

use crate::turmoil::hosts::{Cluster, client, for_seeds};

/// Returns a small CSV table with two classes.
pub(crate) fn table() -> Vec<u8> {
    let row = |n: u64| {
        let [x, y, z] = [0, 1, 2].map(|column| rng::below(7, 3 * n + column, 100));
        let class = if x + y + rng::below(8, n, 40) > 110 { "high" } else { "low" };
        format!("{x},{y},{},{class}\n", ["red", "green", ""][z as usize % 3])
    };
    let rows: String = (0..200).map(row).collect();
    format!("x,y,colour,class\n{rows}").into_bytes()
}

fn upload_chunks() -> Vec<UploadChunk> {
    table().chunks(1000).map(|chunk| Ok(chunk.to_vec().into())).collect()
}

/// Each model's digest and metrics, which must not depend on the cluster.
pub(crate) type ModelResults = BTreeMap<String, (Option<Digest>, String)>;

fn results(view: &TrainingView) -> ModelResults {
    let models = view.models.iter();
    models
        .map(|model| {
            let metrics = model.metrics.as_ref().map(ToString::to_string).unwrap_or_default();
            (model.name.clone(), (model.digest, metrics))
        })
        .collect()
}

/// Uploads the table. The client cannot replay a stream, so a failed upload is retried from the start here.
pub(crate) async fn upload(client: &Client) -> Result<DatasetView, ClientError> {
    let mut retries = 20;
    loop {
        let uploaded = client.upload("table", "text/csv", stream::iter(upload_chunks())).await;
        if uploaded.is_ok() || retries == 0 {
            return uploaded;
        }
        retries -= 1;
    }
}

/// Uploads the table and trains both single-round and multi-round algorithms on it.
pub(crate) async fn train(client: Client) -> Result<ModelResults, String> {
    let dataset = upload(&client).await.map_err(|error| error.to_string())?;
    let algorithms = ["logistic", "gaussian_nb", "decision_tree", "gradient_boosting"];
    let models = algorithms.map(|kind| NewModel { kind: kind.into(), ..Default::default() }).to_vec();
    let new = TrainingRequest::new(dataset.id.to_string(), "class").models(models);
    let view = client.create_training(&new).await.map_err(|error| error.to_string())?;
    let view =
        client.watch_training(&view.id.to_string(), |_| ()).await.map_err(|error| error.to_string())?;
    if view.state == State::Succeeded { Ok(results(&view)) } else { Err(format!("{view:#?}")) }
}

/// Returns the results of a fault-free run on one db node and one worker, without a network.
pub(crate) fn baseline() -> &'static ModelResults {
    static BASELINE: OnceLock<ModelResults> = OnceLock::new();
    BASELINE.get_or_init(|| {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let cluster = Embedded::start(cluster::Options::default()).expect("an in-memory cluster starts");
            train(cluster.client()).await.expect("no fault is active")
        })
    })
}

/// Work units run on real threads, and results that arrive together share a write, so the number of writes in a
/// training varies. If it ends before the chosen write, the fault moves to an earlier one.
fn a_db_dies(seed: u64) {
    let has_died = [80, 40, 20, 1].into_iter().any(|writes| a_db_dies_within(seed, writes));
    assert!(has_died, "seed {seed}: the training finished before the fault");
}

/// Returns false if the training has succeeded before the fault.
fn a_db_dies_within(seed: u64, writes: u64) -> bool {
    let mut cluster = Cluster::new(seed, 1);
    cluster.await_membership();
    let trained = cluster.start(train(client(1)));
    let victim = seed as usize % 3;
    cluster.run_until("the training has started", |dbs| dbs.iter().all(|db| db.user_records().len() > 2));
    // Cut the power during a write.
    cluster.dbs[victim].disk().cut_power_after(1 + cluster.draw(0, writes));
    cluster
        .run_until("the disk loses power", |dbs| dbs[victim].disk().is_off() || trained.borrow().is_some());
    let was_running = trained.borrow().is_none();
    cluster.crash(victim);
    cluster.run_until("the training finishes without the crashed node", |_| trained.borrow().is_some());
    let results = trained.take().expect("the training has finished");
    assert_eq!(results.as_ref(), Ok(baseline()), "seed {seed}");

    cluster.bounce(victim);
    cluster.await_membership();
    cluster.await_convergence();
    was_running
}

#[test]
fn a_training_survives_a_db_node_that_loses_power() {
    assert_eq!(baseline().len(), 4);
    for_seeds(3, a_db_dies);
}
