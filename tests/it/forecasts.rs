//! Forecasters on a cluster: reproducibility, the console and the prediction log.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use axum::{
    body::{Bytes, to_bytes},
    extract::Request as HttpRequest,
    middleware::{Next, from_fn},
};
use dml::{
    Client, Digest, Peer, Registry, TrainingRequest, Worker,
    compute::Engine,
    core::{
        ForecastOptions,
        node::{Request, Response},
        rng,
        training::State,
    },
    net::{link::Link, worker::Options},
    view::{ForecastQuery, NewModelVersion, OutcomesQuery, QualityQuery, TrainingView},
};
use serde_json::{Value, json};

use crate::{
    common::{cluster, counter, upload},
    console::Browser,
    deployments::{WAIT, until},
    files::call,
};

/// Uploads five years of monthly sales in two shops, and starts a forecast of the first quarter of 2025.
pub(crate) async fn start(client: &Client) -> TrainingView {
    let mut csv = "shop,month,units\n".to_string();
    for (seed, shop) in [(1, "north"), (2, "<blink>south")] {
        for step in 0..60 {
            let units = 100 * seed + 5 * (step % 12) + rng::below(seed, step, 20);
            csv += &format!("{shop},{}-{:02}-01,{units}\n", 2020 + step / 12, 1 + step % 12);
        }
    }
    upload(client, "sales", csv.into()).await;
    let options = ForecastOptions::new(3).series(["shop"]);
    let request = TrainingRequest::new("sales", "units").time("month").forecast(options);
    client.create_training(&request).await.unwrap()
}

/// Waits until a training has succeeded, and returns the digest of its model's file.
pub(crate) async fn finish(client: &Client, training: &TrainingView) -> Digest {
    let done = client.watch_training(&training.id.to_string(), |_| ()).await.unwrap();
    assert_eq!(done.state, State::Succeeded, "{done:#?}");
    done.models[0].digest.unwrap()
}

/// Like [`finish`], and also returns the forecasts as CSV.
pub(crate) async fn results(client: &Client, training: &TrainingView) -> (Digest, Bytes) {
    let digest = finish(client, training).await;
    let model = training.models[0].id.to_string();
    let (rows, _) = client.forecast(&model, &ForecastQuery::default(), "text/csv").await.unwrap();
    (digest, to_bytes(rows, usize::MAX).await.unwrap())
}

