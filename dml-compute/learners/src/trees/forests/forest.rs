//! The learner shared by random forests and extremely randomized trees, which grows many randomized trees in
//! parallel.

use dml_core::{Params, Plan, Task, Value, rng};

use super::{bootstrap::Bootstrap, cart::CartGrower};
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

/// The approximate number of values that one work unit processes, which takes about a second.
const UNIT_VALUES: u64 = 1 << 27;
/// The number of rows times classes from which the classes add noticeably to the work of a tree.
const MANY_CLASS_CELLS: u64 = 1 << 20;

const MAX_TREE_KIB: &str = "max_tree_kib";
/// The default of `max_tree_kib` on large tables, which limits 100 trees to 125 MiB.
const LARGE_TABLE_TREE_KIB: i64 = 1280;

/// A learner whose model averages many randomized trees.
#[derive(Debug, Clone, Copy)]
pub struct Forest {
    /// The name of the algorithm.
    pub(crate) name: &'static str,
    /// A one-sentence description of the algorithm.
    pub(crate) description: &'static str,
    /// True if the algorithm is used when a training names none.
    pub(crate) default: bool,
    /// The default of the `bootstrap` hyperparameter.
    pub(crate) bootstrap: bool,
    /// If true, each candidate feature is cut at a random threshold.
    pub(crate) random_cuts: bool,
}

impl Learner for Forest {
    type State = Bins;
    type Partial = Vec<Tree>;
    type Model = TreeEnsemble;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: self.name,
            about: self.description,
            tasks: vec![Task::Regression, Task::Classification],
            params: params(self.bootstrap),
            default: self.default,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Codes,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![
            ("max_depth", SearchDomain::uniform(3.0, 30.0)),
            ("min_samples_leaf", SearchDomain::log_uniform(1.0, 20.0)),
        ]
    }

    /// Divides the trees into work units of about one second each.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        let trees = trees(params) as u64;
        let depth = u64::from(shape.rows.max(2).ilog2());
        let mut values =
            shape.rows.saturating_mul(depth * features(params, shape.classes, shape.columns) as u64);
        if shape.rows.saturating_mul(shape.classes as u64) >= MANY_CLASS_CELLS {
            // Each cut is scored over the classes of its node, and splits that separate few classes at a time
            // make a tree deep.
            values = values.saturating_mul(shape.classes.isqrt() as u64);
        }
        let units = trees.saturating_mul(values).div_ceil(UNIT_VALUES).clamp(1, trees);
        Plan { rounds: 1, units: units as u32, fold: true }
    }

    fn optional_params(&self) -> &'static [&'static str] {
        &[MAX_TREE_KIB]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    /// Limits the size of the trees if the table is large enough for them to exceed that limit.
    fn size_defaults(&self, params: &Params, shape: &Shape) -> Params {
        let size = forest_size(params, shape.rows, shape.columns, shape.classes);
        let is_large = size.compact_tree_bytes() > LARGE_TABLE_TREE_KIB as u64 * 1024;
        Params(
            is_large.then(|| (MAX_TREE_KIB.into(), Value::Int(LARGE_TABLE_TREE_KIB))).into_iter().collect(),
        )
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        forest_size(params, size.shape.rows, size.width, size.shape.classes).memory(size)
    }

    /// Computes the bins of every feature.
    fn start(&self, fit: &Fit) -> Result<Bins, WorkError> {
        Bins::from_rows(fit.rows, MAX_BINS, false)
    }

    /// Grows the trees of one work unit.
    fn unit(&self, fit: &Fit, _: u32, index: u32, bins: &Bins) -> Result<Vec<Tree>, WorkError> {
        let table = BinnedTable::load(fit, bins)?;
        let size = forest_size(fit.params, table.rows() as u64, table.width, fit.classes);
        let interrupt = Interrupt::new(fit.rows);
        let weights = fit.rows.weights(&table.row_ids)?;
        let (bootstrap, weights) = match size.bootstrap {
            true => {
                let (bootstrap, residual_weights) = Bootstrap::new(&table.row_ids, weights);
                (Some(bootstrap), residual_weights)
            }
            false => (None, weights),
        };
        let grower = CartGrower::new(fit, bins, &table, &size, &interrupt).with_row_weights(weights);
        let tree_range = fit.plan.unit_range(index, trees(fit.params));
        let (concurrency, parallel) = size.concurrency(tree_range.len(), rayon::current_num_threads());
        interrupt.map(tree_range.len(), concurrency, |nth| {
            let seed = rng::draw(fit.seed, (tree_range.start + nth) as u64);
            let counts = bootstrap.as_ref().map(|bootstrap| bootstrap.draw(rng::draw(seed, 0)));
            let sampling = SplitSampling {
                features: size.features,
                random_cuts: self.random_cuts,
                seed: rng::draw(seed, 1),
            };
            grower.grow(sampling, counts.as_deref(), parallel)
        })
    }

    /// Concatenates the trees of all work units, in order.
    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        bins: Bins,
        groups: Vec<Vec<Tree>>,
    ) -> Result<Reduced<Bins, TreeEnsemble>, WorkError> {
        Ok(Reduced::Done(TreeEnsemble::averaging(
            fit.task,
            bins.width(),
            groups.into_iter().flatten().collect(),
        )?))
    }
}

