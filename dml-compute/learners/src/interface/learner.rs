//! The [`Learner`] trait: how a fit is divided into rounds of work units, what a work unit and a reduce
//! compute, and how the fitted model predicts. The built-in learners are in [`crate`]; add custom
//! ones to a [`Registry`](crate::Registry).

use std::{any::Any, borrow::Cow, ops::Range, sync::Arc};

use dml_core::{Digest, Params, Plan, Task};
use ndarray::{Array1, Array2, Axis};
use rayon::prelude::*;
use serde::{Serialize, de::DeserializeOwned};

mod accumulate;
mod limits;

#[doc(hidden)]
pub use accumulate::CHUNKS_PER_THREAD;
pub(crate) use accumulate::NARROW_CHUNKS_PER_THREAD;
pub use limits::{SizeError, TrainingSize};

pub use crate::interface::algorithm::Encoding;
use crate::{
    Moments, SearchDomain, SparseMatrix, WorkError,
    interface::{
        algorithm::{Algorithm, ParamError},
        explain::{ExplainError, Explainer},
        host::Hosting,
        memory::{FitMemory, FitSize},
        onnx,
    },
};

/// Table dimensions, known before the table is read and sufficient to plan a job.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Number of rows.
    pub rows: u64,
    /// Number of feature columns before encoding.
    pub columns: usize,
    /// Number of chunks.
    pub chunks: usize,
    /// Upper bound on the number of classes; 0 for regression.
    pub classes: usize,
}

/// A block of encoded training rows, in table order.
#[derive(Debug, Clone)]
pub struct Block {
    /// Row-major feature matrix with one column per encoded feature.
    pub x: Array2<f64>,
    /// Target values, or class indices for classification.
    pub y: Array1<f64>,
    /// Index of each row in the dataset. Per-row randomness is derived from it.
    pub rows: Vec<u64>,
    /// Group ID of each row. Rows of one group are held out together. Empty if rows are not grouped.
    pub together: Vec<u64>,
}

/// A type-erased value that a learner derived from the training rows.
pub type CachedValue = Arc<dyn Any + Send + Sync>;

/// An iterator over the batches of a chunk. See [`Rows::parts`].
pub type PartIter<'a> = Box<dyn Iterator<Item = Result<Block, WorkError>> + Send + 'a>;

/// The training rows of a fit, in the learner's encoding.
pub trait Rows: Sync {
    /// Returns the number of chunks in the table.
    fn chunks(&self) -> usize;

    /// Returns the training rows of one chunk. The block may be empty.
    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError>;

    /// Returns the same block as [`Rows::block`] without caching it, for learners that read the table once
    /// and keep only what they derive from it.
    fn block_once(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.block(chunk)
    }

    /// Passes the training rows of one chunk to `take` in batches small enough to stay in the CPU cache.
    /// Every batch except the last has [`PART_ROWS`] rows.
    fn parts(
        &self,
        chunk: usize,
        take: &mut dyn FnMut(&Block) -> Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        self.part_iter(chunk)?.try_for_each(|part| take(&part?))
    }

