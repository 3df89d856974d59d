//! Trains the same model as `dml train data/penguins.csv --target species` without a cluster or an async runtime, saves
//! it, loads it again and predicts a struct.
//!
//! `cargo run --release -p dml-compute --example train -- [MODEL-FILE]`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{env, error::Error, path::PathBuf};

use dml_compute::{Metric, Table, TrainedModel, Trainer, TrainingRequest};
use serde::Serialize;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/penguins.csv");

#[derive(Serialize)]
struct Penguin {
    island: &'static str,
    bill_length_mm: f64,
    bill_depth_mm: f64,
    flipper_length_mm: u32,
    body_mass_g: u32,
    sex: Option<&'static str>,
    year: u16,
}

fn main() -> Result<(), Box<dyn Error>> {
    let model = Trainer::new(&TrainingRequest::for_target("species")).train(TABLE)?;
    let accuracy = model.score(Metric::Accuracy).ok_or("the model was not evaluated")?;
    println!("the best model is {}, with an accuracy of {accuracy:.3}", model.model().kind);
    for note in model.notes() {
        println!("note: {note}");
    }

    let directory = tempfile::tempdir()?;
    let path = env::args_os().nth(1).map_or_else(|| directory.path().join("penguins.dml"), PathBuf::from);
    model.save(&path)?;

    let penguin = Penguin {
        island: "Biscoe",
        bill_length_mm: 47.5,
        bill_depth_mm: 15.0,
        flipper_length_mm: 217,
        body_mass_g: 5100,
        sex: None,
        year: 2008,
    };
    let predictions = TrainedModel::load(&path)?.predict(Table::from_rows([penguin]))?;
    for (class, probability) in predictions.classes().iter().zip(predictions.probabilities()?.row(0)) {
        println!("{class}: {probability:.3}");
    }
    assert_eq!(predictions.labels()?, ["Gentoo"]);
    Ok(())
}
