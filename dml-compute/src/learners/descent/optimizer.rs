//! The search for the least loss: from sums at one point to the next point.

use serde::{Deserialize, Serialize};

use super::{ConvexObjective, LossDerivatives, output_pairs};
use crate::{
    error::WorkError,
    learners::{
        coordinate_descent::CoordinateDescent,
        symmetric::{SymmetricMatrix, dot},
    },
};

/// How many steps L-BFGS remembers.
const MEMORY: usize = 10;

/// A step is given up when it was halved so often.
pub(super) const MAX_HALVINGS: u32 = 30;

/// How often a step is taken anew because the gradient bends on the way, and how many times the allowed gradient the bend
/// may be: it is known to a few hundredths.
const MAX_BENDS: usize = 4;
const MOST_BENT: f64 = 10.0;

/// Where the search for the least loss is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Optimizer {
    /// Where loss and gradient are wanted next: all outputs' weights, one after the other.
    pub(super) point: Vec<f64>,
    /// The best point so far; none before the first sums.
    base: Option<Iterate>,
    /// How often the step from the base was halved.
    halvings: u32,
    /// How many steps were taken.
    steps: u32,
    /// Whether the base is the result.
    finished: bool,
    /// The greatest component of the gradient at the beginning.
    first: Option<f64>,
    /// What L-BFGS remembers: the last steps and by how much each changed the gradient.
    memory: Vec<(Vec<f64>, Vec<f64>)>,
}

/// A point, what is known of it, and the step that was tried from there.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Iterate {
    point: Vec<f64>,
    loss: f64,
    gradient: Vec<f64>,
    step: Vec<f64>,
    /// How fast the objective falls where the step begins, penalty included: not above 0.
    slope: f64,
    /// The second derivatives, for who takes the sums; it is no part of what is handed on.
    #[serde(skip)]
    hessian: Vec<SymmetricMatrix>,
}

impl Optimizer {
    /// Nothing known yet; begins at this point.
    pub fn from(point: Vec<f64>) -> Self {
        Self { point, base: None, halvings: 0, steps: 0, finished: false, first: None, memory: vec![] }
    }

    /// Whether it is over so many weights.
    pub(super) fn has_dimension(&self, weights: usize) -> bool {
        let best = self.base.as_ref().map_or(&self.point, |base| &base.point);
        let memory = self.memory.iter().flat_map(|(step, change)| [step, change]);
        let known = self.base.iter().map(|base| &base.gradient).chain(memory).chain([best]);
        // Whoever is finished goes nowhere from there.
        let next = self.base.iter().map(|base| &base.step).chain([&self.point]);
        let next = next.filter(|list| !(self.finished && list.is_empty()));
        known.chain(next).all(|list| list.len() == weights)
    }

    /// Whether the best point is the result.
    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    /// The best point so far.
    pub(super) fn into_best_point(self) -> Vec<f64> {
        self.base.map_or(self.point, |base| base.point)
    }

    /// Ends with the step from the best point, if it can be known to end well before anybody has been there. `bend` says of
    /// a step from a point how much second derivatives change the gradient on the way; Newton's step knows nothing of it,
    /// so it is taken anew with that until it makes no difference, or is given up.
    pub(super) fn try_finish_early(
        &mut self,
        goal: &ConvexObjective,
        rows: u64,
        bend: impl Fn(&[f64], &[f64]) -> Result<Vec<f64>, WorkError>,
    ) -> Result<(), WorkError> {
        let Some(base) = self.base.as_ref().filter(|_| !self.finished && self.halvings == 0) else {
            return Ok(());
        };
        // Half of what is allowed, as who says it may not know all.
        let enough = 0.5 * goal.tol * rows as f64;
        let (mut step, mut known) = (base.step.clone(), vec![0.0; base.step.len()]);
        for _ in 0..MAX_BENDS {
            let bent = bend(&base.point, &step)?;
            if !bent.iter().all(|bent| bent.abs() <= 2.0 * MOST_BENT * enough) {
                return Ok(());
            }
            if bent.iter().zip(&known).all(|(bent, known)| (bent - known).abs() <= enough) {
                self.point = base.point.iter().zip(&step).map(|(p, s)| p + s).collect();
                self.base = None;
                self.finished = true;
                return Ok(());
            }
            let gradient: Vec<f64> = base.gradient.iter().zip(&bent).map(|(g, b)| g + b).collect();
            let Ok(next) = newton(goal, &gradient, &base.hessian, &base.point, &[]) else { return Ok(()) };
            (step, known) = (next, bent);
        }
        Ok(())
    }

    /// Takes the sums at the point, and chooses the next point.
    pub(super) fn advance(
        &mut self,
        goal: &ConvexObjective,
        mut sums: LossDerivatives,
    ) -> Result<(), WorkError> {
        if sums.rows == 0 {
            return Err(WorkError::Input("there are no rows to train on".into()));
        }
        let rows = if goal.per_row { sums.rows as f64 } else { 1.0 };
        let (l1, order) = (goal.l1 * rows, self.point.len() / goal.loss.outputs());
        sums.add_penalty(&self.point, order, l1, goal.l2 * rows, goal.loss.coupled());
        let Some(base) = self.base.take() else {
            if !sums.is_finite() {
                return Err(too_large(goal));
            }
            return self.settle(goal, sums, l1);
        };
        // The condition of Armijo: a part of the decrease that the slope promises.
        let enough = base.loss + 1e-4 * halved(self.halvings) * base.slope;
        if sums.is_finite() && sums.loss <= enough {
            self.remember(&base, &sums);
            let decrease = base.loss - sums.loss;
            self.steps += 1;
            self.finished = decrease <= 1e-14 * base.loss.abs() || i64::from(self.steps) >= goal.max_iter;
            return self.settle(goal, sums, l1);
        }
        self.halvings += 1;
        self.finished = self.halvings > MAX_HALVINGS;
        let shrink = halved(self.halvings);
        self.point = base.point.iter().zip(&base.step).map(|(p, s)| p + shrink * s).collect();
        self.base = Some(base);
        Ok(())
    }

