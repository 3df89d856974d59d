//! Random forests, which average many trees. Each tree is trained on its own sample of the rows, and each
//! split considers a random subset of the features (Breiman 2001, "Random Forests").
//!
//! In a bootstrap sample, each row's count is approximately Poisson(1) (Oza and Russell 2001, "Online Bagging
//! and Boosting"). The count is derived only from the seed, the tree and the row's index, so any worker can
//! grow any tree. There are no out-of-bag estimates, because holdout and cross-validation work for all
//! algorithms.

use crate::trees::Forest;

/// The learner for the `random_forest` algorithm.
pub const RANDOM_FOREST: Forest = Forest {
    name: "random_forest",
    description: "The average of many decision trees, each trained on random samples of rows and features.",
    default: true,
    bootstrap: true,
    random_cuts: false,
};

#[cfg(test)]
mod tests {
    use dml_core::{Task, Value};

    use super::*;
    use crate::{
        Learner, Predict, Shape,
        testing::{accuracy, block, noise, params, probabilities, rings, run, split_in_half, values, xor},
        trees::forests::decision_tree::DecisionTree,
    };

    #[test]
    fn fits_curves_and_xor() {
        let wave =
            block(1000, |row| (vec![noise(row, 0) * 3.0, noise(row, 1)], libm::sin(noise(row, 0) * 3.0)));
        let overrides =
            params(&[("n_estimators", Value::Int(30)), ("max_features", Value::Text("third".into()))]);
        let model = run(&RANDOM_FOREST, &wave, &overrides, Task::Regression, 0).unwrap();
        let errors = values(model.predict(&wave.x)) - &wave.y;
        assert!(errors.mapv(|e| e * e).mean().unwrap() < 1e-3);
        let (train, test) = split_in_half(&block(1000, xor));
        let model = run(&RANDOM_FOREST, &train, &params(&[]), Task::Classification, 2).unwrap();
        let predicted = probabilities(model.predict(&test.x));
        assert!(accuracy(&predicted, &test.y) > 0.95);
        assert!(predicted.sum_axis(ndarray::Axis(1)).iter().all(|sum| (sum - 1.0).abs() < 1e-12));
    }

    #[test]
    fn without_randomness_every_tree_is_the_decision_tree() {
        let table = block(500, rings);
        let overrides = [("n_estimators", Value::Int(3)), ("max_features", Value::Text("all".into()))];
        let overrides = params(&[&overrides[..], &[("bootstrap", Value::Bool(false))]].concat());
        let forest = run(&RANDOM_FOREST, &table, &overrides, Task::Classification, 3).unwrap();
        let unlimited = params(&[("max_depth", Value::Int(0)), ("min_samples_leaf", Value::Int(1))]);
        let tree = run(&DecisionTree, &table, &unlimited, Task::Classification, 3).unwrap();
        assert_eq!(forest.trees().to_vec(), vec![tree.trees()[0].clone(); 3]);
    }

    #[test]
    fn plans_grow_with_the_work() {
        let plan = |rows, columns| {
            let params = RANDOM_FOREST.kind().check(&params(&[])).unwrap();
            RANDOM_FOREST.plan(&params, &Shape { rows, columns, chunks: 1, classes: 2 }).units
        };
        assert_eq!(plan(300, 8), 1);
        assert!((4..20).contains(&plan(100_000, 28)), "{}", plan(100_000, 28));
        assert_eq!(plan(1 << 40, 100), 100);
        assert_eq!(plan(0, 0), 1);
    }

    #[test]
    fn one_row_is_enough() {
        let table = block(1, |_| (vec![f64::NAN], 7.0));
        let model = run(&RANDOM_FOREST, &table, &params(&[]), Task::Regression, 0).unwrap();
        assert_eq!(values(model.predict(&table.x)).to_vec(), [7.0]);
    }
}
