//! Trains the same model as `dml train data/penguins.csv --target species`, without a cluster or an async runtime.
//!
//! `cargo run --release -p dml-compute --example train -- [MODEL-FILE]`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{env, error::Error, fs};

use dml_compute::{
    Engine, Registry,
    plan::{self, TrainingRequest},
};

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/penguins.csv");

fn main() -> Result<(), Box<dyn Error>> {
    let engine = Engine::new(Registry::default());
    let request = TrainingRequest::new("penguins", "species");
    let training = plan::train(&engine, &request, fs::File::open(TABLE)?)?;

    println!("training {}: the best model is {}", training.id, training.model.kind);
    for (metric, value) in &training.metrics.values {
        println!("{metric}: {value:.3}");
    }
    for note in &training.notes {
        println!("note: {}", note.message);
    }
    if let Some(path) = env::args_os().nth(1) {
        fs::write(path, training.model.to_bytes())?;
    }
    Ok(())
}
