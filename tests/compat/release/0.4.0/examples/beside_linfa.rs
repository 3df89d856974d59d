//! Cross-validates DML's gradient boosting beside linfa-linear and linfa-trees, with linfa's datasets and metrics.
//!
//! `cargo run --example beside_linfa`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::error::Error;

use dml::{
    NewModel,
    estimators::{Classifier, Regressor},
    ndarray::{Array1, Array2, ArrayView1},
};
use linfa::{
    Dataset,
    metrics::{SingleTargetRegression, ToConfusionMatrix},
};
use linfa_linear::LinearRegression;
use linfa_trees::DecisionTree;

const FOLDS: usize = 5;
const SPECIES: [&str; 3] = ["Adelie", "Chinstrap", "Gentoo"];

fn main() -> Result<(), Box<dyn Error>> {
    let rows = complete_rows(include_str!("../data/penguins.csv"));
    let boosting = NewModel::new("gradient_boosting").param("n_estimators", 100);

    // Predict the body mass from the sizes of the bill and the flippers.
    let sizes = numbers(&rows, &[2, 3, 4])?;
    let masses = numbers(&rows, &[5])?.column(0).to_owned();
    let mut dataset = Dataset::new(sizes.clone(), masses);
    let ours = dataset.cross_validate_single(FOLDS, &[Regressor::new(boosting.clone())], r2)?[0];
    let theirs = dataset.cross_validate_single(FOLDS, &[LinearRegression::new()], r2)?[0];
    println!("R² for the body mass:     DML {ours:.3}, linfa-linear {theirs:.3}");
    assert!(ours > 0.65 && theirs > 0.65);

    // Predict the species from the same features.
    let species = rows.iter().map(|row| SPECIES.iter().position(|name| *name == row[0]));
    let species: Vec<usize> = species.collect::<Option<_>>().ok_or("unknown species")?;
    let mut dataset = Dataset::new(sizes, Array1::from(species));
    let ours = dataset.cross_validate_single(FOLDS, &[Classifier::new(boosting)], accuracy)?[0];
    let theirs = dataset.cross_validate_single(FOLDS, &[DecisionTree::<f64, usize>::params()], accuracy)?[0];
    println!("accuracy for the species: DML {ours:.3}, linfa-trees {theirs:.3}");
    assert!(ours > 0.9 && theirs > 0.85);
    Ok(())
}

fn r2(predicted: &Array1<f64>, truth: &ArrayView1<f64>) -> Result<f64, linfa::Error> {
    predicted.r2(truth)
}

fn accuracy(predicted: &Array1<usize>, truth: &ArrayView1<usize>) -> Result<f32, linfa::Error> {
    Ok(predicted.confusion_matrix(truth)?.accuracy())
}

/// Returns the rows without missing values, which linfa's models do not accept.
fn complete_rows(csv: &str) -> Vec<Vec<&str>> {
    let lines: Vec<&str> = csv.lines().skip(1).filter(|line| !line.contains("NA")).collect();
    // The file is sorted by species, and linfa's folds are consecutive rows.
    let interleaved = (0..FOLDS).flat_map(|fold| lines.iter().copied().skip(fold).step_by(FOLDS));
    interleaved.map(|line| line.split(',').collect()).collect()
}

fn numbers(rows: &[Vec<&str>], columns: &[usize]) -> Result<Array2<f64>, Box<dyn Error>> {
    let mut values: Vec<f64> = Vec::new();
    for row in rows {
        for column in columns {
            values.push(row[*column].parse()?);
        }
    }
    Ok(Array2::from_shape_vec((rows.len(), columns.len()), values)?)
}