    /// Returns the batches of [`Rows::parts`] as an iterator.
    fn part_iter(&self, chunk: usize) -> Result<PartIter<'_>, WorkError> {
        Ok(Box::new(self.block_once(chunk)?.into_parts().map(Ok)))
    }

    /// Like [`Rows::parts`], for a learner that reads one column at a time. [`Block::x`] may be in column-major order.
    #[doc(hidden)]
    fn columnar_parts(
        &self,
        chunk: usize,
        take: &mut dyn FnMut(&Block) -> Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        self.parts(chunk, take)
    }

    /// Returns the encoded features of every row of the dataset, if they are sparse. Only the sample is then dense, and
    /// the other blocks have no columns. The fit must be one work unit of gradient boosting.
    #[doc(hidden)]
    fn sparse(&self) -> Option<Cow<'_, SparseMatrix>> {
        None
    }

    /// Returns `true` if the features are [sparse](Rows::sparse), and more than a dense table can have.
    #[doc(hidden)]
    fn is_too_wide_for_dense(&self) -> bool {
        false
    }

    /// Returns an upper bound on the number of training rows in these chunks, or `None` if it is unknown.
    fn max_rows(&self, _chunks: Range<usize>) -> Option<u64> {
        None
    }

    /// Returns a sample of the training rows, for example to estimate quantiles. Rows are selected by a hash
    /// of their index and stay in table order. A small table is returned in full.
    fn sample(&self) -> Result<Block, WorkError>;

    /// Returns the same rows as [`Rows::sample`], without copying them if possible.
    fn shared_sample(&self) -> Result<Arc<Block>, WorkError> {
        self.sample().map(Arc::new)
    }

    /// Returns the mean of each encoded feature over the [sample](Rows::sample).
    fn sample_means(&self) -> Result<Vec<f64>, WorkError> {
        let means = self.shared_sample()?.x.mean_axis(Axis(0));
        Ok(means.map_or_else(|| vec![0.0; self.width()], |means| means.to_vec()))
    }

    /// Returns the number of encoded features.
    fn width(&self) -> usize;

    /// Returns the number of encoded features that are one-hot columns.
    fn one_hot_width(&self) -> usize {
        0
    }

    /// Returns the minimum and maximum of each encoded feature over all training rows; empty if unknown.
    fn ranges(&self) -> Vec<(f64, f64)> {
        Vec::new()
    }

    /// Returns the number of training rows in each class; empty for regression.
    fn class_rows(&self) -> Vec<u64>;

    /// Returns the share of the rows in [`Rows::class_rows`] or [`Rows::target`] that the blocks have. A trial has fewer.
    #[doc(hidden)]
    fn row_share(&self) -> f64 {
        1.0
    }

    /// Returns the index of the class with this label, if the training rows have it. By default, labels are indices.
    #[doc(hidden)]
    fn find_class(&self, label: &str) -> Option<usize> {
        label.parse().ok()
    }

    /// Returns the count, mean, spread and range of the training targets, or `None` for classification.
    fn target(&self) -> Option<Moments>;

    /// Returns the sample weights of training rows, given as in [`Block::rows`], or `None` if the fit is not
    /// weighted. Weights are positive and finite: rows with a weight of 0 are not training rows.
    fn weights(&self, _rows: &[u64]) -> Result<Option<Vec<f64>>, WorkError> {
        Ok(None)
    }

    /// Returns whether each of `rows`, given as in [`Block::rows`], is among the latest `fraction` of all training rows.
    /// Returns `None` if the fit has no time column that can divide them so.
    fn are_latest(&self, _rows: &[u64], _fraction: f64) -> Result<Option<Vec<bool>>, WorkError> {
        Ok(None)
    }

    /// Returns the count, mean, spread and range of the sample weights over the whole table, or `None` if the fit is
    /// not weighted.
    fn weight_moments(&self) -> Option<Moments> {
        None
    }

    /// Returns the names of the encoded features, as in `Pipeline::names`; empty
    /// if unknown.
    fn feature_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns, for each free text of a [text model](crate::text), the encoded feature before which its scores belong.
    #[doc(hidden)]
    fn text_positions(&self) -> Vec<usize> {
        Vec::new()
    }

    /// Returns those texts for each of a chunk's `rows`, given as in [`Block::rows`]. A missing text is empty.
    #[doc(hidden)]
    fn texts(&self, _chunk: usize, _rows: &[u64]) -> Result<Vec<Vec<String>>, WorkError> {
        Ok(Vec::new())
    }

    /// Returns the value that any fit cached under `name` for the same rows and encoding, unless it was
    /// evicted. The name must cover every other input of the value, so that a cache hit cannot change a
    /// result.
    fn recall(&self, _name: Digest) -> Option<CachedValue> {
        None
    }

    /// Caches a value for later work units on this machine, within the memory budget. `bytes` is its
    /// approximate size in memory.
    fn keep(&self, _name: Digest, _bytes: usize, _value: CachedValue) {}

    /// Removes the value cached under `name`.
    fn forget(&self, _name: Digest) {}

    /// Returns the worker that runs the fit, if it offers its disk and other workers.
    #[doc(hidden)]
    fn hosting(&self) -> Option<Hosting<'_>> {
        None
    }

    /// See [`Fit::check_interrupt`].
    fn check_interrupt(&self) -> Result<(), WorkError> {
        Ok(())
    }
}

