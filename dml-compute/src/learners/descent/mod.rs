//! The search for the weights with the least loss: for every kind whose loss is convex and smooth in weighted sums of
//! the features, with a penalty on the weights.
//!
//! Each round sums loss, gradient and Hessian at one point over all rows; the step from there is Newton's with
//! backtracking (Nocedal and Wright 2006, "Numerical Optimization", 3.1 and 3.3), or L-BFGS (Nocedal 1980; 7.2 there)
//! when there are so many weights that their Hessian would be large. With an L1 penalty the step is that of the proximal
//! Newton method: the quadratic model and the penalty are minimised together, by coordinate descent (Yuan, Ho, Lin 2012,
//! "An improved GLMNET for L1-regularized logistic regression"). A table that is one unit takes several steps a round.
//! One of several units begins where the search among a sample of its rows ended: few steps are left from there, mostly
//! one. Where it should lead is told by the sample too, so that the table is then read once.

mod derivatives;
mod optimizer;

use std::sync::Arc;

use dml_core::{Params, Plan, Task};
use rayon::prelude::*;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use derivatives::LossDerivatives;
pub(crate) use derivatives::{MAX_SCORE, clamp_score};
pub use optimizer::Optimizer;

use derivatives::{MAX_L1_WEIGHTS, MAX_NEWTON_WEIGHTS};
use optimizer::MAX_HALVINGS;

use super::panel::Column;
use crate::{
    algorithm::{Algorithm, Domain, Param},
    error::WorkError,
    learner::{Block, Fit, Learner, Predict, Reduced, Shape},
};

/// About how many multiplications a unit does.
const UNIT_WORK: u64 = 1 << 30;

/// About how many numbers a unit holds in memory.
const UNIT_CELLS: u64 = 1 << 23;

/// How many rows of the sample a thread takes at a time.
const SAMPLE_ROWS: usize = 2048;

/// The loss of rows as a function of their outputs, which are weighted sums of their features.
pub trait Loss: Sync {
    /// How many outputs a row has.
    fn outputs(&self) -> usize;

    /// Whether a second derivative by two different outputs may be other than 0.
    fn coupled(&self) -> bool;

    /// The loss of the rows with the targets `y`. `outputs` has a column an output, and gets the first derivatives;
    /// `curvature` gets the second ones (or some that are not less than 0 in their place), one column for each of
    /// [`output_pairs`] of outputs. It is empty when they are not wanted.
    fn at(&self, y: &[f64], outputs: &mut [Column], curvature: &mut [Column]) -> f64;

    /// What a target must be, if this one is not so.
    fn refuses(&self, _: f64) -> Option<String> {
        None
    }
}

/// The learner of a kind whose models are the weights with the least loss.
#[derive(Debug, Clone, Copy)]
pub struct DescentLearner<M> {
    /// Its name, tasks, parameters and properties.
    pub(super) algorithm: fn() -> Algorithm,
    /// How many outputs a row has when there are so many classes.
    pub(super) outputs: fn(usize) -> usize,
    /// Where the search begins: all outputs' weights, one after the other, of each its intercept last.
    pub(super) start: fn(&Fit) -> Result<Vec<f64>, WorkError>,
    /// What the parameters ask for.
    pub(super) objective: fn(&Fit) -> ConvexObjective,
    /// The model of these weights of each output, its intercept behind them.
    pub(super) model: fn(&Fit, Vec<Vec<f64>>) -> M,
}

/// What is sought: the least of the losses' sum plus `l1 * |w| + l2 / 2 * |w|²`, the intercepts apart.
pub struct ConvexObjective {
    /// The kind, for messages.
    pub kind: &'static str,
    /// The loss of a row.
    pub loss: Box<dyn Loss>,
    /// What the sum of the weights' sizes counts.
    pub l1: f64,
    /// What half the sum of the squared weights counts.
    pub l2: f64,
    /// Whether the penalties count once for each row, as beside the mean of the losses.
    pub per_row: bool,
    /// Done when no component of the mean gradient is greater.
    pub tol: f64,
    /// Whether `tol` is a part of the greatest component at the beginning: for losses whose scale is the target's.
    pub relative: bool,
    /// The most steps.
    pub max_iter: i64,
}

/// What a unit hands to the fold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DescentPartial {
    /// The sums over its share of the rows.
    Sums(LossDerivatives),
    /// It went on by itself.
    Went(Optimizer),
}

/// The parameters of every search.
pub fn params() -> [Param; 2] {
    [
        Param {
            name: "max_iter",
            about: "The most steps towards the least loss.",
            domain: Domain::Int { default: 100, min: 1, max: 10_000 },
        },
        Param {
            name: "tol",
            about: "Done when no component of the mean gradient is greater.",
            domain: Domain::Float { default: 1e-4, min: 1e-12, max: 1.0 },
        },
    ]
}

