//! TreeSHAP: the exact Shapley values of a tree ensemble (Lundberg et al. 2020, "From local explanations to global
//! understanding with explainable AI for trees").
//!
//! A feature that is absent from a coalition sends a row down both sides of its splits, in proportion to their
//! *covers*: the numbers of background rows that reach them. For one leaf and one feature `j` on its path, let `z[j]`
//! be the product of those proportions, and let `o[j]` be 1 if the row takes all the path's splits on `j`, and 0
//! otherwise. Shapley weights are Beta integrals, so the leaf contributes to the feature `i`
//!
//! ```text
//! value * (o[i] - z[i]) * integral from 0 to 1 of the product over j != i of (z[j] + t * (o[j] - z[j])) dt
//! ```
//!
//! As in Yu et al. 2022, "Linear TreeSHAP", one traversal multiplies these polynomials on the way down and sums them
//! on the way up. They are represented by their values at Gauss-Legendre points, which keeps deep trees stable.

mod covers;
#[cfg(test)]
mod tests;

use std::{array, sync::LazyLock};

pub(super) use covers::background;

use self::covers::{CoveredTree, NodeView, node};
use super::{
    ensemble::{Link, TreeEnsemble, ValueLink},
    trend::LinearTrend,
};
use crate::explain::{ExplainError, Explainer, Scale, quadrature::Quadrature};

static RULE_4: LazyLock<Quadrature<4>> = LazyLock::new(Quadrature::new);
static RULE_8: LazyLock<Quadrature<8>> = LazyLock::new(Quadrature::new);
static RULE_16: LazyLock<Quadrature<16>> = LazyLock::new(Quadrature::new);
static RULE_64: LazyLock<Quadrature<64>> = LazyLock::new(Quadrature::new);

/// Returns the size of the smallest rule that is exact for this many features on a path. Beyond 128 features, the
/// largest rule is an approximation.
fn rule_size(path_features: usize) -> usize {
    [4, 8, 16].into_iter().find(|points| path_features <= 2 * points).unwrap_or(64)
}

/// The share of the background below which a subtree that the row does not enter is skipped. It is far too small to
/// affect a result, and keeps the divisions finite.
const NEGLIGIBLE_SHARE: f64 = 1e-100;

/// The [`Explainer`] of a [`TreeEnsemble`].
pub(super) struct TreeExplainer {
    scale: Scale,
    width: usize,
    trees: Vec<CoveredTree>,
    trend: Option<LinearTrend>,
    /// The raw scores before any tree is added.
    initial: Vec<f64>,
    /// The factor of every leaf value: 1 for boosting, and the inverse of the number of trees for a forest.
    tree_weight: f64,
    base: Vec<f64>,
}

impl TreeExplainer {
    pub(super) fn new(model: &TreeEnsemble, background: Option<&[u8]>) -> Result<Self, ExplainError> {
        let averaging_weight = 1.0 / model.trees().len().max(1) as f64;
        let (scale, tree_weight) = match model.link() {
            Link::Identity if model.has_log_link() => (Scale::LogValue, 1.0),
            Link::Identity if model.value_link() == ValueLink::Log1p => (Scale::Log1pValue, 1.0),
            Link::Identity => (Scale::Value, 1.0),
            Link::Mean => (Scale::Value, averaging_weight),
            Link::Shares => (Scale::Probability, averaging_weight),
            Link::Logistic => (Scale::LogOdds, 1.0),
            Link::Softmax => (Scale::Logit, 1.0),
        };
        let trees = covers::decode(model, background)?;
        let initial: Vec<f64> = model.base().iter().map(|score| score * tree_weight).collect();
        let mut base = initial.clone();
        for tree in &trees {
            tree.add_mean(tree_weight, &mut base);
        }
        Ok(Self {
            scale,
            width: model.width(),
            trees,
            trend: model.trend().cloned(),
            initial,
            tree_weight,
            base,
        })
    }
}

impl Explainer for TreeExplainer {
    fn scale(&self) -> Scale {
        self.scale
    }

    fn width(&self) -> usize {
        self.width
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        let mut scores = self.initial.clone();
        if let Some(trend) = &self.trend {
            scores[0] += trend.predict(ndarray::aview1(row));
        }
        for tree in &self.trees {
            tree.for_each_value(tree.leaf_of(row), |output, value| {
                scores[output] += self.tree_weight * value
            });
        }
        scores
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let coefficients: Vec<f64> = coefficients.iter().map(|factor| factor * self.tree_weight).collect();
        let mut walk = Walk {
            row,
            coefficients: &coefficients,
            paths: vec![PathShare::UNTESTED; self.width],
            contributions: vec![0.0; self.width],
        };
        for tree in &self.trees {
            if coefficients[tree.outputs()].iter().all(|coefficient| *coefficient == 0.0) {
                continue;
            }
            match rule_size(tree.path_features) {
                4 => walk.add(tree, &RULE_4),
                8 => walk.add(tree, &RULE_8),
                16 => walk.add(tree, &RULE_16),
                _ => walk.add(tree, &RULE_64),
            }
        }
        if let Some(trend) = &self.trend {
            trend.for_each_term(ndarray::aview1(row), |feature, value| {
                walk.contributions[feature] += coefficients[0] * value;
            });
        }
        walk.contributions
    }