/// The inputs available to each work unit and reduce of a fit.
pub struct Fit<'a> {
    /// Regression or classification.
    pub task: Task,
    /// Number of classes; 0 for regression.
    pub classes: usize,
    /// Validated hyperparameters, with defaults filled in.
    pub params: &'a Params,
    /// Seed for all randomness; see [`dml_core::rng`].
    pub seed: u64,
    /// The job's rounds and work units. [`Plan::unit_range`] returns the range assigned to a unit.
    pub plan: Plan,
    /// The training rows.
    pub rows: &'a dyn Rows,
}

impl Block {
    /// Returns `x` in row-major order and `y` as slices.
    #[doc(hidden)]
    pub fn cells(&self) -> (&[f64], &[f64]) {
        let cells = self.x.as_slice().zip(self.y.as_slice());
        cells.expect("blocks are contiguous and row-major")
    }

    /// Splits the block into batches of at most [`PART_ROWS`] rows.
    #[doc(hidden)]
    pub fn into_parts(self: Arc<Self>) -> impl Iterator<Item = Self> {
        (0..self.y.len()).step_by(PART_ROWS).map(move |first| {
            let part = first..self.y.len().min(first + PART_ROWS);
            Self {
                x: self.x.slice_axis(Axis(0), part.clone().into()).to_owned(),
                y: self.y.slice_axis(Axis(0), part.clone().into()).to_owned(),
                rows: self.rows[part.clone()].to_vec(),
                together: self.together.get(part).unwrap_or_default().to_vec(),
            }
        })
    }
}

/// A handle to [`Fit::check_interrupt`], for solvers that need nothing else from the fit.
#[derive(Clone, Copy)]
pub struct Interrupt<'a>(Option<&'a dyn Rows>);

impl Interrupt<'_> {
    /// A handle that never interrupts.
    pub const NEVER: Self = Self(None);

    /// See [`Fit::check_interrupt`].
    pub fn check(self) -> Result<(), WorkError> {
        self.0.map_or(Ok(()), Rows::check_interrupt)
    }
}

/// Number of rows per batch in [`Rows::parts`].
pub const PART_ROWS: usize = 1024;