/// Returns the hyperparameters, with the given default for `bootstrap`.
fn params(bootstrap: bool) -> Vec<Param> {
    vec![
        Param {
            name: "n_estimators",
            about: "Number of trees.",
            domain: Domain::Int { default: 100, min: 1, max: 10_000 },
        },
        max_depth(0),
        min_samples_leaf(1),
        Param {
            name: "max_features",
            about: "Number of features to consider for each split: the square root of the feature count, \
                    a third, or all. auto means sqrt for classification and all for regression.",
            domain: Domain::Choice { default: "auto", choices: &["auto", "sqrt", "third", "all"] },
        },
        Param {
            name: "bootstrap",
            about: "Train each tree on a bootstrap sample (rows drawn with replacement) instead of all rows.",
            domain: Domain::Bool { default: bootstrap },
        },
        Param::class_weight(),
        Param {
            name: MAX_TREE_KIB,
            about: "Maximum memory per tree in KiB, where a leaf takes 32 bytes; 0 for no limit. The splits with \
                    the highest gain are kept. Defaults to 1280 on tables large enough to exceed that.",
            domain: Domain::Int { default: 0, min: 0, max: 1 << 30 },
        },
    ]
}

/// Returns the dimensions of a forest on a table of this size. `classes` is 0 for regression.
fn forest_size(params: &Params, rows: u64, width: usize, classes: usize) -> CartSize {
    let limits = TreeLimits {
        max_leaves: 0,
        max_depth: params.int("max_depth") as usize,
        min_leaf: params.int("min_samples_leaf"),
        min_split: 2,
        max_bytes: params.int(MAX_TREE_KIB) as u64 * 1024,
    };
    let features = features(params, classes, width);
    CartSize {
        rows,
        width,
        classes,
        trees: trees(params),
        features,
        bootstrap: params.bool("bootstrap"),
        is_weighted: is_weighted(params),
        limits,
    }
}

/// Returns the `max_depth` hyperparameter with the given default.
pub(crate) fn max_depth(default: i64) -> Param {
    Param {
        name: "max_depth",
        about: "Maximum tree depth; 0 for no limit.",
        domain: Domain::Int { default, min: 0, max: 1000 },
    }
}

/// Returns the `min_samples_leaf` hyperparameter with the given default.
pub(crate) fn min_samples_leaf(default: i64) -> Param {
    Param {
        name: "min_samples_leaf",
        about: "Minimum number of rows in a leaf.",
        domain: Domain::Int { default, min: 1, max: 1_000_000_000 },
    }
}

fn trees(params: &Params) -> usize {
    params.int("n_estimators").max(1) as usize
}

/// Returns the number of features to consider for each split. `classes` is 0 for regression.
fn features(params: &Params, classes: usize, width: usize) -> usize {
    let count = match (params.text("max_features"), classes) {
        ("all", _) | ("auto", 0) => width,
        ("third", _) => width / 3,
        _ => width.isqrt(),
    };
    count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Predict,
        testing::{block, noise, params, rings, run, run_chunked, split_in_half, values},
        trees::forests::{
            decision_tree::DecisionTree, extra_trees::EXTRA_TREES, random_forest::RANDOM_FOREST,
        },
    };

    #[test]
    fn many_trees_beat_one() {
        let slope = |row| {
            let x = (0..6).map(|column| noise(row, column)).collect::<Vec<_>>();
            let y = x.iter().sum::<f64>() + noise(row, 6);
            (x, y)
        };
        let (train, test) = split_in_half(&block(2000, slope));
        let error = |model: TreeEnsemble| {
            (values(model.predict(&test.x)) - &test.y).mapv(|error| error * error).mean().unwrap()
        };
        let single = error(run(&DecisionTree, &train, &params(&[]), Task::Regression, 0).unwrap());
        for forest in [RANDOM_FOREST, EXTRA_TREES] {
            let overrides = params(&[("n_estimators", Value::Int(40))]);
            let ours = error(run(&forest, &train, &overrides, Task::Regression, 0).unwrap());
            assert!(ours < single * 0.75, "{} {ours}, tree {single}", forest.name);
        }
    }

    #[test]
    fn units_chunks_and_threads_do_not_affect_the_model() {
        let table = block(600, rings);
        let overrides = params(&[("n_estimators", Value::Int(12))]);
        for forest in [RANDOM_FOREST, EXTRA_TREES] {
            let fit = |threads, chunks, units| {
                let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
                let plan = Some(Plan { rounds: 1, units, fold: true });
                pool.install(|| {
                    run_chunked(&forest, &table, &overrides, Task::Classification, 3, chunks, plan).unwrap()
                })
            };
            let whole = fit(1, 1, 1);
            assert_eq!(whole, fit(4, 1, 5), "{}", forest.name);
            assert_eq!(whole, fit(2, 7, 12), "{}", forest.name);
        }
    }
}