    fn cost(&self) -> u64 {
        // Multiclass boosting has separate trees for each class.
        let outputs_per_tree = self.trees.first().map_or(1, |tree| tree.outputs().len());
        self.cost_of_all_scores() / (self.base.len() / outputs_per_tree).max(1) as u64
    }

    fn cost_of_all_scores(&self) -> u64 {
        let tree_cost = |tree: &CoveredTree| {
            let per_node = 8 * rule_size(tree.path_features) + tree.outputs().len();
            (tree.max_visits * per_node) as u64
        };
        self.trees.iter().map(tree_cost).sum()
    }
}

/// The fractions of the background and of the explained row that pass all splits on one feature along a path.
#[derive(Clone, Copy, PartialEq)]
struct PathShare {
    /// The share of the background: `z` in the module's documentation.
    background: f64,
    /// 1 if the row passes, and 0 otherwise: `o` in the module's documentation.
    row: f64,
}

impl PathShare {
    const UNTESTED: Self = Self { background: 1.0, row: 1.0 };

    fn slope(self) -> f64 {
        self.row - self.background
    }

    /// Returns the feature's factor in the polynomial at each point.
    fn factor<const N: usize>(self, points: &[f64; N]) -> [f64; N] {
        array::from_fn(|k| self.background + points[k] * self.slope())
    }
}

/// A node on the current path. The arrays are polynomials, evaluated at the points of a quadrature rule.
struct Frame<const N: usize> {
    node: usize,
    children_visited: usize,
    /// The feature of the parent's split, and its share above that split.
    feature: usize,
    share_above: PathShare,
    /// The quadrature weights times the factors of all features on the path.
    product: [f64; N],
    /// The sum of `value * product` over the leaves below.
    sum: [f64; N],
    /// Converts `sum` to the contribution of `feature`.
    attribution: [f64; N],
}

/// The traversal of the trees for one row.
struct Walk<'a> {
    row: &'a [f64],
    coefficients: &'a [f64],
    /// The share of each feature on the current path.
    paths: Vec<PathShare>,
    contributions: Vec<f64>,
}

impl Walk<'_> {
    /// Adds the contributions of one tree. The stack is explicit, because the depth of a tree is not bounded.
    fn add<const N: usize>(&mut self, tree: &CoveredTree, rule: &Quadrature<N>) {
        let mut stack = Vec::with_capacity(tree.depth + 1);
        stack.push(Frame {
            node: 0,
            children_visited: 0,
            feature: 0,
            share_above: PathShare::UNTESTED,
            product: rule.weights,
            sum: [0.0; N],
            attribution: [0.0; N],
        });
        while let Some(top) = stack.last_mut() {
            match node(&tree.tree, top.node) {
                NodeView::Split { test, children } if top.children_visited < 2 => {
                    let side = top.children_visited;
                    top.children_visited += 1;
                    let feature = test.feature as usize;
                    let above = self.paths[feature];
                    let below = PathShare {
                        background: above.background * tree.proportion(top.node, children[side]),
                        row: if covers::side(test, self.row) == side { above.row } else { 0.0 },
                    };
                    if below.row != 0.0 || below.background >= NEGLIGIBLE_SHARE {
                        self.paths[feature] = below;
                        let child = top.descend(children[side], feature, above, below, &rule.points);
                        stack.push(child);
                    }
                    continue;
                }
                NodeView::Split { .. } => {}
                NodeView::Leaf(leaf) => {
                    let mut total = 0.0;
                    tree.for_each_value(leaf, |output, value| total += self.coefficients[output] * value);
                    top.sum = array::from_fn(|k| top.product[k] * total);
                }
            }
            if let [.., parent, done] = &mut stack[..] {
                self.paths[done.feature] = done.share_above;
                self.contributions[done.feature] +=
                    (0..N).map(|k| done.sum[k] * done.attribution[k]).sum::<f64>();
                parent.sum = array::from_fn(|k| parent.sum[k] + done.sum[k]);
            }
            stack.pop();
        }
    }
}

impl<const N: usize> Frame<N> {
    /// Returns the frame of a child, on the way to which the share of `feature` changes from `above` to `below`.
    #[inline]
    fn descend(
        &self,
        node: usize,
        feature: usize,
        above: PathShare,
        below: PathShare,
        points: &[f64; N],
    ) -> Self {
        let factor = below.factor(points);
        let mut product: [f64; N] = array::from_fn(|k| self.product[k] * factor[k]);
        let mut attribution: [f64; N] = array::from_fn(|k| below.slope() / factor[k]);
        if above != PathShare::UNTESTED {
            // An earlier split on this feature also covers these leaves. Cancel its factor and its attribution.
            let earlier = above.factor(points);
            for k in 0..N {
                let inverse = 1.0 / earlier[k];
                product[k] *= inverse;
                attribution[k] -= above.slope() * inverse;
            }
        }
        Self { node, children_visited: 0, feature, share_above: above, product, sum: [0.0; N], attribution }
    }
}
