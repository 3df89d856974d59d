//! Deploys a model of delivery times, detects its decay from outcomes, retrains it on its prediction log, and promotes
//! the new version after a trial as a shadow. The cluster runs in this process.
//!
//! `cargo run --example monitoring`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{error::Error, ops::Range, time::Duration};

use dml::{
    Client, Cluster, TrainingRequest,
    cluster::Options,
    view::{
        ComparisonVerdict, NewDeployment, NewLogDataset, OutcomesQuery, PredictionLogView, QualityQuery,
        VersionComparisonQuery,
    },
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const NAME: &str = "eta";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Minutes per kilometer, before and after traffic slows.
const FAST: f64 = 3.0;
const SLOW: f64 = 5.0;

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::start(Options { workers: 1, ..Options::default() })?;
    let client = cluster.client();
    let past = csv("km,minutes", 0..500, |order| format!("{},{}", km(order), minutes(order, FAST)));
    client.upload("past", "text/csv", futures_util::stream::iter([Ok(past.into())])).await?;
    let mut first = NewDeployment::new(train(&client, "past").await?);
    first.log_predictions = Some(true);
    first.id_column = Some("order".into());
    deploy(&client, &first).await?;

    deliver(&client, 500..700, FAST).await?;
    assert!(!has_decayed(&client).await?);

    // The inputs look as before, so only the outcomes can show this change.
    println!("traffic slows");
    deliver(&client, 700..2_500, SLOW).await?;
    assert!(has_decayed(&client).await?);

    let mut log = NewLogDataset::default();
    log.name = Some("recent".into());
    log.view = PredictionLogView::Training;
    client.store_prediction_log(NAME, &log).await?;
    let mut second = NewDeployment::new(train(&client, "recent").await?);
    second.shadow = true;
    deploy(&client, &second).await?;

    deliver(&client, 2_500..2_800, SLOW).await?;
    let comparison = wait_for(async || {
        let comparison = client.compare_versions(NAME, &VersionComparisonQuery::default()).await?;
        Ok((comparison.outcomes == 300).then_some(comparison))
    })
    .await?;
    let rmse = comparison.metrics["rmse"];
    println!(
        "the shadow is {}: RMSE {:.1} against {:.1}",
        rmse.verdict.name(),
        rmse.challenger,
        rmse.champion
    );
    assert_eq!(rmse.verdict, ComparisonVerdict::Better);
    let serving = deploy(&client, &NewDeployment::new(comparison.challenger)).await?;
    assert_eq!(serving, "eta@2");
    cluster.stop().await;
    Ok(())
}

fn km(order: u32) -> f64 {
    1.0 + f64::from(order * 37 % 101) / 8.0
}

fn minutes(order: u32, pace: f64) -> f64 {
    10.0 + pace * km(order) + f64::from(order % 7)
}

fn csv(header: &str, orders: Range<u32>, row: impl Fn(u32) -> String) -> String {
    format!("{header}\n{}\n", orders.map(row).collect::<Vec<_>>().join("\n"))
}

/// Trains on a dataset, and returns the training's ID.
async fn train(client: &Client, dataset: &str) -> Result<String> {
    let request = TrainingRequest::new(dataset, "minutes").model("ridge");
    let id = client.create_training(&request).await?.id.to_string();
    client.watch_training(&id, |_| ()).await?;
    Ok(id)
}

/// Rolls out a version, and returns the one that then serves.
async fn deploy(client: &Client, new: &NewDeployment) -> Result<String> {
    client.deploy(NAME, new).await?;
    let deployment = client.deployment(NAME, TIMEOUT).await?;
    let serving = deployment.serving.ok_or("no version has loaded")?;
    println!("serving: {serving}, shadow: {}", deployment.shadow.as_deref().unwrap_or("none"));
    Ok(serving)
}

/// Predicts some orders, and then reports how long they took.
async fn deliver(client: &Client, orders: Range<u32>, pace: f64) -> Result<()> {
    let queries = csv("order,km", orders.clone(), |order| format!("{order},{}", km(order)));
    client.query_file(NAME, "text/csv", queries).await?;
    let outcomes = csv("order,minutes", orders, |order| format!("{order},{}", minutes(order, pace)));
    client.add_outcomes(NAME, &OutcomesQuery::default(), outcomes.into()).await?;
    Ok(())
}

/// Returns `true` if the first version's error is significantly more than twice that of its training.
async fn has_decayed(client: &Client) -> Result<bool> {
    let quality = wait_for(async || {
        let quality = client.deployment_quality(NAME, &QualityQuery::default()).await?;
        Ok((quality.unmatched_outcomes == 0).then_some(quality))
    })
    .await?;
    let version = &quality.versions[0];
    let [low, high] = version.intervals["rmse"];
    let expected = version.expected["rmse"];
    println!("RMSE {low:.1} to {high:.1} on {} outcomes, {expected:.1} in training", version.outcomes);
    Ok(low > 2.0 * expected)
}

/// Repeats a read until it has a result, since workers write the log in the background.
async fn wait_for<T>(read: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let start = std::time::Instant::now();
    while start.elapsed() < TIMEOUT {
        if let Some(result) = read().await? {
            return Ok(result);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(format!("the log is incomplete after {TIMEOUT:?}").into())
}
