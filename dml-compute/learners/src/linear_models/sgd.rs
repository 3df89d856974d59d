//! Stochastic gradient descent with one update per row (Robbins and Monro 1951, "A stochastic approximation
//! method"; Bottou 2010, "Large-scale machine learning with stochastic gradient descent"). Shared by
//! [`sgd_classifier`](super::sgd_classifier) and [`sgd_regressor`](super::sgd_regressor).
//!
//! Training is sequential: each round has one work unit, which resumes at the chunk where the previous round
//! stopped. Each epoch shuffles the chunks, and the rows within each group of chunks, using the seed.
//! Training stops after several consecutive epochs in which the mean loss does not improve on the best by
//! `tol`.
//!
//! A row's update is multiplied by its sample weight divided by the mean weight. Unlike in scikit-learn, the
//! scale of the weights therefore changes neither the learning rate nor the regularization.

use std::sync::Arc;

use dml_core::{Params, Plan, Task, rng};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::symmetric::dot;
use crate::{
    Algorithm, Block, Domain, Fit, FitMemory, FitSize, Learner, Param, Predict, Reduced, SearchDomain, Shape,
    WorkError, interface::memory::GROWTH, trees::mean, weights::is_weighted,
};

/// Approximate number of multiplications per work unit.
const UNIT_WORK: u64 = 1 << 28;

/// Approximate number of multiplications between two checks for an interrupt.
const INTERRUPT_WORK: usize = 1 << 18;

/// Bound for gradient clipping, as in scikit-learn.
const MAX_GRADIENT: f64 = 1e12;

/// The state of an SGD fit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SgdState {
    /// The weights of each output, intercept last.
    outputs: Vec<Vec<f64>>,
    /// Number of rows processed over all epochs.
    steps: u64,
    /// Number of completed epochs.
    epoch: u32,
    /// Number of chunks completed in this epoch.
    chunk: u32,
    /// Total loss and row count of this epoch so far.
    loss: f64,
    rows: u64,
    /// Lowest epoch loss, and the number of consecutive epochs without improvement.
    best: Option<f64>,
    idle: u32,
    finished: bool,
}

/// A learner that fits a linear model by stochastic gradient descent.
#[derive(Debug, Clone, Copy)]
pub struct SgdLearner<M> {
    /// Returns the algorithm's name, tasks, hyperparameters and properties.
    pub(crate) algorithm: fn() -> Algorithm,
    /// Maps the number of classes to the number of outputs.
    pub(crate) outputs: fn(usize) -> usize,
    /// Builds the per-row loss.
    pub(crate) loss: fn(&Fit) -> Box<dyn RowLoss>,
    /// Builds the model from each output's weights (intercept last).
    pub(crate) model: fn(&Fit, Vec<Vec<f64>>) -> M,
}

/// A per-row loss and its learning rate schedule.
pub trait RowLoss {
    /// Returns the loss and its derivative for an output with this `value` and the target `y`.
    fn at(&self, output: usize, value: f64, y: f64) -> (f64, f64);

    /// Returns the learning rate for update number `step`, counted from 1.
    fn rate(&self, step: u64) -> f64;
}

/// Returns the hyperparameters shared by both algorithms, excluding the loss and learning rate.
pub fn params() -> Vec<Param> {
    vec![
        Param {
            name: "alpha",
            about: "L2 regularization strength, relative to the loss of one row.",
            domain: Domain::Float { default: 1e-4, min: 1e-12, max: 1e3 },
        },
        Param {
            name: "max_iter",
            about: "Maximum number of epochs (passes over the training data).",
            domain: Domain::Int { default: 1000, min: 1, max: 100_000 },
        },
        Param {
            name: "tol",
            about: "Minimum decrease in mean loss for an epoch to count as an improvement.",
            domain: Domain::Float { default: 1e-3, min: 0.0, max: 1e6 },
        },
        Param {
            name: "n_iter_no_change",
            about: "Stop after this many consecutive epochs without improvement.",
            domain: Domain::Int { default: 5, min: 1, max: 100_000 },
        },
    ]
}

impl<M: Predict + Serialize + DeserializeOwned> Learner for SgdLearner<M> {
    type State = SgdState;
    type Partial = SgdState;
    type Model = M;

