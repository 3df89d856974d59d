//! The Newton and L-BFGS optimizer: chooses the next point from the derivatives at the current one.

use serde::{Deserialize, Serialize};

use super::{ConvexObjective, LossDerivatives, output_pairs};
use crate::{
    WorkError,
    interface::learner::Interrupt,
    linear_models::{
        coordinate_descent::CoordinateDescent,
        symmetric::{SymmetricMatrix, dot},
    },
};

/// Number of correction pairs that L-BFGS stores.
pub(super) const LBFGS_HISTORY: usize = 10;

/// Maximum number of step halvings in the backtracking line search.
pub(super) const MAX_HALVINGS: u32 = 30;

/// Limits for finishing early: the number of attempts to correct a step for the gradient's nonlinear term,
/// and the size of that term as a multiple of the tolerance. Its estimate is accurate to a few percent.
const MAX_CORRECTIONS: usize = 4;
const MAX_NONLINEAR_RATIO: f64 = 10.0;

/// The state of the optimizer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Optimizer {
    /// The next point to evaluate: each output's weights in turn.
    pub(super) point: Vec<f64>,
    /// The best iterate so far; `None` before the first evaluation.
    base: Option<Iterate>,
    /// Number of times the step from `base` has been halved.
    halvings: u32,
    /// Number of accepted steps.
    steps: u32,
    /// True once the best point is final.
    finished: bool,
    /// Largest component of the initial gradient.
    first: Option<f64>,
    /// L-BFGS history: recent steps and the gradient change of each.
    memory: Vec<(Vec<f64>, Vec<f64>)>,
}

/// An accepted point with its loss and gradient, and the step proposed from it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Iterate {
    point: Vec<f64>,
    loss: f64,
    gradient: Vec<f64>,
    step: Vec<f64>,
    /// Directional derivative of the penalized objective along `step`; at most 0.
    slope: f64,
    /// Hessian blocks. Not serialized, so only the worker that ran the reduce has them.
    #[serde(skip)]
    hessian: Vec<SymmetricMatrix>,
}

impl Optimizer {
    /// Creates an optimizer that starts at `point`.
    pub fn from(point: Vec<f64>) -> Self {
        Self { point, base: None, halvings: 0, steps: 0, finished: false, first: None, memory: vec![] }
    }

    /// Returns `true` if all vectors in the state have length `weights`.
    pub(super) fn has_dimension(&self, weights: usize) -> bool {
        let best = self.base.as_ref().map_or(&self.point, |base| &base.point);
        let memory = self.memory.iter().flat_map(|(step, change)| [step, change]);
        let known = self.base.iter().map(|base| &base.gradient).chain(memory).chain([best]);
        // A finished optimizer may have no next step or point.
        let next = self.base.iter().map(|base| &base.step).chain([&self.point]);
        let next = next.filter(|list| !(self.finished && list.is_empty()));
        known.chain(next).all(|list| list.len() == weights)
    }

    /// Returns `true` if the best point is final.
    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the best point so far.
    pub(super) fn into_best_point(self) -> Vec<f64> {
        self.base.map_or(self.point, |base| base.point)
    }

    /// Accepts the pending step as final, without evaluating it, if it is predicted to converge.
    ///
    /// `nonlinear_term(point, step)` estimates the gradient change along the step that the Hessian does not
    /// explain. The Newton step ignores this term, so it is recomputed with the term added until the estimate
    /// stabilizes. If it does not, the optimizer is left unchanged.
    pub(super) fn try_finish_early(
        &mut self,
        objective: &ConvexObjective,
        rows: f64,
        interrupt: Interrupt,
        nonlinear_term: impl Fn(&[f64], &[f64]) -> Result<Vec<f64>, WorkError>,
    ) -> Result<(), WorkError> {
        let Some(base) = self.base.as_ref().filter(|_| !self.finished && self.halvings == 0) else {
            return Ok(());
        };
        // Use half the tolerance to leave a margin for estimation error.
        let tolerance = 0.5 * objective.tol * rows;
        let mut step = base.step.clone();
        let mut known = vec![0.0; base.step.len()];
        for _ in 0..MAX_CORRECTIONS {
            let correction = nonlinear_term(&base.point, &step)?;
            if !correction.iter().all(|correction| correction.abs() <= 2.0 * MAX_NONLINEAR_RATIO * tolerance)
            {
                return Ok(());
            }
            if correction
                .iter()
                .zip(&known)
                .all(|(correction, known)| (correction - known).abs() <= tolerance)
            {
                self.point = base.point.iter().zip(&step).map(|(p, s)| p + s).collect();
                self.base = None;
                self.finished = true;
                return Ok(());
            }
            let gradient: Vec<f64> = base.gradient.iter().zip(&correction).map(|(g, b)| g + b).collect();
            let Some(next) = newton_step(objective, &gradient, &base.hessian, &base.point, &[], interrupt)?
            else {
                return Ok(());
            };
            step = next;
            known = correction;
        }
        Ok(())
    }