/// The parameter `tol` for classes of these weights. The mean slope is small for a rare class, however wrong what is said
/// of it: it is to be small beside the class's share.
pub fn classification_tol(fit: &Fit, weights: &[f64]) -> f64 {
    let counted = fit.rows.class_rows().into_iter().zip(weights).map(|(rows, weight)| rows as f64 * weight);
    let counted: Vec<f64> = counted.filter(|rows| *rows > 0.0).collect();
    let mean = counted.iter().sum::<f64>() / counted.len() as f64;
    let rarest = counted.into_iter().fold(mean, f64::min) / mean;
    fit.params.float("tol") * rarest
}

impl<M: Predict + Serialize + DeserializeOwned> Learner for DescentLearner<M> {
    type State = Optimizer;
    type Partial = DescentPartial;
    type Model = M;

    fn kind(&self) -> Algorithm {
        (self.algorithm)()
    }

    /// Rounds of units of about a second.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        // Encoding is taken to double the columns. Halvings are rare, yet have rounds of their own.
        let weights = ((self.outputs)(shape.classes) * (2 * shape.columns + 1)) as u64;
        let rows = (UNIT_WORK / work_per_row(weights)).min(UNIT_CELLS / shape.columns.max(1) as u64);
        let rounds = params.int("max_iter").clamp(1, 10_000) as u32 + MAX_HALVINGS + 2;
        Plan::over_chunks(rounds, shape.rows, shape.chunks, rows.max(1024))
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
        search: &Optimizer,
    ) -> Result<DescentPartial, WorkError> {
        let goal = &(self.objective)(fit);
        WorkError::ensure_same_columns(search.has_dimension(weights(fit, goal)), "the state of a fit")?;
        if goal.l1 > 0.0 && search.point.len() > MAX_L1_WEIGHTS {
            let (kind, weights) = (goal.kind, search.point.len());
            return Err(WorkError::Input(format!(
                "the penalty l1 of {kind} takes at most {MAX_L1_WEIGHTS} weights, and these features and classes have \
                 {weights}: leave out text columns with many values, or choose the penalty l2"
            )));
        }
        let nothing = || LossDerivatives::zero(search.point.len(), goal);
        if fit.plan.units == 1 {
            let chunks = 0..fit.rows.chunks();
            let blocks = chunks.map(|chunk| fit.rows.block(chunk)).collect::<Result<Vec<_>, _>>()?;
            return Ok(DescentPartial::Went(descend(search.clone(), &blocks, goal)?));
        }
        if round > 0 {
            let mut sums = nothing();
            let chunks = fit.plan.share(index, fit.rows.chunks());
            if round == 1 && may_end_ahead(search, goal) {
                // These rows may never be asked for again, so nobody keeps them.
                let add =
                    |sums: &mut LossDerivatives, part: &Block| sums.add_block(part, &search.point, goal);
                fit.accumulate_blocks(chunks, nothing, add, |part| sums.add(&part))?;
                return Ok(DescentPartial::Sums(sums));
            }
            fit.map_blocks(
                chunks,
                |block| LossDerivatives::from_block(block, &search.point, goal),
                |part| sums.add(&part),
            )?;
            return Ok(DescentPartial::Sums(sums));
        }
        if index > 0 {
            return Ok(DescentPartial::Sums(nothing()));
        }
        let sample = fit.rows.sample()?;
        if sample.y.is_empty() {
            return Ok(DescentPartial::Sums(nothing()));
        }
        let parts: Vec<Arc<Block>> = sample.row_batches(SAMPLE_ROWS).map(Arc::new).collect();
        let found = descend(search.clone(), &parts, goal)?;
        Ok(DescentPartial::Went(Optimizer::from(found.into_best_point())))
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        mut search: Optimizer,
        partials: Vec<DescentPartial>,
    ) -> Result<Reduced<Optimizer, M>, WorkError> {
        let goal = &(self.objective)(fit);
        WorkError::ensure_same_columns(search.has_dimension(weights(fit, goal)), "the state of a fit")?;
        let mut sums = LossDerivatives::zero(search.point.len(), goal);
        for partial in partials {
            match partial {
                DescentPartial::Sums(partial) => {
                    WorkError::ensure_same_columns(partial.has_same_shape(&sums), "a part of a fit")?;
                    sums.add(&partial);
                }
                DescentPartial::Went(further) => {
                    WorkError::ensure_same_columns(
                        further.has_dimension(weights(fit, goal)),
                        "a part of a fit",
                    )?;
                    search = further;
                }
            }
        }
        if fit.plan.units > 1 && round > 0 {
            let rows = sums.rows;
            search.advance(goal, sums)?;
            if !search.is_finished() && may_end_ahead(&search, goal) {
                end_ahead(fit, &mut search, goal, rows)?;
            }
        }
        if !search.is_finished() && round + 1 < fit.plan.rounds {
            return Ok(Reduced::Next(search));
        }
        let outputs = search.into_best_point().chunks(fit.rows.width() + 1).map(<[f64]>::to_vec).collect();
        Ok(Reduced::Done((self.model)(fit, outputs)))
    }
}

