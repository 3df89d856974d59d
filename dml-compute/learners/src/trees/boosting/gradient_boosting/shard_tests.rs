//! Tests of the number and the size of the rounds of a sharded fit.

use std::collections::BTreeMap;

use dml_core::{Value, rng};

use super::*;
use crate::{
    Block, Moments, Rows,
    interface::learner::CachedValue,
    testing::{TestTable, WeightedTable, block, noise, round_trip},
};

/// A table with the cache of one worker, which holds each value with its size.
struct WorkerRows<'a> {
    table: WeightedTable<'a>,
    cache: Mutex<BTreeMap<Digest, (usize, CachedValue)>>,
}

impl Rows for WorkerRows<'_> {
    fn chunks(&self) -> usize {
        self.table.chunks()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.table.block(chunk)
    }

    fn sample(&self) -> Result<Block, WorkError> {
        self.table.sample()
    }

    fn width(&self) -> usize {
        self.table.width()
    }

    fn class_rows(&self) -> Vec<u64> {
        self.table.class_rows()
    }

    fn target(&self) -> Option<Moments> {
        self.table.target()
    }

    fn weights(&self, rows: &[u64]) -> Result<Option<Vec<f64>>, WorkError> {
        self.table.weights(rows)
    }

    fn weight_moments(&self) -> Option<Moments> {
        self.table.weight_moments()
    }

    fn feature_names(&self) -> Vec<String> {
        self.table.feature_names()
    }

    fn recall(&self, key: Digest) -> Option<CachedValue> {
        self.cache.lock().unwrap().get(&key).map(|(_, value)| value.clone())
    }

    fn keep(&self, key: Digest, bytes: usize, value: CachedValue) {
        self.cache.lock().unwrap().insert(key, (bytes, value));
    }
}

/// Parses hyperparameters of the form `a=1,b=x`, and marks them with a recipe.
pub(crate) fn parse(recipe: i64, text: &str) -> Params {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    let given = Params(pairs.map(|(name, value)| (name.into(), Value::parse(value).unwrap())).collect());
    let mut params = GradientBoosting.kind().check(&given).unwrap();
    params.0.insert("dml.recipe".into(), Value::Int(recipe));
    params
}

/// The assignment of units to workers.
#[derive(Clone, Copy)]
pub(super) enum Workers {
    /// One worker runs all rounds in memory.
    Steady,
    /// Units move between three workers at random, and the state is often restored from a checkpoint.
    Changing,
}

pub(super) struct Run {
    pub(super) model: TreeEnsemble,
    /// The serialized state before each round.
    pub(super) states: Vec<Vec<u8>>,
    max_report_bytes: usize,
    max_cached_bytes: usize,
}

pub(super) fn run(table: &Block, classes: usize, params: &Params, workers: Workers) -> Run {
    run_weighted(table, classes, None, params, workers)
}

pub(super) fn run_weighted(
    table: &Block,
    classes: usize,
    weights: Option<&[f64]>,
    params: &Params,
    workers: Workers,
) -> Run {
    let rows = [(); 3].map(|()| WorkerRows {
        table: WeightedTable(TestTable::new(table, 12, classes), weights),
        cache: Mutex::default(),
    });
    let task = if classes == 0 { Task::Regression } else { Task::Classification };
    let plan = GradientBoosting.plan(params, &rows[0].table.0.shape());
    assert_eq!(i64::from(plan.units), params.int("shards"));
    let fits = rows.each_ref().map(|rows| Fit { task, classes, params, seed: 5, plan, rows });
    let draw = |seed: u32, index: u32| match workers {
        Workers::Steady => 0,
        Workers::Changing => rng::below(seed.into(), index.into(), 3) as usize,
    };
    let mut state = GradientBoosting.start(&fits[0]).unwrap();
    let mut states = Vec::new();
    let mut max_report_bytes = 0;
    let mut max_cached_bytes = 0;
    for round in 0..plan.rounds {
        states.push(postcard::to_allocvec(&state).unwrap());
        if draw(plan.units, round) > 0 {
            state = round_trip(&state);
        }
        let unit =
            |index| GradientBoosting.unit(&fits[draw(index, round / 2)], round, index, &state).unwrap();
        let partials: Vec<_> = (0..plan.units).map(unit).collect();
        max_report_bytes = max_report_bytes.max(postcard::to_allocvec(&partials[0]).unwrap().len());
        max_cached_bytes =
            rows[0].cache.lock().unwrap().values().map(|entry| entry.0).fold(max_cached_bytes, usize::max);
        match GradientBoosting.fold(&fits[0], round, state, partials).unwrap() {
            Reduced::Next(next) => state = next,
            Reduced::Done(model) => return Run { model, states, max_report_bytes, max_cached_bytes },
        }
    }
    panic!("the plan has too few rounds")
}

