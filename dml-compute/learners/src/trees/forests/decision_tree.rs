//! A single decision tree: CART (Breiman et al. 1984, "Classification and Regression Trees") on binned
//! features.
//!
//! Splits minimize squared error or Gini impurity. Missing values go to the side with the lower loss. There
//! is no pruning; only the depth and leaf size limit the tree.

use dml_core::{Params, Plan, Task};

use super::{
    cart::CartGrower,
    forest::{max_depth, min_samples_leaf},
};
use crate::{
    Algorithm, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, Reduced, SearchDomain, Shape,
    WorkError,
    trees::{
        Bins, Tree, TreeEnsemble,
        binning::{binned::BinnedTable, bins::MAX_BINS},
        footprint::CartSize,
        growth::grow::{SplitSampling, TreeLimits},
        interrupt::Interrupt,
    },
    weights::is_weighted,
};

/// The learner for the `decision_tree` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct DecisionTree;

impl Learner for DecisionTree {
    type State = Bins;
    type Partial = Tree;
    type Model = TreeEnsemble;

    fn kind(&self) -> Algorithm {
        let params = vec![
            max_depth(10),
            min_samples_leaf(5),
            Param {
                name: "min_samples_split",
                about: "Minimum number of rows needed to split a node.",
                domain: Domain::Int { default: 2, min: 2, max: 1_000_000_000 },
            },
            Param::class_weight(),
        ];
        Algorithm {
            name: "decision_tree",
            about: "A single decision tree (CART) with binary splits on one feature at a time; easy to interpret.",
            tasks: vec![Task::Regression, Task::Classification],
            params,
            default: true,
            parallel: false,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Codes,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![
            ("max_depth", SearchDomain::uniform(1.0, 20.0)),
            ("min_samples_leaf", SearchDomain::log_uniform(1.0, 100.0)),
        ]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        tree_size(params, size.shape.rows, size.width, size.shape.classes).memory(size)
    }

    fn start(&self, fit: &Fit) -> Result<Bins, WorkError> {
        Bins::from_rows(fit.rows, MAX_BINS, false)
    }

    fn unit(&self, fit: &Fit, _: u32, _: u32, bins: &Bins) -> Result<Tree, WorkError> {
        let table = BinnedTable::load(fit, bins)?;
        let size = tree_size(fit.params, table.rows() as u64, table.width, fit.classes);
        let sampling = SplitSampling { features: table.width, random_cuts: false, seed: fit.seed };
        let interrupt = Interrupt::new(fit.rows);
        let grower = CartGrower::new(fit, bins, &table, &size, &interrupt);
        grower.with_row_weights(fit.rows.weights(&table.row_ids)?).grow(sampling, None, true)
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        bins: Bins,
        trees: Vec<Tree>,
    ) -> Result<Reduced<Bins, TreeEnsemble>, WorkError> {
        Ok(Reduced::Done(TreeEnsemble::averaging(fit.task, bins.width(), trees)?))
    }
}

/// Returns the dimensions of a tree on a table of this size. `classes` is 0 for regression.
fn tree_size(params: &Params, rows: u64, width: usize, classes: usize) -> CartSize {
    let limits = TreeLimits {
        max_leaves: 0,
        max_depth: params.int("max_depth") as usize,
        min_leaf: params.int("min_samples_leaf"),
        min_split: params.int("min_samples_split"),
        max_bytes: 0,
    };
    CartSize {
        rows,
        width,
        classes,
        trees: 1,
        features: width,
        bootstrap: false,
        is_weighted: is_weighted(params),
        limits,
    }
}

#[cfg(test)]
mod tests {
    use dml_core::Value;
    use linfa::traits::{Fit as _, Predict as _};
    use ndarray::Array2;

    use super::*;
    use crate::{
        Predict,
        testing::{
            MAX_SAMPLE_ROWS, accuracy, block, noise, params, probabilities, rings, run, run_chunked,
            split_in_half, values, xor,
        },
    };