impl Fit<'_> {
    /// Returns [`WorkError::Cancelled`] if the fit was cancelled or deleted, or its lease was lost. Propagate
    /// the error with `?`.
    ///
    /// The call may also block while the worker runs another job, so do not hold a lock across it. It costs a
    /// few nanoseconds. Reading rows calls it; a learner that computes for longer between reads should call it
    /// about ten times per second. It blocks only on the thread that runs the unit, so also call it there
    /// between batches of parallel work.
    pub fn check_interrupt(&self) -> Result<(), WorkError> {
        self.rows.check_interrupt()
    }

    /// Returns a handle to [`Fit::check_interrupt`].
    pub fn interrupt(&self) -> Interrupt<'_> {
        Interrupt(Some(self.rows))
    }

    /// Applies `make` to each chunk's block in parallel and passes the results to `take` in chunk order.
    ///
    /// Only a few blocks and results are in flight at a time. If the fit has several rounds, blocks are
    /// cached within the memory budget.
    pub fn map_blocks<T: Send>(
        &self,
        chunks: Range<usize>,
        make: impl Fn(&Block) -> Result<T, WorkError> + Sync,
        mut take: impl FnMut(T),
    ) -> Result<(), WorkError> {
        let block = |chunk| match self.plan.rounds {
            1 => self.rows.block_once(chunk),
            _ => self.rows.block(chunk),
        };
        let take = |part| {
            take(part);
            Ok(())
        };
        map_ordered(chunks, CHUNKS_PER_THREAD, || self.check_interrupt(), |chunk| make(&*block(chunk)?), take)
    }

    /// Accumulates over chunks like [`Fit::map_blocks`], for learners that read the rows once.
    ///
    /// For each chunk, `init` creates an accumulator and `add` adds the chunk's [batches](Rows::parts) to it
    /// in order. This avoids building a whole block, which would not fit in the CPU cache.
    pub fn accumulate_blocks<T: Send>(
        &self,
        chunks: Range<usize>,
        init: impl Fn() -> T + Sync,
        add: impl Fn(&mut T, &Block) -> Result<(), WorkError> + Sync,
        take: impl FnMut(T),
    ) -> Result<(), WorkError> {
        accumulate::accumulate(self, chunks, init, add, take)
    }

    /// Returns the per-row weight of each class according to `class_weight`: 1, or for `balanced` a weight
    /// that gives every non-empty class the same total (King and Zeng 2001, "Logistic regression in rare
    /// events data").
    pub fn class_weights(&self) -> Vec<f64> {
        if self.params.text("class_weight") != "balanced" {
            return vec![1.0; self.classes];
        }
        let rows = self.rows.class_rows();
        let total = rows.iter().sum::<u64>();
        let classes = rows.iter().filter(|rows| **rows > 0).count();
        let weight = |rows: &u64| total as f64 / (classes as f64 * (*rows).max(1) as f64);
        rows.iter().map(weight).collect()
    }

    /// Returns an error that names the algorithm `kind` if the target has fewer than two classes.
    pub fn require_two_classes(&self, kind: &str) -> Result<(), WorkError> {
        match self.classes {
            0 | 1 => Err(WorkError::Input(format!("{kind} needs a target with at least two classes"))),
            _ => Ok(()),
        }
    }

    /// Returns all training rows as one block, for learners that need the whole table at once.
    pub fn all_rows(&self) -> Result<Block, WorkError> {
        let blocks = (0..self.rows.chunks()).map(|c| self.rows.block(c)).collect::<Result<Vec<_>, _>>()?;
        let rows = blocks.iter().flat_map(|block| block.rows.iter().copied()).collect::<Vec<_>>();
        let together = blocks.iter().flat_map(|block| block.together.iter().copied()).collect();
        let mut x = Vec::with_capacity(rows.len() * self.rows.width());
        let mut y = Vec::with_capacity(rows.len());
        for block in blocks {
            x.extend(&block.x);
            y.extend(&block.y);
        }
        let x = Array2::from_shape_vec((rows.len(), self.rows.width()), x).expect("blocks have equal widths");
        Ok(Block { x, y: Array1::from_vec(y), rows, together })
    }
}

/// Applies `make` to the indices in parallel, `per_thread` per thread at a time, and passes the results to
/// `take` in order. Calls `check_interrupt` on the current thread before each such window.
#[doc(hidden)]
pub fn map_ordered<T: Send>(
    indices: Range<usize>,
    per_thread: usize,
    check_interrupt: impl Fn() -> Result<(), WorkError>,
    make: impl Fn(usize) -> Result<T, WorkError> + Sync,
    mut take: impl FnMut(T) -> Result<(), WorkError>,
) -> Result<(), WorkError> {
    let window_len = per_thread * rayon::current_num_threads();
    for start in indices.clone().step_by(window_len) {
        check_interrupt()?;
        // One rayon job per index, so that an idle thread can steal any that has not started.
        let window = (start..indices.end.min(start + window_len)).into_par_iter().with_max_len(1);
        for part in window.map(&make).collect::<Vec<_>>() {
            take(part?)?;
        }
    }
    Ok(())
}

