//! Tests of rare classes, events and values, and of class weights.

use dml_core::{Recipe, rng};

use super::testing::{Workers, parse, run};
use crate::{
    Block, Moments, Predict, Rows,
    testing::{TestTable, block, noise, probabilities, values},
    trees::{Bins, bins::MAX_BINS},
};

const ROWS: usize = 40_000;

/// Returns the probability of an event, whose mean is 0.1%.
fn risk(x: f64) -> f64 {
    0.5 * libm::exp(250.0 * (x - 1.0))
}

/// Returns a table whose target is `event` in the rows with an event, and `other` in the rest.
fn events(event: f64, other: impl Fn(u64) -> f64) -> Block {
    block(ROWS, |row| {
        let x = noise(row, 0);
        (vec![x, noise(row, 1)], if rng::uniform(3, row) < risk(x) { event } else { other(row) })
    })
}

/// Returns the expected loss of predicted risks, relative to that of the best constant.
fn relative_loss(table: &Block, predicted: impl Iterator<Item = f64>, loss: impl Fn(f64, f64) -> f64) -> f64 {
    let risks = table.x.column(0).mapv(risk);
    let mean = risks.mean().unwrap();
    let constant = risks.iter().map(|&risk| loss(risk, mean)).sum::<f64>();
    risks.iter().zip(predicted).map(|(&risk, predicted)| loss(risk, predicted)).sum::<f64>() / constant
}

#[test]
fn a_rare_class_is_predicted_better_than_by_a_constant() {
    let log_loss = |risk: f64, p: f64| -risk * libm::log(p) - (1.0 - risk) * libm::log1p(-p);
    for classes in [2, 3] {
        let table = events((classes - 1) as f64, |row| (row % (classes as u64 - 1)) as f64);
        let fit = |given| {
            let params = parse(&format!(
                "learning_rate=0.25,n_estimators=15,max_leaves=8,l2_regularization=0,{given}"
            ));
            run(&table, classes, &params, Workers::Steady)
        };
        for (given, is_stable) in
            [("", true), ("gradient_sampling=0.2", true), ("max_delta_step=1000", false)]
        {
            let predicted = probabilities(fit(given).predict(&table.x));
            let loss = relative_loss(&table, predicted.column(classes - 1).iter().copied(), log_loss);
            assert_eq!(loss < 0.7, is_stable, "{classes} classes, {given}: {loss}");
        }
    }
}

#[test]
fn a_target_that_is_almost_always_zero_is_predicted_better_than_by_a_constant() {
    let table = events(1.0, |_| 0.0);
    let poisson: fn(f64, f64) -> f64 = |risk, mean| mean - risk * (1.0 + libm::log(mean));
    let tweedie: fn(f64, f64) -> f64 = |risk, mean| mean.sqrt() + risk / mean.sqrt() - 2.0 * risk;
    for (objective, deviance) in [("poisson", poisson), ("tweedie", tweedie)] {
        let params = parse(&format!("objective={objective},n_estimators=60,learning_rate=0.25"));
        let predicted = values(run(&table, 0, &params, Workers::Steady).predict(&table.x));
        let loss = relative_loss(&table, predicted.into_iter(), deviance);
        assert!(loss < 0.7, "{objective}: {loss}");
    }
}

#[test]
fn class_weights_multiply_the_odds() {
    // The feature is constant, so the model predicts the weighted shares of the classes.
    let table = block(1000, |row| (vec![0.0], f64::from(row.is_multiple_of(10))));
    for (given, positive, odds) in [
        ("scale_pos_weight=30", None, 30.0 / 9.0),
        ("scale_pos_weight=30", Some("0"), 1.0 / 270.0),
        ("scale_pos_weight=100000", None, 1e5 / 9.0),
        ("class_weight.0=0.5,class_weight.1=2,scale_pos_weight=3", None, 12.0 / 9.0),
        ("class_weight=balanced,class_weight.1=4", None, 4.0),
    ] {
        let recipe = Recipe { positive: positive.map(String::from), ..Recipe::default() };
        let params = recipe.apply(&parse(&format!("n_estimators=5,{given}")));
        let predicted = probabilities(run(&table, 2, &params, Workers::Steady).predict(&table.x));
        let found = predicted[[0, 1]] / predicted[[0, 0]];
        assert!((found / odds - 1.0).abs() < 0.01, "{given}: {found}");
    }
}

#[test]
fn the_trees_follow_a_heavy_tail() {
    let table = block(ROWS, |row| {
        let x = libm::exp(8.0 * libm::pow(rng::uniform(7, row), 200.0));
        (vec![x + rng::uniform(8, row)], x)
    });
    let params = parse("n_estimators=12,learning_rate=0.5,min_samples_leaf=5");
    let predicted = values(run(&table, 0, &params, Workers::Steady).predict(&table.x));
    let error = (predicted - &table.y).pow2().mean().unwrap();
    // No model does better with equal-frequency bins than the mean of each.
    let coarse = Bins::of(&TestTable::new(&table, 1, 0).sample().unwrap().x, MAX_BINS);
    let mut targets = vec![Vec::new(); MAX_BINS];
    for (&x, &y) in table.x.iter().zip(&table.y) {
        targets[usize::from(coarse.bin(0, x))].push(y);
    }
    let coarse_error = targets.iter().map(|bin| Moments::of(bin).m2).sum::<f64>() / ROWS as f64;
    assert!(error < 0.5 * coarse_error, "{error} and {coarse_error}");
}