    #[test]
    fn learns_xor_and_a_sine() {
        let table = block(1000, xor);
        let model = run(&DecisionTree, &table, &params(&[]), Task::Classification, 2).unwrap();
        assert!(accuracy(&probabilities(model.predict(&table.x)), &table.y) > 0.98);
        let wave = block(1000, |row| (vec![noise(row, 0) * 3.0], libm::sin(noise(row, 0) * 3.0)));
        let model = run(&DecisionTree, &wave, &params(&[]), Task::Regression, 0).unwrap();
        let errors = values(model.predict(&wave.x)) - &wave.y;
        assert!(errors.mapv(|e| e * e).mean().unwrap() < 1e-3);
    }

    /// All combinations are equally frequent, so neither feature is informative alone.
    #[test]
    fn learns_features_that_are_informative_only_together() {
        let even = |row: u64| (row % 2, row / 2 % 2);
        let table = block(100, |row| {
            let (a, b) = even(row);
            (vec![a as f64, b as f64], (a ^ b) as f64)
        });
        let model = run(&DecisionTree, &table, &params(&[]), Task::Classification, 2).unwrap();
        assert_eq!(accuracy(&probabilities(model.predict(&table.x)), &table.y), 1.0);
        let model = run(&DecisionTree, &table, &params(&[]), Task::Regression, 0).unwrap();
        assert!((values(model.predict(&table.x)) - &table.y).iter().all(|error| error.abs() < 1e-6));
    }

    #[test]
    fn is_no_worse_than_linfa() {
        let (train, test) = split_in_half(&block(3000, rings));
        let model = run(&DecisionTree, &train, &params(&[]), Task::Classification, 3).unwrap();
        let ours = accuracy(&probabilities(model.predict(&test.x)), &test.y);
        let data = linfa::Dataset::new(train.x.clone(), train.y.mapv(|y| y as usize));
        let peer =
            linfa_trees::DecisionTree::params().max_depth(Some(10)).min_weight_leaf(5.0).fit(&data).unwrap();
        let predicted = peer.predict(&test.x);
        let hits = predicted.iter().zip(&test.y).filter(|(predicted, y)| **predicted == **y as usize).count();
        let theirs = hits as f64 / test.y.len() as f64;
        assert!(ours >= theirs - 0.01 && ours > 0.8, "ours {ours}, linfa's {theirs}");
    }

    #[test]
    fn splits_equal_those_of_an_exhaustive_search() {
        // A single split must be the best by squared error over all features and all midpoints between
        // values.
        for seed in 0..20 {
            let row = |row| {
                let x = (0..3).map(|c| (noise(row, seed * 9 + c) * 8.0).round()).collect::<Vec<_>>();
                let y = x[seed as usize % 3] * 0.5 + noise(row, seed * 9 + 5);
                (x, y)
            };
            let table = block(40, row);
            let overrides = params(&[("max_depth", Value::Int(1)), ("min_samples_leaf", Value::Int(1))]);
            let model = run(&DecisionTree, &table, &overrides, Task::Regression, 0).unwrap();
            let ours = (values(model.predict(&table.x)) - &table.y).mapv(|e| e * e).sum();
            let mut min_error = f64::INFINITY;
            for feature in 0..3 {
                for cut in -8..8 {
                    let side = |low: bool| {
                        let column = table.x.column(feature);
                        let chosen =
                            column.iter().zip(&table.y).filter(|(x, _)| (**x <= f64::from(cut)) == low);
                        let y = chosen.map(|(_, &y)| y).collect::<Vec<_>>();
                        let mean = y.iter().sum::<f64>() / y.len().max(1) as f64;
                        y.iter().map(|y| (y - mean) * (y - mean)).sum::<f64>()
                    };
                    min_error = min_error.min(side(true) + side(false));
                }
            }
            assert!((ours - min_error).abs() < 1e-4, "{ours} {min_error}");
        }
    }

    #[test]
    fn splits_on_a_value_that_is_not_in_the_sample() {
        for other in [1.0, -1.0] {
            let rare = |row| if row < MAX_SAMPLE_ROWS as u64 { 0.0 } else { other };
            let table = block(MAX_SAMPLE_ROWS + 400, |row| (vec![rare(row)], rare(row)));
            let model = run(&DecisionTree, &table, &params(&[]), Task::Regression, 0).unwrap();
            let errors = values(model.predict(&table.x)) - &table.y;
            assert!(errors.iter().all(|error| error.abs() < 1e-6), "{other}");
        }
    }