/// How many weights are sought, intercepts among them.
fn weights(fit: &Fit, goal: &ConvexObjective) -> usize {
    goal.loss.outputs() * (fit.rows.width() + 1)
}

/// Where the search for one output's weights may begin: all 0, but for an intercept that follows from the mean target of
/// some rows.
pub fn start_from_mean(fit: &Fit, intercept: impl Fn(f64) -> f64) -> Result<Vec<f64>, WorkError> {
    let mean = fit.rows.sample()?.y.mean().unwrap_or(f64::NAN);
    let mut point = vec![0.0; fit.rows.width() + 1];
    point[fit.rows.width()] = intercept(mean);
    Ok(point)
}

/// The pairs a <= b of outputs that have second derivatives.
pub fn output_pairs(outputs: usize, coupled: bool) -> impl Iterator<Item = (usize, usize)> {
    (0..outputs).flat_map(move |a| (a..if coupled { outputs } else { a + 1 }).map(move |b| (a, b)))
}

/// Steps towards the least loss until it is found, or a unit's work was done.
fn descend(
    mut search: Optimizer,
    blocks: &[Arc<Block>],
    goal: &ConvexObjective,
) -> Result<Optimizer, WorkError> {
    let mut work = 0;
    while work < UNIT_WORK && !search.is_finished() {
        let parts: Vec<_> =
            blocks.par_iter().map(|block| LossDerivatives::from_block(block, &search.point, goal)).collect();
        let mut sums = LossDerivatives::zero(search.point.len(), goal);
        for part in parts {
            sums.add(&part?);
        }
        work += sums.rows.max(1) * work_per_row(search.point.len() as u64);
        search.advance(goal, sums)?;
    }
    Ok(search)
}

/// Whether steps are Newton's and it is known from the beginning how small the gradient must be.
fn may_end_ahead(search: &Optimizer, goal: &ConvexObjective) -> bool {
    search.point.len() <= MAX_NEWTON_WEIGHTS && goal.l1 == 0.0 && !goal.relative
}

/// Ends the search with its next step if a sample of the rows can tell where that should lead: it knows well how the
/// gradient bends, as that is little beside the gradient itself.
fn end_ahead(fit: &Fit, search: &mut Optimizer, goal: &ConvexObjective, rows: u64) -> Result<(), WorkError> {
    let sample = fit.rows.sample()?;
    let share = rows as f64 / sample.y.len().max(1) as f64;
    let parts: Vec<Block> = sample.row_batches(SAMPLE_ROWS).collect();
    let gradient = |from: &[f64], step: &[f64], by: f64| {
        let point: Vec<f64> = from.iter().zip(step).map(|(from, step)| from + by * step).collect();
        let found: Vec<_> =
            parts.par_iter().map(|part| LossDerivatives::gradient_of(part, &point, goal)).collect();
        let mut sum = vec![0.0; point.len()];
        for part in found {
            sum.iter_mut().zip(part?).for_each(|(sum, part)| *sum += part);
        }
        Ok::<_, WorkError>(sum)
    };
    search.try_finish_early(goal, rows, |from, step| {
        // What is left is the same for a step and its mirror image; all else cancels out.
        let (here, there) = (gradient(from, step, 0.0)?, gradient(from, step, 1.0)?);
        let both = there.iter().zip(gradient(from, step, -1.0)?).map(|(there, back)| 0.5 * (there + back));
        Ok(both.zip(here).map(|(both, here)| share * (both - here)).collect())
    })
}

/// About how many multiplications a row costs with so many weights.
fn work_per_row(weights: u64) -> u64 {
    if weights <= MAX_NEWTON_WEIGHTS as u64 { weights * weights / 2 + 50 } else { 4 * weights }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `DescentLearner`")]
pub type Descent<M> = DescentLearner<M>;

#[doc(hidden)]
#[deprecated(note = "renamed to `ConvexObjective`")]
pub type Goal = ConvexObjective;

#[doc(hidden)]
#[deprecated(note = "renamed to `DescentPartial`")]
pub type Found = DescentPartial;

#[doc(hidden)]
#[deprecated(note = "renamed to `classification_tol`")]
pub fn tol_of_classes(fit: &Fit, weights: &[f64]) -> f64 {
    classification_tol(fit, weights)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `start_from_mean`")]
pub fn from_mean(fit: &Fit, intercept: impl Fn(f64) -> f64) -> Result<Vec<f64>, WorkError> {
    start_from_mean(fit, intercept)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `output_pairs`")]
pub fn pairs(outputs: usize, coupled: bool) -> impl Iterator<Item = (usize, usize)> {
    output_pairs(outputs, coupled)
}

#[doc(hidden)]
#[allow(deprecated)]
pub use optimizer::Search;

#[doc(hidden)]
#[allow(deprecated)]
pub use derivatives::Sums;
