//! Shows fair scaling. One deployment works through a backlog, a second one with a much slower model arrives, and the
//! cluster divides the workers' time so that both answer about the same number of queries per second.
//!
//! `cargo run --example deployments`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{
    error::Error,
    time::{Duration, Instant},
};

use dml::{
    Client, Cluster, TrainingRequest,
    cluster::Options,
    view::{DeploymentView, NewDeployment, NewTask, TaskQuery},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const FEATURES: u64 = 12;
const QUERIES_PER_TASK: u64 = 20_000;

/// The largest difference between the two rates that counts as level, as a fraction of the higher one.
const TOLERANCE: f64 = 0.2;

/// The time that the rates have to converge. They usually need a third of it.
const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::start(Options { workers: 2, slots: 1, ..Options::default() })?;
    let client = cluster.client();
    upload(&client, "queries", QUERIES_PER_TASK).await?;
    // The cost of a nearest-neighbor query grows with the training set.
    train(&client, "fast", 1_000).await?;
    train(&client, "slow", 5_000).await?;

    deploy(&client, "fast").await?;
    for _ in 0..4 {
        tick(&client, &["fast"]).await?;
    }

    deploy(&client, "slow").await?;
    let arrival = Instant::now();
    let mut level_seconds = 0;
    // Rates are averages over 10 s, so they cannot converge much sooner than that.
    while level_seconds < 3 {
        if arrival.elapsed() > DEADLINE {
            return Err(format!("the rates did not converge within {DEADLINE:?}").into());
        }
        let both = tick(&client, &["fast", "slow"]).await?;
        let fast = both[0].task_queries_per_second;
        let slow = both[1].task_queries_per_second;
        let is_level = (fast - slow).abs() < TOLERANCE * fast.max(slow);
        level_seconds = if is_level { level_seconds + 1 } else { 0 };
    }
    println!(
        "the rates are within 20% of each other, {} s after the slow model arrived",
        arrival.elapsed().as_secs()
    );

    let mut all = TaskQuery::default();
    all.limit = Some(1000);
    for task in client.tasks(&all).await?.items.iter().filter(|task| !task.state.is_final()) {
        client.cancel_task(&task.id).await?;
    }
    cluster.stop().await;
    Ok(())
}

/// Uploads a table of pseudo-random features `x0`, `x1`, … and their sum `y`.
async fn upload(client: &Client, name: &str, rows: u64) -> Result<()> {
    let mut table: String = (0..FEATURES).map(|feature| format!("x{feature},")).collect();
    table.push_str("y\n");
    // A linear congruential generator, with the constants of Knuth's MMIX.
    let mut state = rows;
    for _ in 0..rows {
        let mut sum = 0;
        for _ in 0..FEATURES {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let value = state >> 54;
            sum += value;
            table.push_str(&format!("{value},"));
        }
        table.push_str(&format!("{sum}\n"));
    }
    client.upload(name, "text/csv", futures_util::stream::iter([Ok(table.into())])).await?;
    Ok(())
}

async fn train(client: &Client, name: &str, rows: u64) -> Result<()> {
    upload(client, name, rows).await?;
    // The models' quality does not matter here, so little time goes into evaluating them.
    let mut request = TrainingRequest::new(name, "y").model("knn_regressor").holdout(0.01);
    request.name = Some(name.into());
    client.create_training(&request).await?;
    client.watch_training(name, |_| ()).await?;
    Ok(())
}

/// Deploys the training `name` under the same name, and waits until it serves.
async fn deploy(client: &Client, name: &str) -> Result<()> {
    client.deploy(name, &NewDeployment::new(name)).await?;
    let deployment = client.deployment(name, DEADLINE).await?;
    let model =
        deployment.serving.ok_or_else(|| format!("{name} is not serving: {:?}", deployment.failure))?;
    println!("deployed {model} on {}", deployment.workers.join(" and "));
    Ok(())
}

/// Keeps the deployments backlogged for one second, then prints and returns them.
async fn tick(client: &Client, names: &[&str]) -> Result<Vec<DeploymentView>> {
    for name in names {
        let deployment = client.deployment(name, Duration::ZERO).await?;
        // The measured rate trails the real one at first, so the backlog has a wide margin.
        let wanted = (20.0 * deployment.task_queries_per_second) as u64 + 4 * QUERIES_PER_TASK;
        for _ in 0..wanted.saturating_sub(deployment.backlog).div_ceil(QUERIES_PER_TASK) {
            client.submit_task(name, &NewTask::dataset("queries")).await?;
        }
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut deployments = Vec::new();
    let mut columns = Vec::new();
    for name in names {
        let deployment = client.deployment(name, Duration::ZERO).await?;
        let slots: f64 = deployment.assignments.iter().map(|assignment| assignment.slots).sum();
        columns.push(format!(
            "{name}: {:6.0} queries/s on {slots:.2} slots",
            deployment.task_queries_per_second
        ));
        deployments.push(deployment);
    }
    println!("  {}", columns.join("    "));
    Ok(deployments)
}
