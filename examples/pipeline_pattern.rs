//! The producer, consumers and collector pattern (the push/pull pipeline of the ZeroMQ guide), expressed as a study.
//!
//! The client that creates the study produces the trials, workers consume them as they become free, and the collector
//! watches the study's state. The stages can start in any order, none keeps its own queue, and no trial is lost when a
//! consumer dies.
//!
//! `cargo run --example pipeline_pattern`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dml::{
    Client, Db, Peer, Worker,
    compute::Engine,
    core::{Strategy, Value, node::Settings},
    net::{db, link::Link, worker},
    store::MemoryStore,
    view::{NewSpace, Range, SearchDomain, StudyRequest, StudyView},
};
use futures_util::stream;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A dead consumer's work units are reassigned when their one-second leases expire. Over a network, the failure is
    // detected sooner.
    let settings = Settings { lease: Duration::from_secs(1), ..Settings::default() };
    let options = db::Options { settings, ..db::Options::default() };
    let db = Db::start(Arc::new(MemoryStore::default()), options)?;
    let consumer = |n: u32| {
        let options = worker::Options { name: format!("consumer-{n}"), slots: 1, ..Default::default() };
        let engine = Arc::new(Engine::new(dml::Registry::default()));
        Worker::new(Link::new([Peer::router(db.router())]), engine, options)
    };
    let consumers: Vec<Worker> = (1..=3).map(consumer).collect();

    // The producer can start first: the trials wait until a consumer is running.
    let producer = Client::new(consumers.iter().map(|consumer| Peer::router(consumer.router())));
    let table = std::fs::read("data/penguins.csv")?;
    producer.upload("penguins", "text/csv", stream::iter([Ok(table.into())])).await?;
    let values = SearchDomain::Values([2, 4, 8, 16].map(Value::Int).to_vec());
    let rates = SearchDomain::Range(Range { low: 0.02, high: 0.5, log: true });
    let space = BTreeMap::from([("max_leaves".into(), values), ("learning_rate".into(), rates)]);
    let boosting = NewSpace { kind: "gradient_boosting".into(), space, ..NewSpace::default() };
    let mut study = StudyRequest::new("penguins", "species");
    study.models = vec![boosting];
    study.strategy = Some(Strategy::LatinHypercube);
    study.trials = Some(60);
    study.options.metric = Some("log_loss".into());
    let id = producer.create_study(&study).await?.id.to_string();
    println!("produced: 60 trials");

    let mut running: Vec<_> =
        consumers.into_iter().map(|consumer| tokio::spawn(async move { consumer.run().await })).collect();
    let collector = &producer;
    let collect = |study: &StudyView| {
        if let Some(best) = study.leaders.first() {
            println!("collected {:2} of {}: best log-loss so far {:?}", study.done, study.trials, best.score);
        }
        // Kill one consumer mid-study. The other two take over its trials.
        if study.done > 0
            && running.len() == 3
            && let Some(consumer) = running.pop()
        {
            consumer.abort();
            println!("one consumer was killed");
        }
    };
    let study = collector.watch_study(&id, collect).await?;
    let best = study.leaders.first().ok_or("no trial finished")?;
    println!("best hyperparameters: {}", serde_json::to_string(&best.params)?);
    let training_id = study.training.ok_or("the study created no training")?.to_string();
    let training = collector.watch_training(&training_id, |_| ()).await?;
    println!("final model: {}", training.best.ok_or("no model finished training")?);
    Ok(())
}