    #[test]
    fn balanced_class_weights_equal_oversampling() {
        let row = |row: u64| {
            let class = [1.0, 2.0, 0.0, 0.0, 0.0, 0.0][row as usize % 6];
            let x = (0..3).map(|column| (noise(row, column) * 4.0 + class).round()).collect();
            (x, class)
        };
        let table = block(600, row);
        let oversampled = block(1200, |n| row(if n < 600 { n } else { (n - 600) / 6 * 6 + n % 2 }));
        assert_eq!(
            [0.0, 1.0, 2.0].map(|class| oversampled.y.iter().filter(|y| **y == class).count()),
            [400; 3]
        );
        let fit = |table, weight: &str| {
            let overrides =
                [("class_weight", Value::Text(weight.into())), ("min_samples_leaf", Value::Int(1))];
            run(&DecisionTree, table, &params(&overrides), Task::Classification, 3).unwrap()
        };
        let predicted = |model: TreeEnsemble| probabilities(model.predict(&table.x));
        let balanced = predicted(fit(&table, "balanced"));
        assert_eq!(balanced, predicted(fit(&oversampled, "none")));
        assert_ne!(balanced, predicted(fit(&table, "none")));
    }

    #[test]
    fn a_huge_sentinel_target_does_not_hide_the_others() {
        let row = |row| (vec![(row % 10) as f64], if row == 7 { 999_999_999.0 } else { (row % 10) as f64 });
        let table = block(1000, row);
        let model = run(&DecisionTree, &table, &params(&[]), Task::Regression, 0).unwrap();
        let errors = values(model.predict(&table.x)) - &table.y;
        let others = errors.iter().enumerate().filter(|(row, _)| row % 10 != 7);
        assert!(others.clone().all(|(_, error)| error.abs() < 2.0), "{:?}", others.collect::<Vec<_>>());
    }

    #[test]
    fn splits_on_missing_values() {
        let row = |row| if row % 3 == 0 { (vec![f64::NAN], 5.0) } else { (vec![noise(row, 0)], 1.0) };
        let table = block(300, row);
        let model = run(&DecisionTree, &table, &params(&[]), Task::Regression, 0).unwrap();
        let errors = values(model.predict(&table.x)) - &table.y;
        assert!(errors.iter().all(|e| e.abs() < 1e-6));
        assert_eq!(model.trees()[0].nodes().len(), 3);
    }

    #[test]
    fn degenerate_tables_give_a_leaf() {
        let one = block(1, |_| (vec![3.0], 7.0));
        let constant = block(50, |row| (vec![1.0, f64::NAN], noise(row, 0)));
        let narrow = block(5, |row| (vec![], row as f64));
        for table in [&one, &constant, &narrow] {
            let model = run(&DecisionTree, table, &params(&[]), Task::Regression, 0).unwrap();
            assert_eq!(model.trees()[0].nodes().len(), 1);
            let predicted = values(model.predict(&table.x))[0];
            assert!((predicted - table.y.mean().unwrap()).abs() < 1e-6);
        }
        let single = block(20, |row| (vec![noise(row, 0)], 0.0));
        let model = run(&DecisionTree, &single, &params(&[]), Task::Classification, 1).unwrap();
        assert_eq!(probabilities(model.predict(&single.x)), Array2::<f64>::ones((20, 1)));
        let none = block(0, |_| unreachable!());
        assert!(run(&DecisionTree, &none, &params(&[]), Task::Regression, 0).is_err());
    }

    #[test]
    fn chunks_and_threads_do_not_affect_the_model() {
        let table = block(5000, rings);
        let fit = |threads, chunks| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            let model = || {
                run_chunked(&DecisionTree, &table, &params(&[]), Task::Classification, 3, chunks, None)
                    .unwrap()
            };
            pool.install(model)
        };
        let whole = fit(1, 1);
        assert_eq!(whole, fit(4, 1));
        assert_eq!(whole, fit(2, 7));
        let importance = whole.importance().unwrap();
        assert!(importance[0] > importance[2] * 3.0 && importance[1] > importance[2] * 3.0, "{importance:?}");
    }
}