/// Returns a table whose first feature has missing values. Its target is numeric if there are no `classes`.
pub(crate) fn table(rows: usize, width: u64, classes: usize) -> Block {
    block(rows, |row| {
        let mut x: Vec<f64> = (0..width).map(|column| noise(row, column)).collect();
        let y = libm::exp(2.0 * x[0]) + 2.0 * x[1] + libm::sin(5.0 * x[2]) + noise(row, 999) + 4.0;
        x[0] = if row.is_multiple_of(29) { f64::NAN } else { x[0] };
        (x, if classes == 0 { y } else { (y / 12.0 * classes as f64).floor().min(classes as f64 - 1.0) })
    })
}

#[test]
fn any_workers_reach_the_same_states_and_the_trees_of_one_machine() {
    let weights: Vec<f64> = (0..900).map(|row| libm::exp(2.0 * noise(row, 30))).collect();
    for (classes, given) in [
        (0, "n_estimators=12,max_leaves=16"),
        (2, "n_estimators=12,max_leaves=16,min_samples_leaf=2"),
        (0, "monotone.x1=1,l1_regularization=0.5,max_features=0.5"),
        (2, "random_splits=true,colsample_bytree=0.7"),
        (0, "linear_trend=true,subsample=0.8"),
        (0, "linear_trend=true,objective=huber,early_stopping=true,keep_best=true,max_leaves=2"),
        (0, "random_strength=2.0,subsample=0.8"),
        (2, "random_strength=2.0,colsample_bytree=0.5,learning_rate=1.0,n_estimators=14"),
        (17, "random_strength=2.0,class_weight=balanced,n_estimators=2"),
        (35, "early_stopping=true,keep_best=true,subsample=0.8,max_leaves=2"),
        (35, "max_depth=2"),
    ] {
        let table = table(900, 6, classes);
        let params =
            |shards| parse(3, &format!("n_estimators=3,max_leaves=8,max_bins=24,{given},shards={shards}"));
        for weights in [None, Some(&weights[..])] {
            let expected = run_weighted(&table, classes, weights, &params(1), Workers::Steady).model;
            assert_eq!(expected.trend().is_some(), given.contains("linear_trend"));
            let [steady, changing] = [Workers::Steady, Workers::Changing]
                .map(|workers| run_weighted(&table, classes, weights, &params(3), workers));
            assert!(steady.model == expected && changing.model == expected, "{classes} classes, {given}");
            assert!(steady.states == changing.states, "{classes} classes, {given}");
        }
    }
}

#[test]
fn lookahead_saves_rounds() {
    let table = table(4000, 8, 0);
    for given in ["", "colsample_bytree=0.8", "random_splits=true"] {
        let given = format!("n_estimators=10,learning_rate=0.3,max_bins=63,shards=2,{given}");
        let [without, with] = [2, 3].map(|recipe| run(&table, 0, &parse(recipe, &given), Workers::Steady));
        assert!(with.model == without.model);
        let [without, with] = [without.states.len(), with.states.len()];
        assert!(with * 10 < without * 9, "{given}: {with} of {without} rounds");
    }
}

#[test]
fn more_classes_add_only_raw_scores_to_a_shard() {
    let params = parse(3, "n_estimators=1,max_leaves=4,max_bins=15,shards=2");
    let [few, many] =
        [16, 160].map(|classes| run(&table(2000, 3, classes), classes, &params, Workers::Changing));
    assert!(many.max_report_bytes < few.max_report_bytes * 3 / 2);
    assert!(many.max_cached_bytes < few.max_cached_bytes + 1000 * 160 * size_of::<f64>());
}

#[test]
fn a_wide_table_takes_more_rounds_instead_of_larger_ones() {
    let table = table(600, 600, 0);
    let given = "n_estimators=1,max_depth=4,max_leaves=16,min_samples_leaf=1,shards=3";
    let [unlimited, limited] = [2, 3].map(|recipe| run(&table, 0, &parse(recipe, given), Workers::Changing));
    assert!(limited.model == unlimited.model);
    assert_eq!([unlimited.states.len(), limited.states.len()], [4, 5]);
}

#[test]
fn only_recipe_3_shards_many_classes_and_columns() {
    for (columns, classes) in [(28, 17), (28, 10_000), (3072, 10), (16_000, 0)] {
        let shape = Shape { rows: 1_000_000, columns, chunks: 64, classes };
        let plan = |recipe, given| GradientBoosting.plan(&parse(recipe, given), &shape);
        assert_eq!(plan(2, "shards=4"), plan(2, ""));
        assert_eq!(plan(3, "shards=4"), Plan { units: 4, ..plan(3, "shards=64") });
    }
}

#[test]
fn states_before_recipe_3_have_the_released_format() {
    type ReleasedState = (TreeEnsemble, Vec<f64>, Vec<GradientBounds>, Option<ShardedIteration>);
    let params = parse(2, "n_estimators=3,max_leaves=8,max_bins=24,shards=2");
    for state in run(&table(900, 6, 3), 3, &params, Workers::Steady).states {
        let released: ReleasedState = postcard::from_bytes(&state).unwrap();
        assert!(postcard::to_allocvec(&released).unwrap() == state);
    }
}
