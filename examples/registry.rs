//! Takes a model from a versioned file to production and back: trains on two versions of a table, registers both models,
//! promotes the second, and rolls back.
//!
//! `cargo run --example registry`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use dml::{
    Client, ClientError, Cluster, TrainingRequest,
    cluster::Options,
    view::{NewModelVersion, PredictOptions, RowsToPredict},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::start(Options { dbs: 3, ..Options::default() })?;
    let client = cluster.client();
    let table = std::fs::read_to_string("data/houses.csv")?;
    let house = serde_json::json!({ "rows": [{
        "lotsize": 5850, "bedrooms": 3, "bathrooms": 1, "stories": 2, "driveway": "yes", "recreation": "no",
        "fullbase": "yes", "gasheat": "no", "aircon": "no", "garage": 1, "prefer": "no",
    }] });
    let house: RowsToPredict = serde_json::from_value(house)?;

    for rows in [200, usize::MAX] {
        let sales: String = table.split_inclusive('\n').take(rows).collect();
        let file = client.put_file("sales/houses.csv", sales, None).await?;
        println!("stored {}@{} on {} db nodes", file.name, file.version, file.replicas);

        let source = format!("file:{}@{}", file.name, file.version);
        let training = client.create_training(&TrainingRequest::new(&source, "price").model("ridge")).await?;
        let training = client.watch_training(&training.id.to_string(), |_| ()).await?;

        let mut new = NewModelVersion::new(training.id.to_string());
        new.tags.insert("table".into(), source);
        let registered = client.register("price", &new).await?;
        client.set_alias("price", "champion", registered.version, None).await?;
        predict(&client, &house).await?;
    }

    println!("rolled back to {}", client.roll_back_alias("price", "champion").await?);
    predict(&client, &house).await?;
    cluster.stop().await;
    Ok(())
}

/// Predicts as an application would: through the alias, without knowing the version.
async fn predict(client: &Client, house: &RowsToPredict) -> Result<(), ClientError> {
    let answer = client.predict_online("price@champion", house, &PredictOptions::default()).await?;
    let price = answer.predictions[0]["prediction"].as_f64().unwrap_or(f64::NAN);
    println!("{} predicts {price:.0}", answer.model_version.unwrap_or_default());
    Ok(())
}
