//! Reproducibility: on any cluster, models and metrics are bit-identical to those of a sequential run.

use std::time::Duration;

use crate::common::{
    cluster, digests_and_metrics, edited, houses, penguins, stored_spec, train_sequentially, training,
    training_of_all_algorithms, upload, upload_whole,
};
use dml::{
    core::{Params, Task, Value, rng, training::State},
    view::{NewModel, NewValidation},
};

#[tokio::test(flavor = "multi_thread")]
async fn models_are_identical_for_any_number_of_workers_and_slots() {
    for (name, table, target, task, validation) in [
        ("penguins", penguins(), "species", Task::Classification, None),
        ("houses", houses(), "price", Task::Regression, Some(NewValidation::Folds(3))),
    ] {
        let mut seen = Vec::new();
        for (workers, slots) in [(1, 1), (1, 4), (2, 2), (7, 1)] {
            let cluster = cluster(workers, slots);
            upload(&cluster.client, name, table.clone()).await;
            let new =
                edited!(training_of_all_algorithms(name, target, task), options.validation = validation);
            let view = cluster.client.create_training(&new).await.unwrap();
            let view = cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
            assert_eq!(view.state, State::Succeeded, "{view:#?}");
            let results = digests_and_metrics(&view);
            // The other clusters are compared with the first.
            if seen.is_empty() {
                let spec = stored_spec(&cluster.store, view.id);
                let store = cluster.store.clone();
                let alone =
                    tokio::task::spawn_blocking(move || train_sequentially(store, &spec)).await.unwrap();
                let digests: Vec<_> =
                    results.iter().map(|(name, (digest, _))| (name.clone(), digest.unwrap())).collect();
                assert_eq!(digests, alone.into_iter().collect::<Vec<_>>());
            }
            let id = view.best.unwrap().to_string();
            let predicted = cluster.client.predict_csv(&id, table.clone().into()).await.unwrap();
            seen.push((results, predicted));
        }
        assert!(seen.windows(2).all(|two| two[0] == two[1]), "{seen:#?}");
    }
}

/// Generates a table of three chunks whose class depends on a few of its 24 columns.
fn wide() -> Vec<u8> {
    let names: Vec<String> = (0..24).map(|column| format!("x{column}")).collect();
    let mut csv = format!("{},y\n", names.join(","));
    for row in 0..120_000 {
        let values: Vec<u64> = (0..24).map(|column| rng::below(column, row, 10)).collect();
        values.iter().for_each(|value| csv.push_str(&format!("{value},")));
        let is_one = values[0] * values[1] + 3 * values[2] + rng::below(99, row, 20) > 40;
        csv.push_str(if is_one { "one\n" } else { "other\n" });
    }
    csv.into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_model_file_does_not_depend_on_shards() {
    let cluster = cluster(2, 1);
    upload_whole(&cluster.client, "wide", wide()).await;
    let mut digests = Vec::new();
    for shards in [1, 3] {
        let params = [("n_estimators", 2), ("shards", shards)]
            .map(|(name, value)| (name.to_string(), Value::Int(value)));
        let boosting = NewModel { kind: "gradient_boosting".into(), params: Params(params.into()) };
        let view = cluster.client.create_training(&training("wide", "y").models([boosting])).await.unwrap();
        let view = cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
        digests.push(view.models[0].digest.unwrap());
    }
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fit_whose_rounds_the_workers_share_is_reproducible() {
    // The plan counts all rows, but only one in 50 has a class, which keeps the rounds cheap.
    let wide = String::from_utf8(wide()).unwrap();
    let relabeled = wide.lines().enumerate().map(|(row, line)| {
        let (features, class) = line.rsplit_once(',').unwrap();
        match row {
            0 => format!("{line}\n"),
            _ if row % 50 == 0 => format!("{features},{class}{}\n", row / 50 % 2),
            _ => format!("{features},\n"),
        }
    });
    let table = String::from_iter(relabeled).into_bytes();
    let mut seen = Vec::new();
    for (workers, slots) in [(1, 1), (2, 1), (7, 2)] {
        let cluster = cluster(workers, slots);
        upload_whole(&cluster.client, "wide", table.clone()).await;
        let view = cluster.client.create_training(&training("wide", "y").model("logistic")).await.unwrap();
        let view = cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
        assert_eq!(view.state, State::Succeeded, "{view:#?}");
        let spec = stored_spec(&cluster.store, view.id);
        assert!(spec.models[0].plan.has_shards(), "{:?}", spec.models[0].plan);
        if seen.is_empty() {
            let store = cluster.store.clone();
            let alone = tokio::task::spawn_blocking(move || train_sequentially(store, &spec)).await.unwrap();
            assert_eq!(alone.into_values().collect::<Vec<_>>(), [view.models[0].digest.unwrap()]);
        }
        seen.push(digests_and_metrics(&view));
    }
    assert!(seen.windows(2).all(|two| two[0] == two[1]), "{seen:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn thread_count_does_not_affect_models() {
    let digests = [1, 4].map(|threads| {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        let runtime = tokio::runtime::Handle::current();
        let (store, spec) = tokio::task::block_in_place(|| {
            runtime.block_on(async {
                let cluster = cluster(1, 1);
                upload(&cluster.client, "penguins", penguins()).await;
                let view = cluster.client.create_training(&training("penguins", "species")).await.unwrap();
                (cluster.store.clone(), stored_spec(&cluster.store, view.id))
            })
        });
        pool.install(|| train_sequentially(store, &spec))
    });
    assert_eq!(digests[0], digests[1]);
    assert!(digests[0].len() >= 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_workers_does_not_affect_models() {
    let undisturbed = cluster(1, 2);
    upload(&undisturbed.client, "houses", houses()).await;
    let view = undisturbed.client.create_training(&training("houses", "price")).await.unwrap();
    let expected =
        digests_and_metrics(&undisturbed.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap());
    for (kill_after_ms, survivor) in [(1, 2), (40, 1), (150, 0)] {
        let cluster = cluster(3, 1);
        upload(&cluster.client, "houses", houses()).await;
        let view = cluster.client.create_training(&training("houses", "price")).await.unwrap();
        tokio::time::sleep(Duration::from_millis(kill_after_ms)).await;
        // Kill all workers but one while they hold leases.
        cluster
            .running
            .iter()
            .enumerate()
            .filter(|(n, _)| *n != survivor)
            .for_each(|(_, worker)| worker.abort());
        let view = cluster.client.watch_training(&view.id.to_string(), |_| ()).await.unwrap();
        assert_eq!(digests_and_metrics(&view), expected, "killed after {kill_after_ms} ms");
    }
}