    fn kind(&self) -> Algorithm {
        (self.algorithm)()
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("alpha", SearchDomain::log_uniform(1e-6, 0.1))]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    /// Plans for the worst case of one chunk per round.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        let rounds = (shape.chunks.max(1) as u64).saturating_mul(params.int("max_iter").max(1) as u64);
        Plan::sequential(rounds.min(u64::from(u32::MAX)) as u32)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        let model = (self.outputs)(size.shape.classes) as f64 * (size.row_values() + 1.0);
        // A group of blocks with its shuffled order, and the state: fetched, decoded, cloned and serialized.
        let blocks = size.rows_in(SHUFFLE_CHUNKS) * (size.row_values() + 1.0);
        // A weighted fit also holds the weights of those blocks, and reads the sample.
        let sample = size.sample_bytes() as f64 / size_of::<f64>() as f64;
        let weights = if is_weighted(params) { size.rows_in(SHUFFLE_CHUNKS) + sample } else { 0.0 };
        FitMemory::from_values(blocks + weights + (3.0 + GROWTH) * model, model)
    }

    fn start(&self, fit: &Fit) -> Result<SgdState, WorkError> {
        if fit.task == Task::Classification {
            fit.require_two_classes(self.kind().name)?;
        }
        Ok(SgdState::start(fit, (self.outputs)(fit.classes)))
    }

    fn unit(&self, fit: &Fit, _: u32, _: u32, state: &SgdState) -> Result<SgdState, WorkError> {
        WorkError::ensure_same_columns(
            state.has_shape(fit, (self.outputs)(fit.classes)),
            "the state of a fit",
        )?;
        state.run_unit(fit, &*(self.loss)(fit))
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        _: SgdState,
        partials: Vec<SgdState>,
    ) -> Result<Reduced<SgdState, M>, WorkError> {
        let missing = || WorkError::Input(format!("{} expects one work unit per round", self.kind().name));
        let state = partials.into_iter().next().ok_or_else(missing)?;
        WorkError::ensure_same_columns(
            state.has_shape(fit, (self.outputs)(fit.classes)),
            "a partial result",
        )?;
        if !state.finished && round + 1 < fit.plan.rounds {
            return Ok(Reduced::Next(state));
        }
        Ok(Reduced::Done((self.model)(fit, state.outputs)))
    }

    fn so_far(&self, fit: &Fit, state: SgdState) -> Option<M> {
        Some((self.model)(fit, state.outputs))
    }

    fn is_gradual(&self) -> bool {
        true
    }
}

impl SgdState {
    /// Creates a state with zero weights.
    fn start(fit: &Fit, outputs: usize) -> Self {
        Self {
            outputs: vec![vec![0.0; fit.rows.width() + 1]; outputs],
            steps: 0,
            epoch: 0,
            chunk: 0,
            loss: 0.0,
            rows: 0,
            best: None,
            idle: 0,
            finished: false,
        }
    }

    /// Returns `true` if the state has `outputs` outputs, each with one weight per feature and an intercept.
    fn has_shape(&self, fit: &Fit, outputs: usize) -> bool {
        let width = fit.rows.width();
        self.outputs.len() == outputs && self.outputs.iter().all(|weights| weights.len() == width + 1)
    }

    /// Runs one work unit and returns the new state.
    fn run_unit(&self, fit: &Fit, loss: &dyn RowLoss) -> Result<Self, WorkError> {
        let mut state = self.clone();
        let chunks = fit.rows.chunks();
        let width = (fit.rows.width() + 1) as u64 * state.outputs.len() as u64 * 4;
        let mean_weight = mean_weight(fit)?;
        let mut work = 0;
        while !state.finished && work < UNIT_WORK {
            let seed = rng::draw(fit.seed, u64::from(state.epoch));
            let order = shuffled((0..chunks).collect(), seed);
            if let Some(chunks @ [first, ..]) =
                order.chunks(SHUFFLE_CHUNKS).nth(state.chunk as usize / SHUFFLE_CHUNKS)
            {
                let blocks =
                    chunks.iter().map(|chunk| fit.rows.block(*chunk)).collect::<Result<Vec<_>, _>>()?;
                state.train_on(fit, &blocks, mean_weight, rng::draw(seed, *first as u64), loss)?;
                work += blocks.iter().map(|block| block.y.len() as u64 * width + 1).sum::<u64>();
                state.chunk += chunks.len() as u32;
            }
            if state.chunk as usize >= chunks {
                state.end_epoch(fit.params)?;
            }
        }
        Ok(state)
    }