/// The result of reducing a round.
pub enum Reduced<S, M> {
    /// The input state of the next round.
    Next(S),
    /// The fitted model. The fit ends even if the plan has rounds left.
    Done(M),
}

impl<S, M> Reduced<S, M> {
    /// Transforms the model, if there is one.
    pub fn map<N>(self, model: impl FnOnce(M) -> N) -> Reduced<S, N> {
        match self {
            Self::Next(state) => Reduced::Next(state),
            Self::Done(done) => Reduced::Done(model(done)),
        }
    }
}

/// A model's predictions for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
pub enum Scores {
    /// Regression: one value per row.
    Values(Array1<f64>),
    /// Classification: class probabilities for each row, summing to 1.
    Probabilities(Array2<f64>),
}

/// A fitted model.
pub trait Predict: Send + Sync + 'static {
    /// Returns predictions for encoded rows.
    fn predict(&self, x: &Array2<f64>) -> Scores;

    /// Calls `each` with a number of iterations and the predictions after that many, in increasing order and
    /// including the last iteration. Does nothing if the model is not built iteratively.
    fn staged(&self, _x: &Array2<f64>, _each: &mut dyn FnMut(u32, Scores)) {}

    /// Returns the number of boosting iterations, or `None` if the model is not boosted.
    fn iterations(&self) -> Option<u32> {
        None
    }

    /// Returns the non-negative importance of each encoded feature, on any scale, or `None` if the algorithm
    /// does not provide one.
    fn importance(&self) -> Option<Vec<f64>> {
        None
    }

    /// Returns the weights and the intercept of each raw score, if the model is linear in the encoded features.
    #[doc(hidden)]
    fn linear_scores(&self) -> Option<Vec<(&[f64], f64)>> {
        None
    }

    /// Calls `visit` with the encoded feature and the threshold of each split, if the model consists of trees.
    #[doc(hidden)]
    fn for_each_split(&self, _visit: &mut dyn FnMut(usize, f64)) {}

    /// Returns the statistics of the training rows that [`Predict::explainer`] needs, in any deterministic encoding.
    /// They are computed after the fit and stored with the model, so they must not contain rows.
    fn background(&self, _rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        Ok(None)
    }

    /// Returns an explainer of the model's predictions. `background` is the result of [`Predict::background`], or
    /// `None` if the model was trained with recipe 1.
    fn explainer(&self, _background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        Err(ExplainError::Unsupported)
    }

    /// Adds ONNX nodes that compute [`Predict::predict`] from the encoded matrix `x` (`[N, width]`).
    ///
    /// The output is in double precision: values (`[N, 1]`) or class probabilities (`[N, classes]`). Returns
    /// `None` if the algorithm has no ONNX export. One that does must list "onnx" in
    /// [`Algorithm::exportable`].
    fn onnx(&self, _graph: &mut onnx::Graph, _x: onnx::Value) -> Option<onnx::Value> {
        None
    }

    /// Returns a lower bound on the size of the ONNX export, so that one that is too large is rejected before
    /// it is built. Override it if the export can be much larger than the model.
    fn min_onnx_bytes(&self) -> usize {
        0
    }
}

