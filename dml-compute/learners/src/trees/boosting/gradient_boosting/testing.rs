//! Tables and fits for the tests of boosting.

use std::collections::BTreeMap;

use dml_core::{Value, rng};

use super::*;
use crate::{
    Block, Moments, Rows,
    interface::learner::CachedValue,
    testing::{TestTable, WeightedTable, block, noise, round_trip},
};

/// A table with the cache of one worker.
struct WorkerRows<'a> {
    table: WeightedTable<'a>,
    cache: Mutex<BTreeMap<Digest, CachedValue>>,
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
        self.cache.lock().unwrap().get(&key).cloned()
    }

    fn keep(&self, key: Digest, _: usize, value: CachedValue) {
        self.cache.lock().unwrap().insert(key, value);
    }
}

/// Parses hyperparameters of the form `a=1,b=x`.
pub(crate) fn parse(text: &str) -> Params {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    let given = Params(pairs.map(|(name, value)| (name.into(), Value::parse(value).unwrap())).collect());
    GradientBoosting.kind().check(&given).unwrap()
}

/// The assignment of rounds to workers.
#[derive(Clone, Copy)]
pub(super) enum Workers {
    /// One worker runs all rounds in memory.
    Steady,
    /// Rounds move between three workers at random, and the state is often restored from a checkpoint.
    Changing,
}

pub(super) fn run(table: &Block, classes: usize, params: &Params, workers: Workers) -> TreeEnsemble {
    run_weighted(table, classes, None, params, workers)
}

pub(super) fn run_weighted(
    table: &Block,
    classes: usize,
    weights: Option<&[f64]>,
    params: &Params,
    workers: Workers,
) -> TreeEnsemble {
    let rows = [(); 3].map(|()| WorkerRows {
        table: WeightedTable(TestTable::new(table, 12, classes), weights),
        cache: Mutex::default(),
    });
    let task = if classes == 0 { Task::Regression } else { Task::Classification };
    let plan = GradientBoosting.plan(params, &rows[0].table.0.shape());
    let fits = rows.each_ref().map(|rows| Fit { task, classes, params, seed: 5, plan, rows });
    let draw = |seed: u32, index: u32| match workers {
        Workers::Steady => 0,
        Workers::Changing => rng::below(seed.into(), index.into(), 3) as usize,
    };
    let mut state = GradientBoosting.start(&fits[0]).unwrap();
    for round in 0..plan.rounds {
        if draw(1, round) > 0 {
            state = round_trip(&state);
        }
        let partial = GradientBoosting.unit(&fits[draw(0, round / 2)], round, 0, &state).unwrap();
        match GradientBoosting.fold(&fits[0], round, state, vec![partial]).unwrap() {
            Reduced::Next(next) => state = next,
            Reduced::Done(model) => return model,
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
