//! Extremely randomized trees, which average many trees that split random features at random thresholds
//! (Geurts, Ernst and Wehenkel 2006, "Extremely randomized trees").
//!
//! Each split considers a subset of the features, draws one threshold for each between its minimum and
//! maximum in the node, and takes the one with the highest gain. Thresholds are rounded to bin boundaries.
//! Missing values go to the side with the lower loss.

use crate::trees::Forest;

/// The learner for the `extra_trees` algorithm.
pub const EXTRA_TREES: Forest = Forest {
    name: "extra_trees",
    description: "Extremely randomized trees: the average of many decision trees with random split thresholds.",
    default: false,
    bootstrap: false,
    random_cuts: true,
};

#[cfg(test)]
mod tests {
    use dml_core::{Task, Value};

    use super::*;
    use crate::{
        Predict,
        testing::{accuracy, block, noise, params, probabilities, run, split_in_half, xor},
    };

    #[test]
    fn learns_xor_and_missing_values() {
        let (train, test) = split_in_half(&block(1000, xor));
        let model = run(&EXTRA_TREES, &train, &params(&[]), Task::Classification, 2).unwrap();
        assert!(accuracy(&probabilities(model.predict(&test.x)), &test.y) > 0.93);
        let row = |row| if row % 3 == 0 { (vec![f64::NAN], 1.0) } else { (vec![noise(row, 0)], 0.0) };
        let table = block(300, row);
        let model = run(&EXTRA_TREES, &table, &params(&[]), Task::Classification, 2).unwrap();
        assert_eq!(accuracy(&probabilities(model.predict(&table.x)), &table.y), 1.0);
    }

    #[test]
    fn trees_differ_though_they_see_the_same_rows() {
        let table = block(500, |row| (vec![noise(row, 0)], noise(row, 0)));
        let overrides = params(&[("n_estimators", Value::Int(2)), ("max_depth", Value::Int(1))]);
        let model = run(&EXTRA_TREES, &table, &overrides, Task::Regression, 0).unwrap();
        assert_ne!(model.trees()[0], model.trees()[1]);
    }
}