    /// Updates the weights once for each row of the blocks, in shuffled order.
    fn train_on(
        &mut self,
        fit: &Fit,
        blocks: &[Arc<Block>],
        mean_weight: f64,
        seed: u64,
        loss: &dyn RowLoss,
    ) -> Result<(), WorkError> {
        let alpha = fit.params.float("alpha");
        let mut rows: Vec<(u32, u32)> = Vec::with_capacity(blocks.iter().map(|block| block.y.len()).sum());
        rows.extend((0..).zip(blocks).flat_map(|(b, block)| (0..block.y.len() as u32).map(move |i| (b, i))));
        self.rows += rows.len() as u64;
        let cells: Vec<_> = blocks.iter().map(|block| block.cells()).collect();
        let sample_weights: Option<Vec<_>> =
            blocks.iter().map(|block| fit.rows.weights(&block.rows)).collect::<Result<_, _>>()?;
        let width = blocks.first().map_or(0, |block| block.x.ncols());
        let rows_per_check = (INTERRUPT_WORK / (self.outputs.len() * (width + 1)).max(1)).next_power_of_two();
        for (done, (b, i)) in shuffled(rows, seed).into_iter().enumerate() {
            if done & (rows_per_check - 1) == 0 {
                fit.check_interrupt()?;
            }
            let (cells, y) = cells[b as usize];
            let i = i as usize;
            let x = &cells[i * width..(i + 1) * width];
            let y = y[i];
            let weight = sample_weights.as_ref().map_or(1.0, |weights| weights[b as usize][i] / mean_weight);
            self.steps += 1;
            let rate = loss.rate(self.steps);
            let decay = (1.0 - rate * alpha).max(0.0);
            for (k, weights) in self.outputs.iter_mut().enumerate() {
                let (weights, intercept) = weights.split_at_mut(width);
                let (row_loss, gradient) = loss.at(k, dot(weights, x) + intercept[0], y);
                self.loss += weight * row_loss;
                let step = -rate * weight * gradient.clamp(-MAX_GRADIENT, MAX_GRADIENT);
                weights.iter_mut().zip(x).for_each(|(w, x)| *w = decay * *w + step * x);
                intercept[0] += step;
            }
        }
        Ok(())
    }

    fn end_epoch(&mut self, params: &Params) -> Result<(), WorkError> {
        if self.rows == 0 {
            return Err(WorkError::Input("there are no rows to train on".into()));
        }
        if !(self.loss.is_finite() && self.outputs.iter().flatten().all(|w| w.is_finite())) {
            return Err(WorkError::Input(
                "stochastic gradient descent diverged: choose a smaller eta0 or a larger alpha, or scale down \
                 the target"
                    .into(),
            ));
        }
        let improved =
            self.best.is_none_or(|best| self.loss <= best - params.float("tol") * self.rows as f64);
        self.idle = if improved { 0 } else { self.idle + 1 };
        self.best = Some(self.best.map_or(self.loss, |best| best.min(self.loss)));
        self.epoch += 1;
        self.chunk = 0;
        self.loss = 0.0;
        self.rows = 0;
        self.finished = i64::from(self.idle) >= params.int("n_iter_no_change")
            || i64::from(self.epoch) >= params.int("max_iter");
        Ok(())
    }
}

/// Returns the mean sample weight of the training rows, estimated from their sample. The mean of the weight column
/// would include the rows with a weight of 0.
fn mean_weight(fit: &Fit) -> Result<f64, WorkError> {
    let Some(column) = fit.rows.weight_moments() else { return Ok(1.0) };
    let weights = fit.rows.weights(&fit.rows.shared_sample()?.rows)?;
    Ok(weights.filter(|weights| !weights.is_empty()).map_or(column.mean, |weights| mean(&weights)))
}

/// Number of randomly chosen chunks whose rows are shuffled together. In a sorted table, a single chunk is
/// not representative.
const SHUFFLE_CHUNKS: usize = 8;

/// Returns a permutation determined by the seed (Durstenfeld 1964, "Algorithm 235: random permutation").
fn shuffled<T>(mut order: Vec<T>, seed: u64) -> Vec<T> {
    for i in (1..order.len()).rev() {
        order.swap(i, rng::below(seed, i as u64, i as u64 + 1) as usize);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{linear_models::sgd_classifier::SGD_CLASSIFIER, testing};

    #[test]
    fn sorted_rows_do_not_reduce_accuracy() {
        let rows = 6000;
        let row = |i| {
            let class = f64::from(u8::from(i >= rows as u64 / 2));
            (vec![class + testing::noise(i, 0), testing::noise(i, 1)], class)
        };
        let block = testing::block(rows, row);
        let given = testing::params(&[]);
        let accuracy = |chunks| {
            let task = Task::Classification;
            let model = testing::run_chunked(&SGD_CLASSIFIER, &block, &given, task, 2, chunks, None).unwrap();
            testing::accuracy(&testing::probabilities(model.predict(&block.x)), &block.y)
        };
        let whole = accuracy(1);
        for chunks in [6, 30] {
            assert!(
                accuracy(chunks) > whole - 0.02,
                "{} in {chunks} chunks, {whole} in one",
                accuracy(chunks)
            );
        }
    }

    #[test]
    fn shuffle_is_a_seeded_permutation() {
        for n in [0, 1, 2, 50] {
            let shuffled = |seed| shuffled((0..n).collect::<Vec<_>>(), seed);
            let mut order = shuffled(7);
            assert_eq!(order, shuffled(7));
            assert!(n < 50 || order != shuffled(8) && order != (0..n).collect::<Vec<_>>());
            order.sort_unstable();
            assert_eq!(order, (0..n).collect::<Vec<_>>());
        }
    }
}