    /// Makes the point the base, and steps on from there unless the gradient is small.
    fn settle(&mut self, goal: &ConvexObjective, sums: LossDerivatives, l1: f64) -> Result<(), WorkError> {
        let order = self.point.len() / goal.loss.outputs();
        let penalties: Vec<f64> =
            (0..self.point.len()).map(|i| if i % order + 1 < order { l1 } else { 0.0 }).collect();
        let off =
            self.point.iter().zip(&sums.gradient).zip(&penalties).map(|((w, g), l1)| off_by(*w, *g, *l1));
        let greatest = off.fold(0.0f64, f64::max);
        let first = *self.first.get_or_insert(greatest);
        let enough = if goal.relative { goal.tol * first } else { goal.tol * sums.rows as f64 };
        self.finished |= greatest <= enough;
        let (mut step, mut slope) = (vec![], 0.0);
        if !self.finished {
            step = if sums.hessian.is_empty() {
                self.quasi_newton(&sums.gradient)
            } else {
                newton(goal, &sums.gradient, &sums.hessian, &self.point, &penalties)?
            };
            slope = dot(&sums.gradient, &step) + gained(&self.point, &step, &penalties);
            // What is left to win is lost in rounding: also when rounding turned the step uphill.
            let least = if goal.relative { 0.0 } else { 1.0 };
            self.finished = slope >= -1e-14 * (least + sums.loss.abs());
        }
        let next = self.point.iter().zip(&step).map(|(p, s)| p + s).collect();
        let point = std::mem::replace(&mut self.point, next);
        self.halvings = 0;
        let LossDerivatives { loss, gradient, hessian, .. } = sums;
        self.base = Some(Iterate { point, loss, gradient, step, slope, hessian });
        Ok(())
    }

    fn remember(&mut self, base: &Iterate, sums: &LossDerivatives) {
        if !sums.hessian.is_empty() {
            return;
        }
        let difference = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a - b).collect::<Vec<f64>>();
        let (s, y) = (difference(&self.point, &base.point), difference(&sums.gradient, &base.gradient));
        if dot(&s, &y) > 1e-12 * (dot(&s, &s) * dot(&y, &y)).sqrt() {
            self.memory.push((s, y));
        }
        if self.memory.len() > MEMORY {
            self.memory.remove(0);
        }
    }

    /// The two loops of L-BFGS; along the gradient, with length 1, as long as nothing is remembered.
    fn quasi_newton(&self, gradient: &[f64]) -> Vec<f64> {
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

/// Newton's step: the least of the quadratic model, and of the penalty on the sizes of the weights if there is one. Outputs
/// that do not depend on each other have steps of their own.
fn newton(
    goal: &ConvexObjective,
    gradient: &[f64],
    hessian: &[SymmetricMatrix],
    point: &[f64],
    penalties: &[f64],
) -> Result<Vec<f64>, WorkError> {
    let (outputs, coupled) = (goal.loss.outputs(), goal.loss.coupled());
    let order = point.len() / outputs;
    let least = |hessian: &SymmetricMatrix, at: std::ops::Range<usize>| {
        let (gradient, point) = (&gradient[at.clone()], &point[at.clone()]);
        if goal.l1 > 0.0 {
            let mut found =
                CoordinateDescent::new(hessian, gradient.to_vec(), penalties[at].to_vec(), point.to_vec());
            found.converge(1000);
            return Some(found.point().iter().zip(point).map(|(to, from)| to - from).collect::<Vec<f64>>())
                .filter(|step| step.iter().all(|s| s.is_finite()));
        }
        hessian.solve(&gradient.iter().map(|g| -g).collect::<Vec<f64>>())
    };
    if !coupled {
        let each = hessian.iter().enumerate().map(|(i, hessian)| least(hessian, i * order..(i + 1) * order));
        return each.collect::<Option<Vec<_>>>().map(|steps| steps.concat()).ok_or_else(|| too_large(goal));
    }
    let mut whole = SymmetricMatrix::zero(point.len());
    for ((a, b), block) in output_pairs(outputs, coupled).zip(hessian) {
        for i in 0..order {
            for j in 0..order {
                *whole.at_mut(a * order + i, b * order + j) = block.at(i, j);
            }
        }
    }
    least(&whole, 0..point.len()).ok_or_else(|| too_large(goal))
}

fn too_large(goal: &ConvexObjective) -> WorkError {
    let kind = goal.kind;
    WorkError::Input(format!(
        "the features or targets are too large for {kind}: divide them by a power of ten"
    ))
}

/// How far the slope is from what the penalty on the weight's size can hold.
fn off_by(weight: f64, gradient: f64, l1: f64) -> f64 {
    if weight == 0.0 { (gradient.abs() - l1).max(0.0) } else { (gradient + l1 * weight.signum()).abs() }
}

/// By how much a step changes the penalty on the weights' sizes.
fn gained(point: &[f64], step: &[f64], penalties: &[f64]) -> f64 {
    let terms = point.iter().zip(step).zip(penalties).filter(|(_, l1)| **l1 > 0.0);
    terms.map(|((w, s), l1)| l1 * ((w + s).abs() - w.abs())).sum()
}

/// 1, halved so many times.
fn halved(times: u32) -> f64 {
    (0..times).fold(1.0, |value, _| value * 0.5)
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `Optimizer`")]
pub type Search = Optimizer;