/// A learning algorithm.
///
/// Every method must be deterministic: the same arguments give bit-identical results on any machine with any
/// number of threads. Sum in a fixed order (or sum integers), use `libm` for transcendental functions, derive
/// all randomness from [`Fit::seed`], and never iterate over a hash map.
pub trait Learner: Send + Sync + 'static {
    /// State passed from a reduce to the next round, and serialized with `serde` for other machines.
    ///
    /// A field that `serde` skips survives only between reduces on one machine. Among workers that share
    /// rounds, either all have it or none does.
    type State: Clone + Serialize + DeserializeOwned + Send + Sync;
    /// Partial result of one work unit.
    type Partial: Serialize + DeserializeOwned;
    /// The fitted model.
    type Model: Predict + Serialize + DeserializeOwned;

    /// Returns the algorithm's name, tasks, hyperparameters and properties.
    fn kind(&self) -> Algorithm;

    /// Returns the hyperparameters that are omitted from a fit's [`Params`] unless they are given. Adding such a
    /// hyperparameter to an algorithm leaves the IDs of its trainings unchanged.
    fn optional_params(&self) -> &'static [&'static str] {
        &[]
    }

    /// Checks that individually valid hyperparameters agree with each other and with the task, and returns them in
    /// their canonical form.
    fn normalize_params(&self, _task: Task, params: Params) -> Result<Params, ParamError> {
        Ok(params)
    }

    /// Returns `true` if the fit honors [`Rows::weights`]. Otherwise a training with sample weights is rejected.
    fn supports_weights(&self) -> bool {
        false
    }

    /// Returns the hyperparameters that a study searches if its request names none. Changing them changes the IDs of
    /// such studies.
    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        Vec::new()
    }

    /// Returns the defaults that differ for a table of this shape, such as a limit on the model size. `params`
    /// has the given values and the usual defaults. A given value is never replaced.
    fn size_defaults(&self, _params: &Params, _shape: &Shape) -> Params {
        Params::default()
    }

    /// Returns the rounds and work units of a fit on a table of this shape.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan;

    /// Returns upper bounds on the memory of a fit and the size of its model. A worker accepts a work unit
    /// only if it has that much memory free. The default suits a learner that reads one block at a time and has
    /// a small model.
    fn memory(&self, _params: &Params, size: &FitSize) -> FitMemory {
        FitMemory::streaming(size)
    }

    /// Returns an error if the algorithm cannot train on a table of this size or larger. A training is
    /// rejected on submission if this fails for the smallest size that its training set can have.
    fn check_size(&self, _params: &Params, _size: &TrainingSize) -> Result<(), SizeError> {
        Ok(())
    }

    /// Returns the approximate number of multiplications to predict one row, for a model of `rows` training
    /// rows and `width` encoded features. The default of 0 suits any model that predicts a row in microseconds.
    ///
    /// A costly model predicts in smaller batches and work units, and is evaluated on a sample of a large test
    /// set.
    fn prediction_cost(&self, _rows: u64, _width: usize) -> u64 {
        0
    }

    /// Returns the input state of the first round.
    fn start(&self, fit: &Fit) -> Result<Self::State, WorkError>;

    /// Runs work unit `index` of a round.
    fn unit(
        &self,
        fit: &Fit,
        round: u32,
        index: u32,
        state: &Self::State,
    ) -> Result<Self::Partial, WorkError>;

    /// Reduces the partial results of a round, given in unit order. The last round must return the model.
    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: Self::State,
        partials: Vec<Self::Partial>,
    ) -> Result<Reduced<Self::State, Self::Model>, WorkError>;

    /// Returns the model for an intermediate state, so that a hyperparameter search can stop unpromising
    /// trials early. Returns `None` if no model exists before the last round.
    fn so_far(&self, _fit: &Fit, _state: Self::State) -> Option<Self::Model> {
        None
    }

    /// Returns `true` if the learner is incremental, that is, if [`Learner::so_far`] returns a model.
    fn is_gradual(&self) -> bool {
        false
    }
}

#[doc(hidden)]
/// The number of folds within the training rows for out-of-fold encoding.
#[doc(hidden)]
pub const INNER_FOLDS: usize = 5;

/// Returns `true` if the loss is recorded after `steps` steps. It is recorded after each of the first steps,
/// then a fixed number of times per power of ten, regardless of the total.
#[doc(hidden)]
pub fn is_curve_step(steps: usize) -> bool {
    let mut stride = 1;
    while steps >= stride * 20 {
        stride *= 10;
    }
    let stride = if stride > 1 { stride / 2 } else { 1 };
    steps.is_multiple_of(stride)
}
