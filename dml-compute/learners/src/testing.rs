//! Test helpers for learners: an in-memory table, and the sequential loop over rounds and work units that is
//! the reference for cluster runs. States, partial results and models are serialized at each step, as they
//! are between workers.

use std::{ops::Range, sync::Arc};

use dml_core::{Params, Plan, Task, Value, rng};
use ndarray::{Array1, Array2, ArrayView1, Axis};

use crate::{Block, Fit, Learner, Moments, Reduced, Rows, Scores, Shape, WorkError, trees::mean};

/// Maximum sample size. The sample is the first rows, because test tables are in random order.
pub(crate) const MAX_SAMPLE_ROWS: usize = 10_000;

/// A block divided into chunks of equal size.
pub(crate) struct TestTable<'a> {
    block: &'a Block,
    chunks: usize,
    classes: usize,
}

impl<'a> TestTable<'a> {
    pub(crate) fn new(block: &'a Block, chunks: usize, classes: usize) -> Self {
        Self { block, chunks: chunks.max(1), classes }
    }

    pub(crate) fn shape(&self) -> Shape {
        let (rows, columns) = self.block.x.dim();
        Shape { rows: rows as u64, columns, chunks: self.chunks, classes: self.classes }
    }
}

impl Rows for TestTable<'_> {
    fn chunks(&self) -> usize {
        self.chunks
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        let at = |i: usize| i * self.block.rows.len() / self.chunks;
        Ok(Arc::new(slice_rows(self.block, at(chunk)..at(chunk + 1))))
    }

    fn sample(&self) -> Result<Block, WorkError> {
        Ok(slice_rows(self.block, 0..self.block.rows.len().min(MAX_SAMPLE_ROWS)))
    }

    fn width(&self) -> usize {
        self.block.x.ncols()
    }

    fn ranges(&self) -> Vec<(f64, f64)> {
        let range = |column: ArrayView1<f64>| {
            (column.fold(f64::INFINITY, |a, b| a.min(*b)), column.fold(f64::NEG_INFINITY, |a, b| a.max(*b)))
        };
        self.block.x.columns().into_iter().map(range).collect()
    }

    fn class_rows(&self) -> Vec<u64> {
        let rows = |class| self.block.y.iter().filter(|y| **y as usize == class).count() as u64;
        (0..self.classes).map(rows).collect()
    }

    fn target(&self) -> Option<Moments> {
        let y = self.block.y.as_slice()?;
        let fold = |first, pick: fn(f64, f64) -> f64| y.iter().copied().fold(first, pick);
        let min = fold(f64::INFINITY, f64::min);
        let max = fold(f64::NEG_INFINITY, f64::max);
        let moments = Moments { count: y.len() as u64, mean: mean(y), m2: 0.0, min, max };
        (self.classes == 0).then_some(moments)
    }
}

/// A test table with optional sample weights, whose features are named `x0`, `x1` and so on.
pub(crate) struct WeightedTable<'a>(pub(crate) TestTable<'a>, pub(crate) Option<&'a [f64]>);

impl Rows for WeightedTable<'_> {
    fn chunks(&self) -> usize {
        self.0.chunks()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.0.block(chunk)
    }

    fn sample(&self) -> Result<Block, WorkError> {
        self.0.sample()
    }

    fn width(&self) -> usize {
        self.0.width()
    }

    fn class_rows(&self) -> Vec<u64> {
        self.0.class_rows()
    }

    fn target(&self) -> Option<Moments> {
        self.0.target()
    }

    fn weights(&self, rows: &[u64]) -> Result<Option<Vec<f64>>, WorkError> {
        Ok(self.1.map(|weights| rows.iter().map(|&row| weights[row as usize]).collect()))
    }

    fn weight_moments(&self) -> Option<Moments> {
        self.1.map(Moments::of)
    }

    fn feature_names(&self) -> Vec<String> {
        (0..self.width()).map(|feature| format!("x{feature}")).collect()
    }
}

/// Builds a block by calling `row` with each row index to get its features and target.
pub(crate) fn block(rows: usize, row: impl Fn(u64) -> (Vec<f64>, f64)) -> Block {
    let (x, y): (Vec<_>, Vec<_>) = (0..rows as u64).map(row).unzip();
    let width = x.first().map_or(0, Vec::len);
    let x = Array2::from_shape_vec((rows, width), x.concat()).expect("rows have equal widths");
    Block { x, y: Array1::from_vec(y), rows: (0..rows as u64).collect(), together: Vec::new() }
}