    /// Consumes the derivatives at the current point and chooses the next point.
    pub(super) fn advance(
        &mut self,
        objective: &ConvexObjective,
        mut sums: LossDerivatives,
        interrupt: Interrupt,
    ) -> Result<(), WorkError> {
        if sums.weight.0 == 0.0 {
            return Err(WorkError::Input("there are no rows to train on".into()));
        }
        let rows = if objective.per_row { sums.weight.0 } else { 1.0 };
        let l1 = objective.l1 * rows;
        let order = self.point.len() / objective.loss.outputs();
        sums.add_penalty(&self.point, order, l1, objective.l2 * rows, objective.loss.coupled());
        let Some(base) = self.base.take() else {
            if !sums.is_finite() {
                return Err(too_large(objective));
            }
            return self.accept_point(objective, sums, l1, interrupt);
        };
        // Armijo condition: require a fraction of the decrease that the slope predicts.
        let max_loss = base.loss + 1e-4 * halved(self.halvings) * base.slope;
        if sums.is_finite() && sums.loss <= max_loss {
            self.update_history(&base, &sums);
            let decrease = base.loss - sums.loss;
            self.steps += 1;
            self.finished =
                decrease <= 1e-14 * base.loss.abs() || i64::from(self.steps) >= objective.max_iter;
            return self.accept_point(objective, sums, l1, interrupt);
        }
        self.halvings += 1;
        self.finished = self.halvings > MAX_HALVINGS;
        let shrink = halved(self.halvings);
        self.point = base.point.iter().zip(&base.step).map(|(p, s)| p + shrink * s).collect();
        self.base = Some(base);
        Ok(())
    }

    /// Accepts the current point as the base and computes the next step, unless the gradient is within
    /// tolerance.
    fn accept_point(
        &mut self,
        objective: &ConvexObjective,
        sums: LossDerivatives,
        l1: f64,
        interrupt: Interrupt,
    ) -> Result<(), WorkError> {
        let order = self.point.len() / objective.loss.outputs();
        let penalties: Vec<f64> =
            (0..self.point.len()).map(|i| if i % order + 1 < order { l1 } else { 0.0 }).collect();
        let subgradients = self
            .point
            .iter()
            .zip(&sums.gradient)
            .zip(&penalties)
            .map(|((w, g), l1)| min_subgradient(*w, *g, *l1));
        let largest = subgradients.fold(0.0f64, f64::max);
        let first = *self.first.get_or_insert(largest);
        let tolerance =
            if objective.relative { objective.tol * first } else { objective.tol * sums.weight.0 };
        self.finished |= largest <= tolerance;
        let mut step = vec![];
        let mut slope = 0.0;
        if !self.finished {
            step = if sums.hessian.is_empty() {
                self.lbfgs_step(&sums.gradient)
            } else {
                newton_step(objective, &sums.gradient, &sums.hessian, &self.point, &penalties, interrupt)?
                    .ok_or_else(|| too_large(objective))?
            };
            slope = dot(&sums.gradient, &step) + l1_change(&self.point, &step, &penalties);
            // Stop if the remaining decrease is below rounding error, or if rounding made the step go uphill.
            let floor = if objective.relative { 0.0 } else { sums.weight.0.min(1.0) };
            self.finished = slope >= -1e-14 * (floor + sums.loss.abs());
        }
        let next = self.point.iter().zip(&step).map(|(p, s)| p + s).collect();
        let point = std::mem::replace(&mut self.point, next);
        self.halvings = 0;
        let LossDerivatives { loss, gradient, hessian, .. } = sums;
        self.base = Some(Iterate { point, loss, gradient, step, slope, hessian });
        Ok(())
    }

