//! Monotone constraints, by the method that LightGBM calls `basic`.
//!
//! Each node has a range of allowed Newton steps, and its step is clamped to that range. A split on a constrained
//! feature must order the steps of its children, and divides the range at their midpoint. Every leaf on one side
//! is then at most every leaf on the other, so each tree is monotone, and so is their sum.
//!
//! The same search applies the [`Penalties`], so that the unconstrained search does not pay for them.

use super::{
    grow::GrowingNode,
    split::{BinSplit, MIN_RELATIVE_GAIN},
    split_rules::{Penalties, SplitRules},
};
use crate::trees::histograms::stats::{SplitStats, add_all, leaf_score};

/// The allowed Newton steps of a node, in units of the quantized gradient.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct StepRange {
    min: f64,
    max: f64,
}

impl StepRange {
    pub(crate) const ANY: Self = Self { min: f64::NEG_INFINITY, max: f64::INFINITY };
}

/// The constraints of a tree, with the settings that convert gradient statistics to steps and leaf values.
#[derive(Clone, Copy)]
pub(crate) struct Constraints<'a> {
    pub(crate) rules: &'a SplitRules,
    pub(crate) gradient_unit: f64,
    pub(crate) hessian_unit: f64,
    pub(crate) l2: f64,
    pub(crate) rate: f64,
}

impl Constraints<'_> {
    fn penalties(&self) -> Penalties {
        self.rules.penalties.unwrap_or_default()
    }

    fn direction(&self, feature: usize) -> i8 {
        self.rules.monotone.get(feature).copied().unwrap_or(0)
    }

    /// Returns the best step within `range` for rows with this total, and its score.
    fn step(&self, total: &[i64], range: StepRange) -> (f64, f64) {
        let gradient = total[0] as f64;
        let hessian = total[1] as f64 * self.hessian_unit + self.l2;
        let l1 = self.penalties().l1 / self.gradient_unit;
        let shrunk = (gradient.abs() - l1).max(0.0).copysign(gradient);
        let step = if hessian > 0.0 { shrunk / hessian } else { 0.0 }.max(range.min).min(range.max);
        (step, step * (2.0 * gradient - hessian * step) - 2.0 * l1 * step.abs())
    }

    /// Returns the ranges of the two children of a node that is split on `feature`.
    pub(crate) fn child_ranges(
        &self,
        range: StepRange,
        feature: usize,
        totals: [&[i64]; 2],
    ) -> [StepRange; 2] {
        let [left, right] = totals.map(|total| self.step(total, range).0);
        let lower = StepRange { max: left.midpoint(right), ..range };
        let upper = StepRange { min: lower.max, ..range };
        match self.direction(feature) {
            0 => [range; 2],
            1.. => [lower, upper],
            ..0 => [upper, lower],
        }
    }

    /// Returns the value that each node of a finished tree would have as a leaf. Children must follow their parents.
    pub(crate) fn node_values<S: SplitStats>(&self, stats: &S, nodes: &[GrowingNode<S>]) -> Vec<f64> {
        let mut totals = vec![stats.zero(); nodes.len()];
        for (at, node) in nodes.iter().enumerate().rev() {
            totals[at] = match node {
                GrowingNode::Leaf { total } => total.clone(),
                GrowingNode::Split { left, right, .. } => {
                    let mut total = totals[*left].clone();
                    add_all(total.as_mut(), totals[*right].as_ref(), 1);
                    total
                }
            };
        }
        let mut ranges = vec![StepRange::ANY; nodes.len()];
        for (at, node) in nodes.iter().enumerate() {
            if let GrowingNode::Split { feature, left, right, .. } = *node {
                let children = [totals[left].as_ref(), totals[right].as_ref()];
                [ranges[left], ranges[right]] = self.child_ranges(ranges[at], feature, children);
            }
        }
        let max_step = self.rules.max_step;
        let value = |(total, range): (&S::Total, StepRange)| {
            self.rate * (self.step(total.as_ref(), range).0 * self.gradient_unit).clamp(-max_step, max_step)
        };
        totals.iter().zip(ranges).map(value).collect()
    }
}

/// The split search of one node under monotone constraints or penalties.
pub(crate) struct ConstrainedSearch<'a, S: SplitStats> {
    pub(crate) constraints: Constraints<'a>,
    pub(crate) stats: &'a S,
    pub(crate) total: &'a S::Total,
    pub(crate) range: StepRange,
    pub(crate) min_leaf: i64,
}

impl<S: SplitStats> ConstrainedSearch<'_, S> {
    /// Returns the best allowed split on a feature, like [`best_split`](super::split::SplitSearch::best_split). If
    /// `only_cut` is given, no other cut is considered.
    pub(crate) fn best_split(
        &self,
        feature: usize,
        cells: &[i64],
        occupied: impl Iterator<Item = usize>,
        missing: usize,
        only_cut: Option<usize>,
    ) -> Option<BinSplit> {
        let Self { constraints, stats, range, .. } = *self;
        let total = self.total.as_ref();
        let cell = |bin: usize| &cells[bin * total.len()..][..total.len()];
        let directions: &[Option<bool>] =
            if S::count(cell(missing)) > 0 { &[Some(false), Some(true)] } else { &[None] };
        let node_score = constraints.step(total, range).1;
        // A clamped score can be small while its terms, and so its rounding errors, are large.
        let free_score =
            leaf_score(total[0] as f64, total[1] as f64 * constraints.hessian_unit + constraints.l2);
        let min_gain = constraints.penalties().min_gain / stats.gain_unit();
        let mut best_gain = min_gain.max(MIN_RELATIVE_GAIN * node_score.abs().max(free_score));
        let mut best = None;
        let mut below = stats.zero();
        let mut bins = occupied.take_while(|&bin| bin < missing).peekable();
        while let Some(bin) = bins.next() {
            add_all(below.as_mut(), cell(bin), 1);
            let next = bins.peek().copied();
            let cut = match only_cut {
                Some(cut) if (bin..next.unwrap_or(missing)).contains(&cut) => cut,
                Some(_) => continue,
                None => next.map_or(missing - 1, |next| bin.midpoint(next - 1)),
            };
            for &missing_left in directions {
                let mut left = below.clone();
                if missing_left == Some(true) {
                    add_all(left.as_mut(), cell(missing), 1);
                }
                let Some(score) = self.score(feature, &left) else { continue };
                if score - node_score > best_gain {
                    best_gain = score - node_score;
                    best = Some(BinSplit {
                        feature,
                        bin: cut,
                        missing_left,
                        gain: best_gain * stats.gain_unit(),
                    });
                }
            }
        }
        best
    }

    /// Returns the sum of both sides' scores, or `None` if a side is too small or their order is wrong.
    fn score(&self, feature: usize, left: &S::Total) -> Option<f64> {
        let mut right = self.total.clone();
        add_all(right.as_mut(), left.as_ref(), -1);
        if S::count(left.as_ref()).min(S::count(right.as_ref())) < self.min_leaf.max(1) {
            return None;
        }
        let hessian = left.as_ref()[1].min(right.as_ref()[1]) as f64 * self.constraints.hessian_unit;
        if hessian < self.constraints.penalties().min_hessian {
            return None;
        }
        let (left_step, left_score) = self.constraints.step(left.as_ref(), self.range);
        let (right_step, right_score) = self.constraints.step(right.as_ref(), self.range);
        let direction = f64::from(self.constraints.direction(feature));
        (direction * (right_step - left_step) >= 0.0).then_some(left_score + right_score)
    }
}
