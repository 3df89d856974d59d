//! Runs a whole cluster in this process: trains two models on a file, and predicts with the better one.
//!
//! `cargo run --example local_cluster`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use dml::{Cluster, Metric, Table, TrainingRequest, cluster::Options};
use serde::Serialize;

#[derive(Serialize)]
struct House {
    lotsize: f64,
    bathrooms: u32,
    stories: u32,
    aircon: &'static str,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() })?;
    let client = cluster.client();

    let request = TrainingRequest::new("houses", "price")
        .features(["lotsize", "bathrooms", "stories", "aircon"])
        .models(["ridge", "gradient_boosting"]);
    let model = client.train_file("data/houses.csv", &request).await?;
    let r2 = model.score(Metric::R2).ok_or("the model was not evaluated")?;
    println!("the best model is {}, with an R² of {r2:.3}", model.model().kind);

    // The cluster keeps the training, by default under the name DATASET-TARGET.
    for candidate in &client.get_training("houses-price").await?.models {
        println!("{:20} {:?}", candidate.name, candidate.state);
    }
    cluster.stop().await;

    let house = House { lotsize: 5850.0, bathrooms: 1, stories: 2, aircon: "no" };
    let predictions = model.predict(Table::from_rows([house]))?;
    println!("predicted price: {:.0}", predictions.values()?[0]);
    for note in model.notes().iter().chain(predictions.notes()) {
        println!("{}: {note}", if note.warning { "warning" } else { "note" });
    }
    Ok(())
}