    fn update_history(&mut self, base: &Iterate, sums: &LossDerivatives) {
        if !sums.hessian.is_empty() {
            return;
        }
        let difference = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a - b).collect::<Vec<f64>>();
        let s = difference(&self.point, &base.point);
        let y = difference(&sums.gradient, &base.gradient);
        if dot(&s, &y) > 1e-12 * (dot(&s, &s) * dot(&y, &y)).sqrt() {
            self.memory.push((s, y));
        }
        if self.memory.len() > LBFGS_HISTORY {
            self.memory.remove(0);
        }
    }

    /// Returns the L-BFGS step by the two-loop recursion. Without history, this is the unit-length negative
    /// gradient.
    fn lbfgs_step(&self, gradient: &[f64]) -> Vec<f64> {
        let mut q: Vec<f64> = gradient.iter().map(|g| -g).collect();
        let mut alphas = vec![];
        for (s, y) in self.memory.iter().rev() {
            let alpha = dot(s, &q) / dot(s, y);
            q.iter_mut().zip(y).for_each(|(q, y)| *q -= alpha * y);
            alphas.push(alpha);
        }
        let scale = match self.memory.last() {
            Some((s, y)) => dot(s, y) / dot(y, y),
            None => 1.0 / dot(&q, &q).sqrt(),
        };
        q.iter_mut().for_each(|q| *q *= scale);
        for ((s, y), alpha) in self.memory.iter().zip(alphas.iter().rev()) {
            let beta = dot(y, &q) / dot(s, y);
            q.iter_mut().zip(s).for_each(|(q, s)| *q += (alpha - beta) * s);
        }
        q
    }
}

/// Returns the Newton step, which minimizes the quadratic model plus the L1 penalty, if any. Uncoupled
/// outputs are solved separately. Returns `None` if the step is not finite.
fn newton_step(
    objective: &ConvexObjective,
    gradient: &[f64],
    hessian: &[SymmetricMatrix],
    point: &[f64],
    penalties: &[f64],
    interrupt: Interrupt,
) -> Result<Option<Vec<f64>>, WorkError> {
    let outputs = objective.loss.outputs();
    let coupled = objective.loss.coupled();
    let order = point.len() / outputs;
    let minimize = |hessian: &SymmetricMatrix, at: std::ops::Range<usize>| {
        let gradient = &gradient[at.clone()];
        let point = &point[at.clone()];
        if objective.l1 > 0.0 {
            let mut solver =
                CoordinateDescent::new(hessian, gradient.to_vec(), penalties[at].to_vec(), point.to_vec());
            solver.converge(1000, interrupt)?;
            let step: Vec<f64> = solver.point().iter().zip(point).map(|(to, from)| to - from).collect();
            return Ok(step.iter().all(|s| s.is_finite()).then_some(step));
        }
        let downhill = gradient.iter().map(|g| -g).collect();
        Ok(hessian.solve_all(&[downhill], interrupt)?.and_then(|mut steps| steps.pop()))
    };
    if !coupled {
        let per_output =
            hessian.iter().enumerate().map(|(i, hessian)| minimize(hessian, i * order..(i + 1) * order));
        let steps: Option<Vec<_>> = per_output.collect::<Result<_, WorkError>>()?;
        return Ok(steps.map(|steps| steps.concat()));
    }
    let mut full_hessian = SymmetricMatrix::zero(point.len());
    for ((a, b), block) in output_pairs(outputs, coupled).zip(hessian) {
        for i in 0..order {
            for j in 0..order {
                *full_hessian.at_mut(a * order + i, b * order + j) = block.at(i, j);
            }
        }
    }
    minimize(&full_hessian, 0..point.len())
}

fn too_large(objective: &ConvexObjective) -> WorkError {
    let kind = objective.kind;
    WorkError::Input(format!(
        "the features or targets are too large for {kind}: divide them by a power of ten"
    ))
}

/// Returns the magnitude of the smallest subgradient for a weight with an L1 penalty.
fn min_subgradient(weight: f64, gradient: f64, l1: f64) -> f64 {
    if weight == 0.0 { (gradient.abs() - l1).max(0.0) } else { (gradient + l1 * weight.signum()).abs() }
}

/// Returns the change in the L1 penalty caused by a step.
fn l1_change(point: &[f64], step: &[f64], penalties: &[f64]) -> f64 {
    let terms = point.iter().zip(step).zip(penalties).filter(|(_, l1)| **l1 > 0.0);
    terms.map(|((w, s), l1)| l1 * ((w + s).abs() - w.abs())).sum()
}

/// Returns `0.5` to the power of `times`.
fn halved(times: u32) -> f64 {
    (0..times).fold(1.0, |value, _| value * 0.5)
}
