//! Distributed optimization of linear models with a smooth convex loss and a penalty on the weights.
//!
//! Each round sums the loss, gradient and Hessian at one point over all rows, then takes a Newton step with
//! backtracking (Nocedal and Wright 2006, "Numerical Optimization", 3.1 and 3.3). If the Hessian would be too
//! large, it uses L-BFGS instead (Nocedal 1980; Nocedal and Wright, 7.2). With an L1 penalty it uses the
//! proximal Newton method, which minimizes the quadratic model plus the penalty by coordinate descent (Yuan,
//! Ho, Lin 2012, "An improved GLMNET for L1-regularized logistic regression").
//!
//! A fit with one work unit takes several steps per round. A fit with several units warm-starts from the
//! optimum of a row sample, which usually leaves one step. The sample also predicts whether that step
//! converges, in which case the table is read only once.

mod derivatives;
mod memory;
mod optimizer;
mod pass;

use dml_core::{Params, Plan, Task, Value};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use derivatives::LossDerivatives;
pub(crate) use derivatives::{MAX_SCORE, clamp_score};
pub use optimizer::Optimizer;

use derivatives::{MAX_L1_WEIGHTS, MAX_NEWTON_WEIGHTS};
use optimizer::MAX_HALVINGS;
use pass::Pass;

use super::panel::Column;
use crate::{
    Algorithm, Domain, Fit, FitMemory, FitSize, Learner, Param, Predict, Reduced, SearchDomain, Shape,
    SizeError, TrainingSize, WorkError, weights::is_weighted,
};

/// Approximate number of multiplications per work unit.
const UNIT_WORK: u64 = 1 << 30;

/// Approximate number of values that a work unit holds in memory.
const UNIT_CELLS: u64 = 1 << 23;

/// A loss as a function of the rows' outputs, which are linear in the features.
pub trait Loss: Sync {
    /// Returns the number of outputs per row.
    fn outputs(&self) -> usize;

    /// Returns `true` if mixed second derivatives across outputs can be nonzero.
    fn coupled(&self) -> bool;

    /// Returns the total loss of the rows with targets `y`.
    ///
    /// `outputs` holds one column per output and is overwritten with the first derivatives. `curvature`
    /// receives the second derivatives (or non-negative substitutes), one column for each of
    /// [`output_pairs`]. It is empty when they are not needed.
    fn at(&self, y: &[f64], outputs: &mut [Column], curvature: &mut [Column]) -> f64;

    /// Returns a message that states the requirement if the target value is invalid for this loss.
    fn refuses(&self, _: f64) -> Option<String> {
        None
    }
}

/// A learner that fits a linear model by minimizing a [`ConvexObjective`].
#[derive(Debug, Clone, Copy)]
pub struct DescentLearner<M> {
    /// Returns the algorithm's name, tasks, hyperparameters and properties.
    pub(crate) algorithm: fn() -> Algorithm,
    /// Returns the default search space.
    pub(crate) default_space: fn() -> Vec<(&'static str, SearchDomain)>,
    /// Maps the number of classes to the number of outputs.
    pub(crate) outputs: fn(usize) -> usize,
    /// Returns the initial point: each output's weights in turn, intercept last.
    pub(crate) start: fn(&Fit) -> Result<Vec<f64>, WorkError>,
    /// Builds the objective from the hyperparameters.
    pub(crate) objective: fn(&Fit) -> ConvexObjective,
    /// Builds the model from each output's weights (intercept last).
    pub(crate) model: fn(&Fit, Vec<Vec<f64>>) -> M,
}

/// The function to minimize: the total loss plus `l1 * |w| + l2 / 2 * |w|²`. Intercepts are not penalized.
pub struct ConvexObjective {
    /// Algorithm name, for error messages.
    pub kind: &'static str,
    /// The loss of a row.
    pub loss: Box<dyn Loss>,
    /// Strength of the L1 penalty.
    pub l1: f64,
    /// Strength of the L2 penalty.
    pub l2: f64,
    /// If true, the penalties are multiplied by the rows' total weight, which makes them relative to the mean
    /// loss.
    pub per_row: bool,
    /// Convergence threshold for the largest component of the mean gradient.
    pub tol: f64,
    /// If true, `tol` is relative to the largest initial gradient component. For losses that scale with the
    /// target.
    pub relative: bool,
    /// Maximum number of iterations.
    pub max_iter: i64,
}

/// The partial result of one work unit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DescentPartial {
    /// Loss and derivatives summed over the unit's rows.
    Sums(LossDerivatives),
    /// The optimizer state after the unit iterated locally.
    Went(Optimizer),
}

/// Returns the optimizer's hyperparameters.
pub fn params() -> [Param; 2] {
    [
        Param {
            name: "max_iter",
            about: "Maximum number of solver iterations.",
            domain: Domain::Int { default: 100, min: 1, max: 10_000 },
        },
        Param {
            name: "tol",
            about: "Stop when no component of the mean gradient exceeds this tolerance.",
            domain: Domain::Float { default: 1e-4, min: 1e-12, max: 1.0 },
        },
    ]
}