/// Returns a pseudorandom number in [-1, 1) determined by the row and column.
pub(crate) fn noise(row: u64, column: u64) -> f64 {
    rng::uniform(rng::draw(77, column), row) * 2.0 - 1.0
}

/// Builds hyperparameters from name-value pairs.
pub(crate) fn params(given: &[(&str, Value)]) -> Params {
    Params(given.iter().map(|(name, value)| ((*name).to_string(), value.clone())).collect())
}

/// Fits a model sequentially with the learner's own plan.
pub(crate) fn run<L: Learner>(
    learner: &L,
    block: &Block,
    given: &Params,
    task: Task,
    classes: usize,
) -> Result<L::Model, WorkError> {
    run_chunked(learner, block, given, task, classes, 3, None)
}

/// Fits a model sequentially over `chunks` chunks, using `plan` if given.
pub(crate) fn run_chunked<L: Learner>(
    learner: &L,
    block: &Block,
    given: &Params,
    task: Task,
    classes: usize,
    chunks: usize,
    plan: Option<Plan>,
) -> Result<L::Model, WorkError> {
    let table = TestTable::new(block, chunks, classes);
    let params = learner.kind().check(given).expect("the test's hyperparameters are valid");
    let plan = plan.unwrap_or_else(|| learner.plan(&params, &table.shape()));
    let fit = Fit { task, classes, params: &params, seed: 2024, plan, rows: &table };
    let mut state = round_trip(&learner.start(&fit)?);
    for round in 0..plan.rounds {
        let partials = (0..plan.units)
            .map(|index| learner.unit(&fit, round, index, &state).map(|partial| round_trip(&partial)))
            .collect::<Result<Vec<_>, _>>()?;
        match learner.fold(&fit, round, state, partials)? {
            Reduced::Next(next) => state = round_trip(&next),
            Reduced::Done(model) => return Ok(round_trip(&model)),
        }
    }
    panic!("the last of {} rounds gave no model", plan.rounds)
}

/// Serializes and deserializes a value, as sending it to another process would.
pub(crate) fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    postcard::from_bytes(&postcard::to_allocvec(value).expect("the value serializes"))
        .expect("the value deserializes")
}

/// Unwraps a classifier's probabilities.
pub(crate) fn probabilities(scores: Scores) -> Array2<f64> {
    match scores {
        Scores::Probabilities(p) => p,
        Scores::Values(_) => panic!("a classifier gives probabilities"),
    }
}

/// Unwraps a regressor's predictions.
pub(crate) fn values(scores: Scores) -> Array1<f64> {
    match scores {
        Scores::Values(v) => v,
        Scores::Probabilities(_) => panic!("a regression gives values"),
    }
}

/// Returns the fraction of rows whose true class is the most probable.
pub(crate) fn accuracy(p: &Array2<f64>, y: &Array1<f64>) -> f64 {
    let hit = |(p, &y): (ArrayView1<f64>, &f64)| p.iter().all(|&q| q <= p[y as usize]);
    p.rows().into_iter().zip(y).filter(|&pair| hit(pair)).count() as f64 / y.len() as f64
}

/// Returns two features, labeled by whether their signs differ.
pub(crate) fn xor(row: u64) -> (Vec<f64>, f64) {
    let a = noise(row, 0);
    let b = noise(row, 1);
    (vec![a, b], f64::from((a > 0.0) != (b > 0.0)))
}

/// Returns a row of three concentric classes, with one noise feature and 10% label noise.
pub(crate) fn rings(row: u64) -> (Vec<f64>, f64) {
    let a = noise(row, 0);
    let b = noise(row, 1);
    let class = ((a * a + b * b) * 2.5).floor().min(2.0);
    let class = if noise(row, 3) > 0.8 { (class + 1.0) % 3.0 } else { class };
    (vec![a, b, noise(row, 2)], class)
}

/// Splits a block into its first and second half.
pub(crate) fn split_in_half(all: &Block) -> (Block, Block) {
    let n = all.rows.len() / 2;
    (slice_rows(all, 0..n), slice_rows(all, n..2 * n))
}

/// Copies a contiguous range of rows.
fn slice_rows(all: &Block, rows: Range<usize>) -> Block {
    let chosen = rows.clone().collect::<Vec<_>>();
    Block {
        x: all.x.select(Axis(0), &chosen),
        y: all.y.select(Axis(0), &chosen),
        rows: all.rows[rows.clone()].to_vec(),
        together: all.together.get(rows).unwrap_or_default().to_vec(),
    }
}