/// Returns the [`results`] of an undisturbed cluster.
pub(crate) async fn results_on(workers: usize, slots: usize) -> (Digest, Bytes) {
    let cluster = cluster(workers, slots);
    results(&cluster.client, &start(&cluster.client).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forecast_is_identical_for_any_workers_and_after_its_worker_is_killed() {
    let expected = results_on(1, 1).await;
    assert_eq!(String::from_utf8_lossy(&expected.1).lines().count(), 1 + 2 * 3);
    assert_eq!(results_on(3, 2).await, expected);

    let cluster = cluster(0, 1);
    let training = start(&cluster.client).await;
    let (id, fit) = (training.id, training.models[0].id);
    let is_cut_off = Arc::new(AtomicBool::new(false));
    let shared = (cluster.db.clone(), is_cut_off.clone());
    // Once the worker holds the fit's lease, none of its requests arrives, so it cannot finish before it is killed.
    let router = cluster.db.router().layer(from_fn(move |request: HttpRequest, next: Next| {
        let (db, is_cut_off) = shared.clone();
        async move {
            let Ok(Response::Leases(leases)) = db.ask(Request::Leases { id }).await else { panic!() };
            is_cut_off.fetch_or(leases.iter().any(|lease| lease.slot.job == fit), SeqCst);
            if is_cut_off.load(SeqCst) {
                std::future::pending::<()>().await;
            }
            next.run(request).await
        }
    }));
    let options = Options { name: "doomed".into(), slots: 1, ..Options::default() };
    let doomed =
        Worker::new(Link::new([Peer::router(router)]), Arc::new(Engine::new(Registry::default())), options);
    let running = tokio::spawn(async move { doomed.run().await });
    until("the worker has the fit", async || is_cut_off.load(SeqCst).then_some(())).await;
    running.abort();
    cluster.work();
    assert_eq!(results(&cluster.client, &training).await, expected);
    assert!(counter(&cluster, "dml_leases_lost_total").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_units_of_a_divided_forecast_give_one_result_on_any_workers() {
    let line = |row: u64| format!("{},{},{}\n", row / 16, row % 16, row / 16 + rng::below(1, row, 20));
    let csv = "shop,step,units\n".to_string() + &String::from_iter((0..4000).map(line));
    let mut found = Vec::new();
    for workers in [1, 3] {
        let cluster = cluster(workers, 1);
        upload(&cluster.client, "sales", csv.clone().into()).await;
        let options = ForecastOptions::new(1).series(["shop"]);
        let request = TrainingRequest::new("sales", "units").time("step").forecast(options);
        let training = cluster.client.create_training(&request).await.unwrap();
        assert_eq!(training.models[0].units, 2);
        found.push(results(&cluster.client, &training).await);
    }
    assert_eq!(found[0], found[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_plots_the_chosen_series_and_escapes_its_name() {
    let cluster = cluster(1, 1);
    let training = start(&cluster.client).await;
    finish(&cluster.client, &training).await;
    let browser = Browser(cluster.api.clone());
    for (path, expected) in [
        ("", "id=\"tab-forecast\""),
        ("", "<option value=\"&lt;blink&gt;south\""),
        ("?series=north", "/plot.svg?series=north\""),
        ("?series=south", "/plot.svg?series=%3Cblink%3Esouth\""),
        ("?series=%3Cblink%3Ewest", "no series matches"),
        ("/plot.svg?series=north", "units: north"),
        ("/plot.svg?series=%3Cblink%3Esouth", "units: &lt;blink&gt;south"),
    ] {
        let page = browser.get(&format!("/models/{}{path}", training.models[0].id)).await;
        assert!(page.status == 200 && page.text.contains(expected), "{path}: no {expected} in {}", page.text);
        assert!(!page.text.contains("<blink"), "{path}: {}", page.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployed_forecaster_logs_its_forecasts_and_scores_them_on_outcomes() {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    let training = start(client).await;
    let (_, rows) = results(client, &training).await;
    let rows = String::from_utf8_lossy(&rows);
    let forecast = rows.lines().find_map(|line| line.strip_prefix("north,2025-02-01,"));
    let forecast: f64 = forecast.unwrap().parse().unwrap();
    client.register("m", &NewModelVersion::new(training.id.to_string())).await.unwrap();
    let settings = json!({"model": "m@1", "log_predictions": true, "id_column": "id"});
    client.deploy("d", &serde_json::from_value(settings).unwrap()).await.unwrap();
    assert!(client.deployment("d", WAIT).await.unwrap().failure.is_none());

    let queries = "id,shop,month\na,north,2025-02-01\nb,north,2025-03-01\n";
    client.query_file("d", "text/csv", queries).await.unwrap();
    client.add_outcomes("d", &OutcomesQuery::default(), "id,units\na,150\n".into()).await.unwrap();
    let log = call(&cluster.api, "GET", "/v1/deployments/d/log?format=json", &[], "").await;
    let log: Vec<Value> = serde_json::from_slice(log.body()).unwrap();
    let row = log.iter().find(|row| row["id"] == "a").unwrap();
    assert_eq!((row["shop"].as_str(), row["units"].as_f64()), (Some("north"), Some(150.0)), "{row}");
    assert!(row["month"].as_str().unwrap().starts_with("2025-02-01"), "{row}");
    assert!((row["prediction"].as_f64().unwrap() - forecast).abs() < 1e-9, "{row}");

    let quality = client.deployment_quality("d", &QualityQuery::default()).await.unwrap();
    let version = &quality.versions[0];
    assert_eq!((version.predictions, version.outcomes), (2, 1));
    assert!((version.metrics["rmse"] - (150.0 - forecast).abs()).abs() < 1e-9, "{version:?}");
    assert!(version.expected["rmse"] > 0.0, "the backtest gives the expected error");
}