/// Returns `tol` scaled by the weighted size of the rarest class relative to the mean class. A rare class
/// contributes little to the mean gradient even when it is badly predicted, so it needs a tighter tolerance.
pub fn classification_tol(fit: &Fit, weights: &[f64]) -> f64 {
    let weighted_rows =
        fit.rows.class_rows().into_iter().zip(weights).map(|(rows, weight)| rows as f64 * weight);
    let weighted_rows: Vec<f64> = weighted_rows.filter(|rows| *rows > 0.0).collect();
    let mean = weighted_rows.iter().sum::<f64>() / weighted_rows.len() as f64;
    let rarest = weighted_rows.into_iter().fold(mean, f64::min) / mean;
    fit.params.float("tol") * rarest
}

impl<M: Predict + Serialize + DeserializeOwned> Learner for DescentLearner<M> {
    type State = Optimizer;
    type Partial = DescentPartial;
    type Model = M;

    fn kind(&self) -> Algorithm {
        (self.algorithm)()
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        (self.default_space)()
    }

    fn supports_weights(&self) -> bool {
        true
    }

    /// Plans rounds with about one second of computation per work unit.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        // Assume that encoding doubles the columns. Backtracking is rare, but each halving takes a round.
        let weights = ((self.outputs)(shape.classes) * (2 * shape.columns + 1)) as u64;
        let rows = (UNIT_WORK / work_per_row(weights)).min(UNIT_CELLS / shape.columns.max(1) as u64);
        let rounds = params.int("max_iter").clamp(1, 10_000) as u32 + MAX_HALVINGS + 2;
        Plan::over_chunks(rounds, shape.rows, shape.chunks, rows.max(1024))
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        memory::estimate(size, (self.outputs)(size.shape.classes), is_l1(params), is_weighted(params))
    }

    fn check_size(&self, params: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        let outputs = (self.outputs)(size.classes);
        if !is_l1(params) || outputs * (size.width + 1) <= MAX_L1_WEIGHTS {
            return Ok(());
        }
        Err(SizeError::L1Weights {
            kind: self.kind().name,
            size: *size,
            outputs,
            max_weights: MAX_L1_WEIGHTS,
        })
    }

    fn start(&self, fit: &Fit) -> Result<Optimizer, WorkError> {
        if fit.task == Task::Classification {
            fit.require_two_classes(self.kind().name)?;
        }
        (self.start)(fit).map(Optimizer::from)
    }

    fn unit(
        &self,
        fit: &Fit,
        round: u32,
        index: u32,
        optimizer: &Optimizer,
    ) -> Result<DescentPartial, WorkError> {
        let objective = &(self.objective)(fit);
        WorkError::ensure_same_columns(
            optimizer.has_dimension(weight_count(fit, objective)),
            "the state of a fit",
        )?;
        self.check_size(fit.params, &TrainingSize::of(fit, 0)).map_err(SizeError::into_work_error)?;
        let chunks = fit.plan.unit_range(index, fit.rows.chunks());
        let fits_in_memory = pass::fits_in_memory(fit, chunks.clone());
        if fit.plan.units == 1 && !fits_in_memory {
            let stream = |pass: Pass| pass.streaming(chunks.clone());
            return descend(fit, optimizer.clone(), objective, stream).map(DescentPartial::Went);
        }
        if fit.plan.units == 1 {
            let blocks = chunks.map(|chunk| fit.rows.block(chunk)).collect::<Result<Vec<_>, _>>()?;
            let batches: Vec<_> = blocks.iter().map(|block| pass::whole(block)).collect();
            let sum = |pass: Pass| pass.over_batches(&batches);
            return descend(fit, optimizer.clone(), objective, sum).map(DescentPartial::Went);
        }
        if round > 0 {
            let pass = Pass { fit, objective, point: &optimizer.point };
            // Rows are not worth caching if this may be the only pass over them.
            let may_be_last = round == 1 && can_finish_early(fit, optimizer, objective);
            let sums = if fits_in_memory && !may_be_last {
                pass.over_blocks(chunks)
            } else {
                pass.streaming(chunks)
            };
            return sums.map(DescentPartial::Sums);
        }
        // Round 0 is the warm start: unit 0 optimizes on a sample and the other units do nothing.
        let nothing = || DescentPartial::Sums(LossDerivatives::zero(optimizer.point.len(), objective));
        if index > 0 {
            return Ok(nothing());
        }
        let sample = fit.rows.shared_sample()?;
        if sample.y.is_empty() {
            return Ok(nothing());
        }
        let batches = pass::sample_batches(&sample);
        let result = descend(fit, optimizer.clone(), objective, |pass| pass.over_sample(&batches))?;
        Ok(DescentPartial::Went(Optimizer::from(result.into_best_point())))
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        mut optimizer: Optimizer,
        partials: Vec<DescentPartial>,
    ) -> Result<Reduced<Optimizer, M>, WorkError> {
        let objective = &(self.objective)(fit);
        WorkError::ensure_same_columns(
            optimizer.has_dimension(weight_count(fit, objective)),
            "the state of a fit",
        )?;
        let mut sums = LossDerivatives::zero(optimizer.point.len(), objective);
        for partial in partials {
            match partial {
                DescentPartial::Sums(partial) => {
                    WorkError::ensure_same_columns(partial.has_same_shape(&sums), "a partial result")?;
                    sums.add(&partial);
                }
                DescentPartial::Went(advanced) => {
                    WorkError::ensure_same_columns(
                        advanced.has_dimension(weight_count(fit, objective)),
                        "a partial result",
                    )?;
                    optimizer = advanced;
                }
            }
        }
        if fit.plan.units > 1 && round > 0 {
            let rows = sums.weight.0;
            optimizer.advance(objective, sums, fit.interrupt())?;
            if !optimizer.is_finished() && can_finish_early(fit, &optimizer, objective) {
                finish_early(fit, &mut optimizer, objective, rows)?;
            }
        }
        if !optimizer.is_finished() && round + 1 < fit.plan.rounds {
            return Ok(Reduced::Next(optimizer));
        }
        let outputs = optimizer.into_best_point().chunks(fit.rows.width() + 1).map(<[f64]>::to_vec).collect();
        Ok(Reduced::Done((self.model)(fit, outputs)))
    }
}

fn is_l1(params: &Params) -> bool {
    matches!(params.0.get("penalty"), Some(Value::Text(penalty)) if penalty == "l1")
}

/// Returns the number of weights, including intercepts.
fn weight_count(fit: &Fit, objective: &ConvexObjective) -> usize {
    objective.loss.outputs() * (fit.rows.width() + 1)
}

/// Returns an initial point for one output: zero weights, and an intercept computed from the mean target of a
/// sample.
pub fn start_from_mean(fit: &Fit, intercept: impl Fn(f64) -> f64) -> Result<Vec<f64>, WorkError> {
    let mean = fit.rows.shared_sample()?.y.mean().unwrap_or(f64::NAN);
    let mut point = vec![0.0; fit.rows.width() + 1];
    point[fit.rows.width()] = intercept(mean);
    Ok(point)
}

/// Returns the output pairs `a <= b` that have second derivatives.
pub fn output_pairs(outputs: usize, coupled: bool) -> impl Iterator<Item = (usize, usize)> {
    (0..outputs).flat_map(move |a| (a..if coupled { outputs } else { a + 1 }).map(move |b| (a, b)))
}

/// Iterates locally until convergence or until the work unit's budget is spent.
fn descend(
    fit: &Fit,
    mut optimizer: Optimizer,
    objective: &ConvexObjective,
    sum: impl Fn(Pass) -> Result<LossDerivatives, WorkError>,
) -> Result<Optimizer, WorkError> {
    let mut work = 0;
    while work < UNIT_WORK && !optimizer.is_finished() {
        let sums = sum(Pass { fit, objective, point: &optimizer.point })?;
        work += sums.rows.max(1) * work_per_row(optimizer.point.len() as u64);
        optimizer.advance(objective, sums, fit.interrupt())?;
    }
    Ok(optimizer)
}

/// Returns `true` if the optimizer takes plain Newton steps, the tolerance is absolute, and the sample represents
/// the table, which it does not if the rows are weighted.
fn can_finish_early(fit: &Fit, optimizer: &Optimizer, objective: &ConvexObjective) -> bool {
    let is_newton = optimizer.point.len() <= MAX_NEWTON_WEIGHTS && objective.l1 == 0.0;
    is_newton && !objective.relative && fit.rows.weight_moments().is_none()
}

/// Finishes with the next step if a row sample predicts that it converges. The sample only estimates the
/// gradient's nonlinear term, which is small relative to the gradient, so it is accurate enough.
fn finish_early(
    fit: &Fit,
    optimizer: &mut Optimizer,
    objective: &ConvexObjective,
    rows: f64,
) -> Result<(), WorkError> {
    let sample = fit.rows.shared_sample()?;
    let scale = rows / sample.y.len().max(1) as f64;
    let batches = pass::sample_batches(&sample);
    let gradient = |from: &[f64], step: &[f64], by: f64| {
        let point: Vec<f64> = from.iter().zip(step).map(|(from, step)| from + by * step).collect();
        Pass { fit, objective, point: &point }.gradient(&batches)
    };
    optimizer.try_finish_early(objective, rows, fit.interrupt(), |from, step| {
        // Averaging the gradients at +step and -step cancels the linear term and leaves the quadratic one.
        let at_start = gradient(from, step, 0.0)?;
        let forward = gradient(from, step, 1.0)?;
        let average = forward
            .iter()
            .zip(gradient(from, step, -1.0)?)
            .map(|(forward, backward)| 0.5 * (forward + backward));
        Ok(average.zip(at_start).map(|(average, at_start)| scale * (average - at_start)).collect())
    })
}

/// Returns the approximate number of multiplications per row.
fn work_per_row(weights: u64) -> u64 {
    if weights <= MAX_NEWTON_WEIGHTS as u64 { weights * weights / 2 + 50 } else { 4 * weights }
}
